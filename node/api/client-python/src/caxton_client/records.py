"""The results of calls. `fields` has the whole document of the REST API, also fields of later versions."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

from .errors import AgentError

Item = TypeVar("Item")


def encode_content(content: Any) -> tuple[dict[str, str], str]:
    """The field of the API for text, bytes or a JSON value, and the media type."""
    if isinstance(content, str):
        return {"content": content}, "text/plain"
    if isinstance(content, bytes | bytearray | memoryview):
        return {"content_base64": base64.b64encode(content).decode()}, "application/octet-stream"
    text = json.dumps(content, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return {"content": text}, "application/json"


def _content(fields: dict[str, Any]) -> bytes:
    text: str | None = fields.get("content")
    return base64.b64decode(fields.get("content_base64") or "") if text is None else text.encode()


@dataclass(frozen=True)
class Message:
    """A reply of an agent."""

    id: str
    performative: str
    sender: str
    conversation: str
    content_type: str
    content: bytes
    fields: dict[str, Any] = field(repr=False, compare=False)

    @classmethod
    def parse(cls, fields: dict[str, Any]) -> Message:
        names = ("id", "performative", "sender", "conversation", "content_type")
        return cls(**{name: fields[name] for name in names}, content=_content(fields), fields=fields)

    @property
    def text(self) -> str:
        """The content as UTF-8. Other bytes become U+FFFD."""
        return self.content.decode(errors="replace")

    def json(self) -> Any:
        return json.loads(self.content)

    def checked(self) -> Message:
        """This reply, unless it says that the agent has not done what was requested."""
        if self.performative in ("failure", "refuse", "not-understood"):
            raise AgentError(self)
        return self


@dataclass(frozen=True)
class Sent:
    """An accepted message. With a journal, `id` is also that of its run."""

    id: str
    conversation: str
    trace: str
    idempotency_key: str | None


@dataclass(frozen=True)
class Part:
    """A part of a streamed reply."""

    event_id: str
    content_type: str
    content: bytes

    @property
    def text(self) -> str:
        return self.content.decode(errors="replace")

    def json(self) -> Any:
        return json.loads(self.content)


@dataclass(frozen=True)
class Reset:
    """The run repeats a call after a crash. Only its first `keep` parts stay valid."""

    event_id: str
    keep: int
    text: str = field(default="", repr=False)
    """Empty, so that code which reads the text of every event does not fail at a crash."""


@dataclass(frozen=True)
class Decision:
    by: str
    approved: bool
    reason: str
    message: str


@dataclass(frozen=True)
class Approval:
    """A call that a policy holds. Only `get_approval` returns its content."""

    id: str
    run: str
    agent: str
    state: str
    target: str
    digest: str
    content: bytes
    decisions: list[Decision]
    fields: dict[str, Any] = field(repr=False, compare=False)

    @classmethod
    def parse(cls, fields: dict[str, Any]) -> Approval:
        names = ("id", "run", "agent", "state", "target", "digest")
        decisions = [
            Decision(one["by"], one["approved"], one["reason"], one.get("message", ""))
            for one in fields.get("decisions", [])
        ]
        return cls(
            **{name: fields[name] for name in names}, content=_content(fields), decisions=decisions, fields=fields
        )

    @property
    def text(self) -> str:
        return self.content.decode(errors="replace")


@dataclass(frozen=True)
class Run:
    """The handling of a durable message by an agent with a journal. Lists have no `approvals` and no `result`."""

    id: str
    agent: str
    state: str
    waits_for: list[str]
    approvals: list[Approval]
    result: Message | None
    fields: dict[str, Any] = field(repr=False, compare=False)

    @classmethod
    def parse(cls, fields: dict[str, Any]) -> Run:
        result = fields.get("result")
        return cls(
            id=fields["id"],
            agent=fields["agent"],
            state=fields["state"],
            waits_for=fields.get("waits_for", []),
            approvals=[Approval.parse(one) for one in fields.get("approvals", [])],
            result=Message.parse(result) if result else None,
            fields=fields,
        )

    @property
    def has_ended(self) -> bool:
        return self.state in ("succeeded", "failed", "cancelled")


@dataclass(frozen=True)
class Page(Generic[Item]):
    """Items of a list. `next` is the `cursor` of the next page. The items of `missing_nodes` are missing."""

    items: list[Item]
    next: str | None
    missing_nodes: list[str]

    def __iter__(self) -> Iterator[Item]:
        return iter(self.items)

    def __len__(self) -> int:
        return len(self.items)
