"""Server-sent events (HTML, section 9.2), as far as nodes and proxies write them: lines end with LF or CRLF."""

from __future__ import annotations

from dataclasses import dataclass

from .errors import CaxtonError
from .transport import BODY_BYTES_MAX


@dataclass(frozen=True)
class Event:
    name: str
    id: str
    data: bytes


class EventParser:
    """The state of one response. An event that the connection cuts off is never returned."""

    def __init__(self) -> None:
        self._line = bytearray()
        self._fields: dict[bytes, bytes] = {}
        self._data = bytearray()

    def feed(self, chunk: bytes) -> list[Event]:
        events: list[Event] = []
        *ends, rest = chunk.split(b"\n")
        for end in ends:
            line = bytes(self._line + end).removesuffix(b"\r")
            self._line.clear()
            name, _, value = line.partition(b":")
            if name == b"data":
                self._data += value.removeprefix(b" ") + b"\n"
            elif name in (b"event", b"id"):
                self._fields[name] = value.removeprefix(b" ")
            elif not line:
                if self._data:
                    events.append(Event(self._text(b"event"), self._text(b"id"), bytes(self._data[:-1])))
                self._fields.clear()
                self._data.clear()
        self._line += rest
        if len(self._line) + len(self._data) > BODY_BYTES_MAX:
            raise CaxtonError(f"an event of the stream has more than {BODY_BYTES_MAX} bytes")
        return events

    def _text(self, name: bytes) -> str:
        return self._fields.get(name, b"").decode(errors="replace")
