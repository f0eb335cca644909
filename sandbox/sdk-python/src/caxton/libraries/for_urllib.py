"""The handlers of `urllib.request` for HTTP and HTTPS.

The body is read at once: programs often leave a response open, and an unfinished call would keep its place.
"""

import http
import io
from types import ModuleType, SimpleNamespace
from typing import Any, cast

from ..errors import FetchError
from .exchange import Exchange, bytes_of
from .hooks import in_reactions


def adapt(module: ModuleType) -> None:
    def do_open(_: object, __: object, request: Any, **___: Any) -> Any:
        timeout = request.timeout if isinstance(request.timeout, int | float) else None
        headers = [(name, str(value)) for name, value in request.header_items()]
        try:
            exchange = Exchange(request.get_method(), request.full_url, headers, bytes_of(request.data), timeout)
            head = exchange.head()
            body = b"".join(iter(exchange.chunk, None))
        except FetchError as error:
            raise (TimeoutError if error.kind == "no-reply" else module.URLError)(str(error)) from error
        phrase = next((known.phrase for known in http.HTTPStatus if known == head.status), "")
        lines = [
            f"HTTP/1.1 {head.status} {phrase}",
            *(f"{name}: {value}" for name, value in head.headers.pairs),
            "",
            "",
        ]
        connection = SimpleNamespace(
            makefile=lambda _: io.BufferedReader(io.BytesIO("\r\n".join(lines).encode() + body))
        )
        response = module.http.client.HTTPResponse(cast("Any", connection), method=request.get_method())
        response.begin()
        response.url, response.msg = request.full_url, response.reason
        return response

    in_reactions(module.AbstractHTTPHandler, "do_open", do_open)
