"""The messages that an agent receives and sends."""

import json
import re
from collections.abc import Iterable
from dataclasses import InitVar, dataclass
from datetime import timedelta
from enum import StrEnum
from typing import TYPE_CHECKING

HEALTH_CONTENT_TYPE = "application/vnd.caxton.health+json"
"""The content type of health probes. The SDK answers them before the agent is called."""

MIGRATE_CONTENT_TYPE = "application/vnd.caxton.migrate+json"
DELETE_ENTITY_CONTENT_TYPE = "application/vnd.caxton.delete-entity"

# The `reply_with` of a part, and the prefixes of those that name a timer, a schedule and a topic.
PART_MARK = "caxton:part"
TIMER_MARK = "caxton:timer:"
SCHEDULE_MARK = "caxton:schedule:"
TOPIC_MARK = "caxton:topic:"

TOPIC_RECEIVER = "topic:"
"""The prefix of a receiver that is a topic."""

YEAR_MS = 365 * 24 * 60 * 60 * 1_000
"""The node reads a `reply_by` up to this as a duration from now."""


class Performative(StrEnum):
    """Speech acts after FIPA SC00037J. Each equals its name in the standard: `Performative.CFP == "cfp"`."""

    REQUEST = "request"
    QUERY = "query"
    INFORM = "inform"
    PROPOSE = "propose"
    ACCEPT_PROPOSAL = "accept-proposal"
    REJECT_PROPOSAL = "reject-proposal"
    CFP = "cfp"
    AGREE = "agree"
    REFUSE = "refuse"
    FAILURE = "failure"
    NOT_UNDERSTOOD = "not-understood"
    SUBSCRIBE = "subscribe"
    CANCEL = "cancel"


class Delivery(StrEnum):
    """At most once: may be lost when a node fails. At least once: durable, and its effect is applied once."""

    AT_MOST_ONCE = "at-most-once"
    AT_LEAST_ONCE = "at-least-once"


_ANSWERS = frozenset({"inform", "propose", "agree", "refuse", "failure", "not-understood"})
_TEXTS = frozenset({"receiver", "content_type", "conversation_id", "protocol", "reply_with", "in_reply_to"})
_SURROGATE = re.compile(r"[\ud800-\udfff]")


