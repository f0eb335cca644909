"""One HTTPS exchange with one node. It repeats nothing and follows no redirect."""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from typing import Any, Protocol

import anyio
import httpx2

from .errors import ApiError, NoResponse

CONNECT_SECONDS_MAX = 3.0
"""A machine that is off does not refuse connections, and the next node should be tried soon."""

BODY_BYTES_MAX = 96 << 20
"""Of a response or an event: the largest content that a node can be configured for, 64 MiB, in base 64."""

# Each waiting call needs a connection, so only the nodes limit their number.
LIMITS = httpx2.Limits(max_connections=None, max_keepalive_connections=64)


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    """With its query."""
    body: dict[str, Any] | None = None
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Response:
    node: str
    status: int
    headers: httpx2.Headers
    next_chunk: Callable[[], Awaitable[bytes]]
    """Returns no bytes at the end of the body."""

    async def document(self) -> dict[str, Any]:
        """The JSON object of a successful response. Raises the problem of any other."""
        body = bytearray()
        while chunk := await self.next_chunk():
            body += chunk
            if len(body) > BODY_BYTES_MAX:
                raise NoResponse(f"{self.node}: the response has more than {BODY_BYTES_MAX} bytes")
        found = {} if self.status == 204 else parse_object(body)
        if self.status < 300 and found is not None:
            return found
        pause = self.headers.get("retry-after", "")
        problem = {"detail": f"{self.node} has responded with HTTP {self.status}, and not as a Caxton node does"}
        known = found if found and "code" in found else {}
        raise ApiError({**problem, **known, "status": self.status}, float(pause) if pause.isdecimal() else 0)


def parse_object(text: bytes | bytearray) -> dict[str, Any] | None:
    try:
        value = json.loads(text)
    except ValueError:
        return None
    return value if isinstance(value, dict) else None


class Transport(Protocol):
    def open(self, node: str, request: Request, silence: float) -> AbstractAsyncContextManager[Response]:
        """Sends a request. Raises `NoResponse`, also when the node is silent for this many seconds."""

    async def sleep(self, seconds: float) -> None: ...

    async def close(self) -> None: ...


class AsyncTransport:
    def __init__(self, authorization: str, tls: ssl.SSLContext) -> None:
        self._http = httpx2.AsyncClient(verify=tls, headers={"authorization": authorization}, limits=LIMITS)

    @asynccontextmanager
    async def open(self, node: str, request: Request, silence: float) -> AsyncIterator[Response]:
        with _translated_errors(node):
            async with self._http.stream(**_arguments(node, request, silence)) as response:
                chunks = response.aiter_bytes()
                yield Response(node, response.status_code, response.headers, lambda: anext(chunks, b""))

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    async def close(self) -> None:
        await self._http.aclose()


class BlockingTransport:
    """Its coroutines block instead of suspending, so they need no event loop."""

    def __init__(self, authorization: str, tls: ssl.SSLContext) -> None:
        self._http = httpx2.Client(verify=tls, headers={"authorization": authorization}, limits=LIMITS)

    @asynccontextmanager
    async def open(self, node: str, request: Request, silence: float) -> AsyncIterator[Response]:
        with _translated_errors(node), self._http.stream(**_arguments(node, request, silence)) as response:
            chunks = response.iter_bytes()

            async def next_chunk() -> bytes:
                return next(chunks, b"")

            yield Response(node, response.status_code, response.headers, next_chunk)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def close(self) -> None:
        self._http.close()


def _arguments(node: str, request: Request, silence: float) -> dict[str, Any]:
    return {
        "method": request.method,
        "url": node + request.path,
        "headers": request.headers,
        "json": request.body,
        "timeout": httpx2.Timeout(silence, connect=min(silence, CONNECT_SECONDS_MAX)),
    }


@contextmanager
def _translated_errors(node: str) -> Iterator[None]:
    try:
        yield
    except (httpx2.RequestError, ssl.SSLError) as error:
        is_untrusted = _is_caused_by(error, ssl.SSLCertVerificationError)
        hint = "; pass the cluster's root as `ca_file`: caxton console certificate" if is_untrusted else ""
        # SECURITY: the original error has the request with its headers, which error reporters would store.
        raise NoResponse(
            f"{node}: {str(error) or type(error).__name__}{hint}",
            may_have_arrived=not isinstance(error, httpx2.ConnectError | httpx2.ConnectTimeout),
            is_untrusted=is_untrusted,
        ) from None


def _is_caused_by(error: BaseException | None, kind: type[BaseException]) -> bool:
    while error is not None and not isinstance(error, kind):
        error = error.__cause__ or error.__context__
    return error is not None
