"""The default adapter of `requests`."""

import http
import io
from contextlib import suppress
from types import ModuleType, SimpleNamespace
from typing import Any

from ..errors import FetchError
from .exchange import BodyReader, Exchange, bytes_of
from .hooks import in_reactions


def adapt(requests: ModuleType) -> None:
    from email.message import Message

    import urllib3

    def exchange(request: Any, timeout: float | None) -> Any:
        headers = [(_text(name), _text(value)) for name, value in request.headers.items()]
        url = requests.utils.urldefragauth(request.url)
        started = Exchange(request.method, url, headers, bytes_of(request.body), timeout)
        head, fields = started.head(), Message()
        for name, value in head.headers.pairs:
            fields[name] = value
        body = io.BufferedReader(BodyReader(started))
        response = urllib3.HTTPResponse(
            body,
            urllib3.HTTPHeaderDict(head.headers.pairs),
            head.status,
            reason=next((known.phrase for known in http.HTTPStatus if known == head.status), ""),
            preload_content=False,
            decode_content=False,
            request_method=request.method,
        )
        # `requests` takes cookies from here.
        response._original_response = SimpleNamespace(msg=fields, close=body.close, isclosed=lambda: body.closed)
        # The original waits until it has `size` bytes, so a stream would not be live.
        response.stream = lambda size=65_536, **options: iter(lambda: response.read1(size, **options), b"")
        return response

    def send(adapter: Any, request: Any, stream: bool = False, timeout: Any = None, **_: Any) -> Any:
        seconds = timeout[1] if isinstance(timeout, tuple) else getattr(timeout, "read_timeout", timeout)
        retries = adapter.max_retries
        while True:
            try:
                response = exchange(request, seconds)
            except FetchError as error:
                if error.kind == "unreachable":
                    with suppress(urllib3.exceptions.HTTPError):
                        retries = retries.increment(error=urllib3.exceptions.ConnectTimeoutError(str(error)))
                        retries.sleep()
                        continue
                kind = requests.ReadTimeout if error.kind == "no-reply" else requests.ConnectionError
                raise kind(str(error), request=request) from error
            if not retries.is_retry(request.method, response.status, "retry-after" in response.headers):
                return adapter.build_response(request, response)
            try:
                retries = retries.increment(request.method, request.url, response=response)
            except urllib3.exceptions.MaxRetryError as error:
                if retries.raise_on_status:
                    response.close()
                    raise requests.exceptions.RetryError(error, request=request) from error
                return adapter.build_response(request, response)
            response.read()
            retries.sleep(response)

    in_reactions(requests.adapters.HTTPAdapter, "send", send)


def _text(value: str | bytes) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else value
