"""The agent of this device, as a local program uses it."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import os
import threading
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Optional, Union

from .connection import Connection
from .endpoint import Endpoint
from .errors import Disconnected, Error
from .incoming import Incoming, Messages
from .message import Content, Fields, Message, Sent, encode

if TYPE_CHECKING:
    from typing_extensions import Unpack

log = logging.getLogger("caxton_remote")

Handler = Callable[[Incoming], Union[Content, Awaitable[Optional[Content]], None]]


def default_socket() -> Path:
    """`$CAXTON_AGENT_SOCKET`, or `agent.sock` in the device's folder."""
    if socket := os.environ.get("CAXTON_AGENT_SOCKET"):
        return Path(socket)
    if folder := os.environ.get("CAXTON_DEVICE_DIR"):
        return Path(folder, "agent.sock")
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "caxton/device/agent.sock")


def connect(socket: str | os.PathLike[str] | None = None) -> Agent:
    """Connects to `caxton agent connect`, or raises `NotRunning`."""
    return Agent(Connection(default_socket() if socket is None else Path(socket)))


class Agent:
    """A connection to the agent. Its methods block, and several threads may call them."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._receiving = threading.Lock()

    def __enter__(self) -> Agent:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection. `messages` and `serve` end; open requests raise `Disconnected`."""
        self._connection.close()

    def send(self, to: str, content: Content = "", *, key: str | None = None, **fields: Unpack[Fields]) -> Sent:
        """Returns when the message is accepted, and stored if it is durable.

        A message with a `key` is durable, and is sent once however often the call is repeated.
        """
        if key is None:
            line = {"type": "send", "message": encode(to, content, fields)}
        else:
            line = {"type": "send", "message": encode(to, content, {"durable": True, **fields}), "key": key}
        sent = self._connection.request(line)
        return Sent(sent["id"], sent["conversation"], sent["trace"], sent["duplicate"])

    def ask(self, to: str, content: Content = "", *, timeout: float = 30.0, **fields: Unpack[Fields]) -> Message:
        """Returns the reply, which may be a `refuse` or a `failure`. Raises `NoReply` after `timeout` seconds."""
        return self._connection.ask(encode(to, content, fields), timeout)

    def find(self, service: str) -> list[str]:
        """The agents that offer a service."""
        return list(self._connection.request({"type": "find", "service": service})["agents"])

    def status(self) -> dict[str, Any]:
        """The fields of `caxton agent status -o json`."""
        status = self._connection.request({"type": "status"})
        return {name: value for name, value in status.items() if name not in ("type", "ref")}

    def use_models(self) -> Endpoint:
        """Points the libraries of OpenAI and Anthropic at the cluster's models, by their environment variables.

        Call it before they create their clients. The result also has the address of the tools.
        """
        granted = self._connection.request({"type": "endpoint"})
        endpoint = Endpoint(granted["url"], granted["key"])
        os.environ.update(endpoint.variables(os.environ))
        return endpoint

    def messages(self, timeout: float | None = None) -> Iterable[Incoming]:
        """The messages to the agent, one at a time, until `close` or until none arrives for `timeout` seconds.

        A message that has not ended is done when the loop continues. It fails with retry if the loop is left.
        """
        return Messages(self._connection, self._receiving, timeout)

    def serve(self, handler: Handler) -> None:
        """Calls the handler for each message until `close`, and replies with its result unless that is `None`.

        The handler can be `async`: all messages share one event loop, which runs only while one is handled.
        An exception is logged, and fails the message with retry. The sender learns only its type or kind.
        """
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            while True:
                try:
                    for message in self.messages():
                        _handle(message, handler, loop)
                    return
                except Error as error:
                    if isinstance(error, Disconnected) or error.kind == "receiving":
                        raise
                    log.error("the end of a message was refused: %s", error)


def _handle(message: Incoming, handler: Handler, loop: asyncio.AbstractEventLoop) -> None:
    try:
        result = handler(message)
        content = _finish(result, loop) if inspect.isawaitable(result) else result
        if content is not None:
            message.reply(content)
    except Exception as error:
        withdrawal = None
        # If the connection is lost, the loop reports that.
        with contextlib.suppress(Disconnected):
            withdrawal = message.withdrawal()
            if not message.is_ended:
                cause = error.kind if isinstance(error, Error) else type(error).__name__
                message.fail(f"the handler raised {cause}; see the log of its process", retry=True)
        if withdrawal:
            log.info("message %s was withdrawn: %s", message.id, withdrawal)
        else:
            log.exception("the handler of message %s has failed", message.id)


def _finish(result: Awaitable[Content | None], loop: asyncio.AbstractEventLoop) -> Content | None:
    """Runs a handler, and cancels the tasks that it leaves: their calls would count for the next message."""
    try:
        return loop.run_until_complete(result)
    finally:
        if left := asyncio.all_tasks(loop):
            for task in left:
                task.cancel()
            loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))
