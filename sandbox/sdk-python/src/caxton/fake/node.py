"""The fake node of one agent."""

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from unittest.mock import patch

from ..authority import Narrowing
from ..errors import Error, Invalid, Quota
from ..messages import Delivery, Message, Outgoing, Performative, to_bytes
from ..program import Instance, Program, react
from .authority import Authority, Call, Rule
from .conversations import PROTOCOLS, Conversations, Refused

# A node's default limits.
_KEY_BYTES_MAX = 256
_VALUE_BYTES_MAX = 64 << 10
_WRITE_BYTES_MAX = 1 << 20
_CALLS_MAX = 10_000
_MESSAGE_BYTES_MAX = 256 << 10
_MESSAGES_MAX = 100
_SENT_BYTES_MAX = 1 << 20
_LABEL_BYTES_MAX = 128

_CONVERSATION = re.compile(r"cnv_[0-7][0-9a-hjkmnp-tv-z]{25}")
_NAME = "[a-z0-9][a-z0-9-]{1,62}[a-z0-9]"
_RECEIVER = re.compile(rf"node|operator:.+|({_NAME}/)?{_NAME}")
_CONTENT_TYPE = re.compile(r"(?=.{1,127}$)[\w!#$%&'*+.^`|~-]+/[\w!#$%&'*+.^`|~-]+ *(;[ -~]*)?", re.ASCII)


def message(
    content: str | bytes = b"",
    performative: Performative | str = "request",
    *,
    id: str = "msg_00000000000000000000000001",
    sender: str = "acme/tester",
    receiver: str = "acme/agent",
    conversation_id: str = "cnv_00000000000000000000000001",
    protocol: str | None = None,
    reply_with: str | None = None,
    in_reply_to: str | None = None,
    reply_by: int | None = None,
    content_type: str = "text/plain",
    delivery: Delivery | str = Delivery.AT_MOST_ONCE,
) -> Message:
    """A message as a node delivers it."""
    return Message(
        id=id,
        performative=Performative(performative),
        sender=sender,
        receiver=receiver,
        conversation_id=conversation_id,
        protocol=protocol,
        reply_with=reply_with,
        in_reply_to=in_reply_to,
        reply_by=reply_by,
        content_type=content_type,
        content=to_bytes(content),
        delivery=Delivery(delivery),
    )


class Node:
    """A node with one agent in memory.

    `services` are the agents that `find` returns, `environment` the agent's only variables, `protocols` the protocols
    that the agent declares, and `rule` may raise `Denied` for a call about authority.
    """

    def __init__(
        self,
        *,
        services: Mapping[str, Iterable[str]] | None = None,
        environment: Mapping[str, str] | None = None,
        protocols: Iterable[str] = (),
        rule: Rule | None = None,
    ) -> None:
        self.services = {service: sorted(agents) for service, agents in (services or {}).items()}
        self.environment = dict(environment or {})
        self.rule = rule
        self.kv: dict[str, bytes] = {}
        """The agent's keys. A test may set them."""
        self.log: list[str] = []
        """All lines of the agent's log: `info: text`."""
        self.sent: list[Outgoing] = []
        """The messages of all reactions."""
        self.refused: list[tuple[Outgoing, str]] = []
        """The messages that the node refused because they are illegal in their conversation, with the reason."""
        self.calls: list[Call] = []
        """The calls of the last reaction about authority, including denied ones."""
        self._conversations = Conversations(tuple(protocols))

    def deliver(self, program: Program, received: Message, *, delegated: bool = False) -> list[Outgoing]:
        """Runs one reaction and returns its messages. An exception of the agent undoes its writes and is raised.
        It also ends the conversation with the sender, unless a node would retry the message.

        With `delegated` the agent may act for the sender. A class is instantiated for each message: an agent's memory
        may be discarded between two.
        """
        conversations = self._conversations.copy()
        conversations.step(
            received.conversation_id, received.sender, received.protocol, received.performative, is_sent=False
        )
        self.calls = []
        reaction = _Reaction(self, received, Authority(self.calls, self.rule, delegated))
        try:
            with patch.dict(os.environ, self.environment, clear=True):
                reaction.run(program)
        except (Exception, SystemExit) as exception:
            # A node retries a durable message after a fault. Otherwise it answers for the program.
            if received.delivery != Delivery.AT_LEAST_ONCE or isinstance(exception, Error):
                self._conversations.end(received.conversation_id, received.sender)
            raise
        self.kv = reaction.kv
        self._conversations = conversations
        sent = [message for message in reaction.sent if self._route(message, received)]
        self.sent += sent
        return sent

    def keys(self) -> list[str]:
        """The existing keys, sorted."""
        return sorted(self.kv)

    def _route(self, message: Outgoing, cause: Message) -> bool:
        """Whether the message is legal in its conversation. A refusal does not undo the reaction."""
        conversation = message.conversation_id or cause.conversation_id
        tenant = cause.receiver.partition("/")[0]
        is_local = not re.search("[/:]", message.receiver) and message.receiver != "node"
        peer = f"{tenant}/{message.receiver}" if is_local else message.receiver
        is_apart = conversation != cause.conversation_id or message.protocol == "none"
        protocol = None if message.protocol == "none" else message.protocol
        if not is_apart and protocol is None and peer == cause.sender:
            protocol = cause.protocol
        act = message.performative
        try:
            self._conversations.step(conversation, peer, protocol, act, is_sent=True, is_apart=is_apart)
        except Refused as refusal:
            self.refused.append((message, str(refusal)))
            self.log.append(f"node: {act} to {peer} was refused: illegal-act: {refusal}")
            return False
        return True


