"""Messages, and their form on the socket (docs/internals/formats/remote.md, "Messages")."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypedDict, Union

if TYPE_CHECKING:
    from typing_extensions import Self

Line = dict[str, Any]
Content = Union[str, bytes]


class Fields(TypedDict, total=False):
    """The optional fields of an outgoing message."""

    performative: str
    durable: bool
    conversation: str
    content_type: str
    protocol: str
    reply_with: str
    in_reply_to: str
    reply_by: int
    cause: str


def encode(to: str | None, content: Content, fields: Fields) -> Line:
    # In a reply, the gateway would report a misspelt name only after the call has returned.
    for name in fields.keys() - Fields.__annotations__.keys():
        raise TypeError(f"unknown field `{name}`")
    line = {name: value for name, value in {"to": to, **fields}.items() if value is not None}
    if "durable" in line:
        line["delivery"] = "at-least-once" if line.pop("durable") else "at-most-once"
    if isinstance(content, str):
        return {"content": content, **line}
    if not isinstance(content, (bytes, bytearray, memoryview)):
        raise TypeError(f"a content is `str` or `bytes`, not `{type(content).__name__}`: use `json.dumps`")
    return {"content_base64": base64.b64encode(content).decode(), "content_type": "application/octet-stream", **line}


@dataclass(frozen=True)
class Sent:
    """An accepted message. `duplicate` is true if its key had been used before, so that nothing was sent."""

    id: str
    conversation: str
    trace: str
    duplicate: bool


@dataclass
class Message:
    """A received message. `reply_by` is in milliseconds since 1970."""

    id: str
    performative: str
    sender: str
    receiver: str
    conversation: str
    trace: str
    content_type: str
    content: bytes
    durable: bool
    protocol: str | None
    reply_with: str | None
    in_reply_to: str | None
    reply_by: int | None

    @classmethod
    def parse(cls, line: Line) -> Self:
        binary = line.get("content_base64")
        return cls(
            id=line["id"],
            performative=line["performative"],
            sender=line["sender"],
            receiver=line["receiver"],
            conversation=line["conversation"],
            trace=line["trace"],
            content_type=line["content_type"],
            content=line.get("content", "").encode() if binary is None else base64.b64decode(binary),
            durable=line["delivery"] == "at-least-once",
            protocol=line.get("protocol"),
            reply_with=line.get("reply_with"),
            in_reply_to=line.get("in_reply_to"),
            reply_by=line.get("reply_by"),
        )

    @property
    def entity(self) -> str | None:
        """The id of the entity that receives this message: `alice` for `acme/chat/alice`."""
        return next(iter(self.receiver.split("/", 2)[2:]), None)

    @property
    def text(self) -> str:
        """The content as UTF-8."""
        return self.content.decode()

    def json(self) -> Any:
        """The content as JSON."""
        return json.loads(self.content)