def milliseconds(duration: float | timedelta) -> int:
    """A duration (a number of seconds) in milliseconds, rounded up."""
    if not isinstance(duration, timedelta):
        duration = timedelta(seconds=duration)
    if duration < timedelta(0):
        raise ValueError(f"a duration cannot be negative: {duration.total_seconds()} s")
    return -(-duration // timedelta(milliseconds=1))


def to_bytes(content: str | bytes) -> bytes:
    """Text as UTF-8, or the bytes themselves."""
    if isinstance(content, str):
        return content.encode()
    if isinstance(content, (bytes, bytearray, memoryview)):
        return bytes(content)
    raise TypeError(f"expected str or bytes, not {type(content).__name__}; `json.dumps` makes text of other values")


def to_text(text: str, name: str) -> str:
    """The text for an import. Any other value would end the program with a runtime panic that names no place."""
    if not isinstance(text, str):
        raise TypeError(f"{name}: expected str, not {type(text).__name__}")
    if found := _SURROGATE.search(text):
        raise UnicodeEncodeError("utf-8", text, found.start(), found.end(), f"surrogates not allowed in {name}")
    return text


def to_json(value: object) -> str:
    """A value as compact JSON. Only surrogates are escaped, because a model reads an escape as several tokens."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False)
    return _SURROGATE.sub(lambda found: f"\\u{ord(found[0]):x}", text)


def split_address(address: str) -> tuple[str, str | None]:
    """Splits `tenant/agent/ID` into `tenant/agent` and the id, which can contain slashes. Others have no id."""
    parts = address.split("/", 2)
    return "/".join(parts[:2]), parts[2] if len(parts) > 2 else None


def well_formed(text: str) -> str:
    """The text with U+FFFD for each surrogate. For logs and errors, where an exception would hide the text."""
    return _SURROGATE.sub("\ufffd", text)


@dataclass
class Outgoing:
    """A message to send. The node fills in what is `None`."""

    performative: Performative | str
    receiver: str
    """`agent` (same tenant), `tenant/agent[/ID]`, `topic:NAME`, or the sender of a received message."""
    content: str | bytes = b""
    content_type: str = "text/plain"
    conversation_id: str | None = None
    """`None`: the conversation of the message being handled."""
    protocol: str | None = None
    """`request`, `query` or `contract-net`; `none` for no protocol, also where one would be inherited."""
    reply_with: str | None = None
    in_reply_to: str | None = None
    """The `reply_token` of the answered message. An answer to an earlier message needs it."""
    reply_by: int | None = None
    delivery: Delivery | str | None = None
    """`None`: that of the message being handled."""
    reply_within: InitVar[float | timedelta | None] = None
    """The timeout for an answer in seconds, at most a year. If the agent declares the conversation's protocol and no
    answer arrives, the node sends it a `failure` whose content has the `error` `no-reply`. `ask` raises a `CallError`
    of that kind instead."""

    def __post_init__(self, reply_within: float | timedelta | None) -> None:
        self.performative = Performative(self.performative)
        self.content = to_bytes(self.content)
        if self.delivery is not None:
            self.delivery = Delivery(self.delivery)
        if reply_within is not None:
            self.reply_by = min(milliseconds(reply_within), YEAR_MS)

    if not TYPE_CHECKING:  # A type checker would accept misspelt attributes.

        def __setattr__(self, name, value):
            """Checks each assignment of a text, so that the exception names its line."""
            if name in _TEXTS and (value is not None or name in ("receiver", "content_type")):
                to_text(value, name)
            super().__setattr__(name, value)

    @property
    def text(self) -> str:
        """The content as text."""
        return to_bytes(self.content).decode(errors="replace")


@dataclass
class Message:
    """A received message. The node has set `id` and `sender`."""

    id: str
    performative: Performative
    sender: str
    """`tenant/agent`, `tenant/agent/ID`, `operator:name`, or `node` for an answer of the node itself."""
    receiver: str
    conversation_id: str
    protocol: str | None
    reply_with: str | None
    in_reply_to: str | None
    reply_by: int | None
    """Milliseconds since the Unix epoch."""
    content_type: str
    content: bytes
    delivery: Delivery

    @property
    def text(self) -> str:
        """The content as text. Bytes that are not UTF-8 become replacement characters."""
        return self.content.decode(errors="replace")

    @property
    def reply_token(self) -> str:
        """The value for an answer's `in_reply_to`: the message's `reply_with`, or its id."""
        return self.id if self.reply_with is None else self.reply_with

    @property
    def is_answer(self) -> bool:
        """Whether the performative is an answer and not a request."""
        return self.performative in _ANSWERS

    @property
    def timer(self) -> str | None:
        """The name of the timer that this message delivers. Only if the sender is `node`."""
        # SECURITY: any sender can choose a `reply_with`, so only the node's names a timer or a schedule.
        return self._name_after(TIMER_MARK) if self.sender == "node" else None

    @property
    def schedule(self) -> str | None:
        """The name of the schedule that this message delivers; the text is its time in RFC 3339. Only if the sender is
        `node`."""
        return self._name_after(SCHEDULE_MARK) if self.sender == "node" else None

    @property
    def topic(self) -> str | None:
        """The topic of a publication. The sender is the publisher."""
        return self._name_after(TOPIC_MARK)

    @property
    def entity(self) -> str | None:
        """The id of the entity that receives this message: `alice` for `acme/chat/alice`."""
        return split_address(self.receiver)[1]

    @property
    def sender_entity(self) -> str | None:
        """The id of the sender, if it is an entity. Entities of different agents and tenants can have the same id."""
        return split_address(self.sender)[1]

    def entity_address(self, agent: str, id: str) -> str:
        """The address `tenant/agent/ID`. `agent` is a name in the receiver's tenant, `tenant/agent`, or the address of
        another entity of that agent. The node checks the id when a message is sent."""
        if "/" not in to_text(agent, "agent"):
            agent = f"{self.receiver.partition('/')[0]}/{agent}"
        return f"{split_address(agent)[0]}/{to_text(id, 'id')}"

    def _name_after(self, mark: str) -> str | None:
        label = self.reply_with or ""
        return label.removeprefix(mark) if label.startswith(mark) else None

    def part(self, content: str | bytes, *, content_type: str = "text/plain") -> Outgoing:
        """One part of the reply. Parts leave with their reaction, in order; an ordinary `reply` ends them."""
        return self.reply("agree", content, content_type=content_type, reply_with=PART_MARK)

    def reply(
        self,
        performative: Performative | str,
        content: str | bytes = b"",
        *,
        content_type: str = "text/plain",
        protocol: str | None = None,
        reply_with: str | None = None,
        reply_within: float | timedelta | None = None,
        delivery: Delivery | str | None = None,
    ) -> Outgoing:
        """An answer to the sender in the same conversation and protocol. With `protocol="none"` it has no protocol."""
        return Outgoing(
            performative,
            self.sender,
            content,
            content_type=content_type,
            protocol=self.protocol if protocol is None else protocol,
            reply_with=reply_with,
            in_reply_to=self.reply_token,
            delivery=delivery,
            reply_within=reply_within,
        )

    def not_understood(self, reason: str) -> list[Outgoing]:
        """`not-understood` with the reason. Empty if the message is itself an error or comes from the node, so that two
        agents do not answer each other without end."""
        if self.sender == "node" or self.performative in ("not-understood", "failure"):
            return []
        return [self.reply("not-understood", reason)]

    def sub_conversation(self, part: str) -> str:
        """A separate conversation that belongs to this one, see `sub_conversation`."""
        return sub_conversation(self.conversation_id, part)


def sub_conversation(parent: str, part: str) -> str:
    """The id of a conversation that belongs to another one.

    The same arguments always give the same id, in every language, so that a repeated reaction continues the
    conversation it began. A 128-bit FNV-1a hash: ids are distinct, but not secure.
    """
    state = 0x6C62272E07BB014262B821756295C58D
    for byte in parent.encode() + b"\0" + part.encode():
        state = (state ^ byte) * 0x0100_0000_0000_0000_0000_013B % (1 << 128)
    # An id is its prefix and 128 bits as 26 digits of Crockford's base 32.
    digits = "0123456789abcdefghjkmnpqrstvwxyz"
    return "cnv_" + "".join(digits[state >> (n * 5) & 31] for n in reversed(range(26)))


def outgoing(returned: object) -> list[Outgoing]:
    """What an agent returned, as a list of messages: nothing, one message or several."""
    if returned is None:
        return []
    if isinstance(returned, Outgoing):
        return [returned]
    if isinstance(returned, Iterable) and not isinstance(returned, (str, bytes)):
        messages = list(returned)
        if all(isinstance(message, Outgoing) for message in messages):
            return messages
        returned = next(message for message in messages if not isinstance(message, Outgoing))
    raise TypeError(f"an agent returns messages such as `message.reply(…)`, not {type(returned).__name__}")