class _Reaction:
    """The host of one reaction."""

    def __init__(self, node: Node, received: Message, authority: Authority) -> None:
        self.kv = dict(node.kv)
        self.sent: list[Outgoing] = []
        self._node = node
        self._received = received
        self._authority = authority
        self._calls = 0
        self._writes: dict[str, int] = {}
        """The bytes of the last write of each key: a node counts no earlier one."""
        self._write_bytes = 0

    def run(self, program: Program) -> None:
        """Calls the program with a copy of the message, and queues the messages that it returns."""
        try:
            for answer in react(Instance(program), replace(self._received), self):
                self._queue(answer)
        finally:
            # A node ends the program at this limit, so catching the error does not help.
            self._check_calls()

    def _count(self) -> None:
        """Counts a call to the node."""
        self._calls += 1
        self._check_calls()

    def _check_calls(self) -> None:
        _check_limit("host_calls", min(self._calls, _CALLS_MAX + 1), _CALLS_MAX)

    def _count_write(self, key: str, value_bytes: int) -> None:
        size = len(key.encode()) + value_bytes
        total = self._write_bytes - self._writes.get(key, 0) + size
        _check_limit("kv_write_bytes", total, _WRITE_BYTES_MAX)
        self._writes[key] = size
        self._write_bytes = total

    def send(self, message: Outgoing) -> str:
        self._count()
        return self._queue(message)

    def _queue(self, message: Outgoing) -> str:
        _check_message(message, self._received)
        self._authority.called(Call("send", message.receiver))
        if len(self.sent) == _MESSAGES_MAX:
            raise Quota(f"a reaction sends at most {_MESSAGES_MAX} messages")
        if sum(len(to_bytes(sent.content)) for sent in (*self.sent, message)) > _SENT_BYTES_MAX:
            raise Quota(f"the messages of a reaction are larger than {_SENT_BYTES_MAX} bytes")
        self.sent.append(replace(message))
        return f"msg_{len(self._node.sent) + len(self.sent):026}"

    def find(self, service: str) -> list[str]:
        self._count()
        return self._node.services.get(service, [])[:64]

    def get(self, key: str) -> bytes | None:
        self._count()
        _check_key(key)
        return self.kv.get(key)

    def set(self, key: str, value: bytes) -> None:
        self._count()
        _check_key(key)
        if len(value) > _VALUE_BYTES_MAX:
            raise Quota(f"the value of `{key}` is larger than {_VALUE_BYTES_MAX} bytes")
        self._count_write(key, len(value))
        self.kv[key] = value

    def delete(self, key: str) -> None:
        self._count()
        _check_key(key)
        self._count_write(key, 0)
        self.kv.pop(key, None)

    def list_keys(self, prefix: str, start_after: str | None, limit: int) -> list[str]:
        self._count()
        matching = (key for key in self.kv if key.startswith(prefix) and (start_after is None or key > start_after))
        return sorted(matching)[:limit]

    def write_log(self, level: str, text: str) -> None:
        self._count()
        self._node.log.append(f"{level}: {text}")

    def report(self, exception: str) -> None:
        self._node.log.append(f"error: {exception}")

    def narrow(self, limits: Narrowing) -> None:
        self._count()
        self._authority.called(Call("narrow", limits=limits))

    def delegate(self, receiver: str, limits: Narrowing) -> None:
        self._count()
        self._authority.called(Call("delegate", receiver, limits))

    def act_for_sender(self) -> None:
        self._count()
        self._authority.called(Call("act_for_sender"))


def _check_limit(limit: str, value: int, allowed: int) -> None:
    if value > allowed:
        raise Quota(f"limit `{limit}` exceeded: {value}, allowed are {allowed}")


def _check_key(key: str) -> None:
    if not key:
        raise Invalid("a key must not be empty")
    if len(key.encode()) > _KEY_BYTES_MAX:
        raise Quota(f"a key is larger than {_KEY_BYTES_MAX} bytes")
    if key.startswith("\x01"):
        raise Invalid("keys that start with U+0001 are reserved for the runtime")


def _check_message(message: Outgoing, cause: Message) -> None:
    """The checks of a node that do not depend on rights."""
    if message.receiver != cause.sender and not _RECEIVER.fullmatch(message.receiver):
        raise Invalid(f"receiver: `{message.receiver}` is no `agent`, `tenant/agent` or `operator:name`")
    conversation = message.conversation_id
    if conversation not in (None, cause.conversation_id) and not _CONVERSATION.fullmatch(conversation):
        raise Invalid(f"conversation-id: `{conversation}` is no id; `sub_conversation` makes one")
    if message.protocol not in (None, "none", *PROTOCOLS):
        raise Invalid(f"protocol: unknown protocol `{message.protocol}`; expected one of {', '.join(PROTOCOLS)}, none")
    if not _CONTENT_TYPE.fullmatch(message.content_type):
        raise Invalid("content-type: expected `type/subtype` of at most 127 bytes")
    if len(to_bytes(message.content)) > _MESSAGE_BYTES_MAX:
        raise Quota(f"content: larger than {_MESSAGE_BYTES_MAX} bytes")
    for label in (message.reply_with, message.in_reply_to):
        if label is not None and not (1 <= len(label.encode()) <= _LABEL_BYTES_MAX and label.isprintable()):
            raise Invalid(f"reply-with, in-reply-to: expected 1 to {_LABEL_BYTES_MAX} bytes without control characters")
