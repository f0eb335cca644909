"""The client for code without an event loop.

It runs the coroutines of `AsyncClient` on a transport that blocks instead of suspending. Each of them therefore ends in
its first step, and retries and resumption exist once for both clients.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Concatenate, ParamSpec, Self, TypeVar, cast

from .client import AsyncClient
from .records import Message, Part, Reset
from .settings import FilePath
from .streams import AsyncStream
from .transport import BlockingTransport

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")


def _finish(coroutine: Coroutine[Any, Any, Result]) -> Result:
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("Result", end.value)
    raise AssertionError("the blocking transport never suspends")


class Stream:
    """Yields each `Part` once, and a `Reset` if earlier ones have become invalid."""

    def __init__(self, stream: AsyncStream) -> None:
        self._stream = stream
        self.idempotency_key = stream.idempotency_key

    @property
    def parts(self) -> list[Part]:
        """The valid parts that this stream has received."""
        return self._stream.parts

    @property
    def text(self) -> str:
        """The text of `parts`."""
        return self._stream.text

    @property
    def reply(self) -> Message | None:
        """The final reply, once the stream has ended. A run need not have one."""
        return self._stream.reply

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Part | Reset:
        try:
            return _finish(self._stream.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection. The run continues."""
        _finish(self._stream.close())


def _call(
    method: Callable[Concatenate[AsyncClient, Parameters], Coroutine[Any, Any, Result]],
) -> Callable[Concatenate[Client, Parameters], Result]:
    @functools.wraps(method)
    def call(client: Client, /, *values: Parameters.args, **options: Parameters.kwargs) -> Result:
        return _finish(method(client._client, *values, **options))

    return call


def _stream(
    method: Callable[Concatenate[AsyncClient, Parameters], AsyncStream],
) -> Callable[Concatenate[Client, Parameters], Stream]:
    @functools.wraps(method)
    def call(client: Client, /, *values: Parameters.args, **options: Parameters.kwargs) -> Stream:
        return Stream(method(client._client, *values, **options))

    return call


class _BlockingClient(AsyncClient):
    _transport_type = BlockingTransport


class Client:
    """A client of one cluster. Threads can share it."""

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        api_key: str | None = None,
        api_key_file: FilePath | None = None,
        ca_file: FilePath | None = None,
        timeout: float = 60,
    ) -> None:
        """The defaults are the variables `CAXTON_SERVER`, `CAXTON_API_KEY` and `CAXTON_CA_FILE`."""
        self._client = _BlockingClient(
            nodes, api_key=api_key, api_key_file=api_key_file, ca_file=ca_file, timeout=timeout
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    close = _call(AsyncClient.close)
    send = _call(AsyncClient.send)
    ask = _call(AsyncClient.ask)
    stream = _stream(AsyncClient.stream)
    stream_run = _stream(AsyncClient.stream_run)
    get_run = _call(AsyncClient.get_run)
    wait_run = _call(AsyncClient.wait_run)
    list_runs = _call(AsyncClient.list_runs)
    cancel_run = _call(AsyncClient.cancel_run)
    resolve_promise = _call(AsyncClient.resolve_promise)
    get_receipt = _call(AsyncClient.get_receipt)
    list_approvals = _call(AsyncClient.list_approvals)
    get_approval = _call(AsyncClient.get_approval)
    approve = _call(AsyncClient.approve)
    refuse = _call(AsyncClient.refuse)
