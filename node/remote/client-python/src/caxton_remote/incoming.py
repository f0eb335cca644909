"""Receiving: the loop over the agent's messages, and the end of each one."""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from collections.abc import Iterator
from typing import TYPE_CHECKING

from .connection import Connection
from .errors import Disconnected, Error
from .message import Content, Fields, Line, Message, encode

if TYPE_CHECKING:
    from typing_extensions import Unpack

# Parts that are under way, so that a stream does not wait for the cluster after each.
OPEN_PARTS_MAX = 32


class Incoming(Message):
    """A message that is being handled. `reply`, `done` or `fail` ends it, once."""

    _connection: Connection
    _outgoing: list[Line]
    _parts: deque[int]
    is_ended: bool

    @classmethod
    def _begin(cls, connection: Connection, line: Line) -> Incoming:
        message = cls.parse(line)
        message._connection, message._outgoing, message.is_ended = connection, [], False
        message._parts = deque()
        return message

    def reply(self, content: Content = "", **fields: Unpack[Fields]) -> None:
        """Ends the message with a reply to its sender."""
        self._end({"type": "done", "send": [*self._outgoing, encode(None, content, fields)]})

    def send(self, to: str, content: Content = "", **fields: Unpack[Fields]) -> None:
        """Adds a message that is sent when this one is done: once, and not if this one fails."""
        self._require_open()
        self._outgoing.append(encode(to, content, fields))

    def ask(self, to: str, content: Content = "", *, timeout: float = 30.0, **fields: Unpack[Fields]) -> Message:
        """As `Agent.ask`, in the trace and the conversation of this message."""
        self._require_open()
        return self._connection.ask(encode(to, content, {"cause": self.id, **fields}), timeout)

    def send_part(self, content: Content, content_type: str = "text/plain") -> None:
        """Streams a part of the reply to a client that waits for it. A later part or the end raises its error."""
        self._require_open()
        part = encode(None, content, {"content_type": content_type})
        self._parts.append(self._connection.begin({"type": "part", **part}))
        if len(self._parts) > OPEN_PARTS_MAX:
            self._connection.answer(self._parts.popleft())

    def withdrawal(self) -> str | None:
        """Why the cluster has withdrawn the message, if it has. Its calls then fail, and its end has no effect."""
        return self._connection.withdrawal()

    def done(self) -> None:
        """Ends the message without a reply."""
        self._end({"type": "done", "send": self._outgoing})

    def fail(self, reason: str, *, retry: bool = False) -> None:
        """Ends the message with a `failure` for its sender. With `retry`, a durable one is delivered again first."""
        self._end({"type": "fail", "reason": reason, "retry": retry})

    def _end(self, line: Line) -> None:
        self._require_open()
        while self._parts:
            try:
                self._connection.answer(self._parts.popleft())
            except Error as error:
                if line["type"] == "done" and error.kind != "withdrawn":
                    raise
        self._connection.write({**line, "id": self.id})
        self.is_ended = True

    def _require_open(self) -> None:
        if self.is_ended:
            raise Error("ended", f"message `{self.id}` has ended already")


class Messages:
    """The agent's messages. It is not an iterator: each loop owns one, which is finalized when the loop is left."""

    def __init__(self, connection: Connection, receiving: threading.Lock, timeout: float | None) -> None:
        self._connection, self._receiving, self._timeout = connection, receiving, timeout

    def __iter__(self) -> Iterator[Incoming]:
        if not self._receiving.acquire(blocking=False):
            raise Error("receiving", "another loop already receives the messages of this connection")
        message = None
        try:
            self._connection.listen()
            while line := self._connection.receive(self._timeout):
                message = Incoming._begin(self._connection, line)
                yield message
                if not message.is_ended:
                    message.done()
        except Disconnected:
            if not self._connection.is_closed:
                raise
        finally:
            with contextlib.suppress(Disconnected):
                self._connection.pause()
                # An exception and `break` look the same from here.
                if message and not message.is_ended:
                    message.fail("the program left its loop before the message had ended", retry=True)
            self._receiving.release()
