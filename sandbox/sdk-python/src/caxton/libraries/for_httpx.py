"""The default transports of `httpx` and `httpx2`, which the clients of OpenAI and Anthropic use."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any

from ..errors import FetchError
from ..host import current_scope
from ..http import Response
from .exchange import NOT_SENT, Exchange
from .hooks import in_reactions

_OPEN_MAX = 16
"""The contract's limit for open external calls. Further requests wait, as for a pool of connections."""


class _Body:
    def __init__(self, httpx: ModuleType, exchange: Exchange, release: Callable[[], None] | None = None) -> None:
        self._httpx, self._exchange, self._release = httpx, exchange, release

    def __iter__(self) -> Iterator[bytes]:
        with _translated_errors(self._httpx):
            yield from iter(self._exchange.chunk, None)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _translated_errors(self._httpx):
            while (chunk := await self._exchange.receive()) is not None:
                yield chunk

    def close(self) -> None:
        self._exchange.close()
        release, self._release = self._release, None
        if release:
            release()

    async def aclose(self) -> None:
        self.close()


def adapt(httpx: ModuleType) -> None:
    body_type = type("Body", (_Body, httpx.SyncByteStream, httpx.AsyncByteStream), {})

    def response_of(head: Response, body: _Body) -> Any:
        headers = [(name.encode(), value.encode()) for name, value in head.headers.pairs]
        return httpx.Response(head.status, headers=headers, stream=body)

    def handle_request(_: object, request: Any) -> Any:
        with _translated_errors(httpx):
            exchange = _start(request, request.read())
            return response_of(exchange.head(), body_type(httpx, exchange))

    async def handle_async_request(_: object, request: Any) -> Any:
        import asyncio

        content, scope = await request.aread(), current_scope()
        # A handler can call `asyncio.run` several times, and a semaphore belongs to one loop.
        places = scope.places.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(_OPEN_MAX))
        await places.acquire()
        try:
            with _translated_errors(httpx):
                exchange = _start(request, content)
                return response_of(await exchange.receive(), body_type(httpx, exchange, places.release))
        except BaseException:
            places.release()
            raise

    in_reactions(httpx.HTTPTransport, "handle_request", handle_request)
    in_reactions(httpx.AsyncHTTPTransport, "handle_async_request", handle_async_request)


def _start(request: Any, content: bytes) -> Exchange:
    # Credentials in the URL are a header by now.
    url = str(request.url.copy_with(userinfo=b"") if request.url.userinfo else request.url)
    timeout = request.extensions.get("timeout", {}).get("read")
    return Exchange(request.method, url, request.headers.multi_items(), content, timeout)


@contextmanager
def _translated_errors(httpx: ModuleType) -> Iterator[None]:
    try:
        yield
    except FetchError as error:
        if error.kind == "no-reply":
            raise httpx.ReadTimeout(str(error)) from error
        raise (httpx.ConnectError if error.kind in NOT_SENT else httpx.ReadError)(str(error)) from error
