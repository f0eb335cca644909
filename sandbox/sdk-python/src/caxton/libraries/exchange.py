"""One HTTP request of a library, as a task of the node. Its body arrives in chunks; the library follows redirects."""

import io
from collections.abc import Iterable
from typing import Any

from ..errors import CallError, FetchError, cancellation_in
from ..host import Event, current_scope
from ..http import Response, request_of

NOT_SENT = ("denied", "invalid", "not-found", "quota", "busy", "unreachable")
"""The kinds of `FetchError` that libraries know as a failure to connect."""

_DROPPED = ("host", "accept-encoding")
"""Libraries set these themselves. The node refuses the first, and cannot mask secrets in a compressed response."""


class Exchange:
    """Each method raises `FetchError`. `timeout` is in seconds, for the head and for each chunk."""

    _id: int | None = None
    """`None` once the task has ended, or if it did not start."""

    def __init__(
        self, method: str, url: str, headers: Iterable[tuple[str, str]], body: bytes, timeout: float | None
    ) -> None:
        self._scope = current_scope()
        self._phase = self._scope.phase
        if cancellation := self._scope.cancellation:
            raise FetchError(cancellation.kind, cancellation.reason)
        kept = [(name, value) for name, value in headers if name.lower() not in _DROPPED]
        request = request_of(url.partition("#")[0], method, kept, body, None, timeout, follow_redirects=False)
        try:
            self._id = self._scope.host.tasks.start(("fetch-stream", request))
        except CallError as error:
            raise self._failure(error.kind, error.reason) from None

    def head(self) -> Response:
        response: Response = self._next()
        return response

    def chunk(self) -> bytes | None:
        """`None` at the end of the body."""
        chunk: bytes | None = self._next()
        return chunk

    async def receive(self) -> Any:
        """The head, and then each chunk."""
        from ..event_loop import next_event

        if self._id is None:
            return None
        try:
            return self._value_of(await next_event(self._open_id()))
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        task_id, self._id = self._id, None
        if task_id is not None and not self._scope.is_over:
            self._scope.listeners.pop(task_id, None)
            self._scope.host.tasks.cancel(task_id)

    def _next(self) -> Any:
        return None if self._id is None else self._value_of(self._scope.host.tasks.wait_any([self._open_id()])[1])

    def _open_id(self) -> int:
        # INVARIANT: an id is used only in its reaction. In another one it may be that of another task.
        if self._scope.is_over or self._id is None:
            raise RuntimeError("the response belongs to another reaction")
        return self._id

    def _value_of(self, event: Event) -> Any:
        case, value = event
        if case in ("end", "failed"):
            self._id = None
        if case == "failed":
            raise self._failure(*value)
        return value

    def _failure(self, kind: str, reason: str) -> FetchError:
        error = FetchError(kind, reason)
        if cancellation_in(error):
            self._scope.refuse_requests(CallError(kind, reason), self._phase)
        return error


class BodyReader(io.RawIOBase):
    """The body of an exchange as a file. Failures are `OSError`, as on a socket."""

    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._rest:
            try:
                chunk = self._exchange.chunk()
            except FetchError as error:
                raise (TimeoutError if error.kind == "no-reply" else ConnectionError)(str(error)) from error
            if chunk is None:
                return 0
            self._rest = memoryview(chunk)
        count = min(len(buffer), len(self._rest))
        buffer[:count], self._rest = self._rest[:count], self._rest[count:]
        return count

    def close(self) -> None:
        self._exchange.close()
        super().close()


def bytes_of(body: Any) -> bytes:
    """The bodies that `http.client` takes: nothing, text, bytes, a file or an iterable of these."""
    if hasattr(body, "read"):
        body = body.read()
    if isinstance(body, str):
        return body.encode()
    return bytes(body) if isinstance(body, bytes | bytearray | memoryview) else b"".join(map(bytes_of, body or ()))
