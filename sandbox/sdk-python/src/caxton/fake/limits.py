"""A node's default limits, and its checks of keys and messages."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

from ..errors import Invalid, Quota
from ..messages import DELETE_ENTITY_CONTENT_TYPE, PART_MARK, TOPIC_RECEIVER, Message, Outgoing, split_address, to_bytes
from .conversations import PROTOCOLS

_KEY_BYTES_MAX = 256
MESSAGE_BYTES_MAX = 256 << 10
MESSAGES_MAX = 100
SENT_BYTES_MAX = 1 << 20
_LABEL_BYTES_MAX = 128
_ENTITY_BYTES_MAX = 256

_CONVERSATION = re.compile(r"cnv_[0-7][0-9a-hjkmnp-tv-z]{25}")
_NAME = "[a-z0-9][a-z0-9-]{1,62}[a-z0-9]"
_RECEIVER = re.compile(rf"node|operator:.+|({_NAME}/)?{_NAME}")
_TOPIC = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_FORBIDDEN_IN_ID = re.compile(r"^\*$|^\s|\s$|[\u2028-\u202e\u2066-\u2069\ufeff]")
"""The wildcard, white space at an end, line separators, overrides of the direction, and the byte order mark."""
_CONTENT_TYPE = re.compile(r"(?=.{1,127}$)[\w!#$%&'*+.^`|~-]+/[\w!#$%&'*+.^`|~-]+ *(;[ -~]*)?", re.ASCII)


@dataclass(frozen=True)
class Limits:
    """The default limits that a journal raises."""

    kv_value_bytes: int = 64 << 10
    kv_write_bytes: int = 1 << 20
    host_calls: int = 10_000
    external_calls: int = 100
    wait_ms: int = 60_000


JOURNAL_LIMITS = Limits(
    kv_value_bytes=8 << 20, kv_write_bytes=16 << 20, host_calls=100_000, external_calls=1_000, wait_ms=900_000
)


def page_of(names: Iterable[str], prefix: str, start_after: str | None, limit: int) -> list[str]:
    """One page of a listing."""
    matching = (name for name in names if name.startswith(prefix) and (start_after is None or name > start_after))
    return sorted(matching)[:limit]


def is_label(text: str, bytes_max: int) -> bool:
    """Whether a text has 1 to `bytes_max` bytes and no control characters."""
    return 1 <= len(text.encode()) <= bytes_max and not _CONTROL.search(text)


def is_part(message: Message | Outgoing) -> bool:
    return message.performative == "agree" and message.reply_with == PART_MARK


def is_deletion(message: Outgoing) -> bool:
    is_for_node = message.performative == "request" and message.receiver == "node"
    return is_for_node and message.content_type == DELETE_ENTITY_CONTENT_TYPE


def check_entity_id(id: str) -> None:
    if not is_label(id, _ENTITY_BYTES_MAX) or _FORBIDDEN_IN_ID.search(id):
        raise Invalid(
            "entity id: expected 1 to 256 bytes without control characters or white space at the ends, and not `*`"
        )


def check_limit(limit: str, value: int, allowed: int) -> None:
    if value > allowed:
        raise Quota(f"limit `{limit}` exceeded: {value}, allowed are {allowed}")


def check_key(key: str) -> None:
    if not key:
        raise Invalid("a key must not be empty")
    if len(key.encode()) > _KEY_BYTES_MAX:
        raise Quota(f"a key is larger than {_KEY_BYTES_MAX} bytes")
    if key.startswith("\x01"):
        raise Invalid("keys that start with U+0001 are reserved for the runtime")


def check_topic(topic: str) -> None:
    if not _TOPIC.fullmatch(topic):
        raise Invalid(f"topic `{topic}`: expected 1 to 64 of `a-z 0-9 . _ -`, the first a letter or digit")


def check_content_type(content_type: str) -> None:
    if not _CONTENT_TYPE.fullmatch(content_type):
        raise Invalid("content-type: expected `type/subtype` of at most 127 bytes")


def check_message(message: Outgoing, cause: Message) -> None:
    """The checks of a node that do not depend on rights."""
    if message.receiver == "node" and is_part(message):
        raise Invalid(
            "a part cannot go to `node`: keep the sender and the reply token of the request, and address it to these"
        )
    if is_deletion(message) and cause.entity is None:
        raise Invalid("only an entity can delete itself")
    agent, entity = split_address(message.receiver)
    if entity is not None:
        check_entity_id(entity)
    if message.receiver.startswith(TOPIC_RECEIVER):
        check_topic(message.receiver.removeprefix(TOPIC_RECEIVER))
    elif message.receiver != cause.sender and not _RECEIVER.fullmatch(agent):
        raise Invalid(f"receiver: `{message.receiver}` is no `agent`, `tenant/agent[/ID]` or `operator:name`")
    conversation = message.conversation_id
    if conversation not in (None, cause.conversation_id) and not _CONVERSATION.fullmatch(conversation):
        raise Invalid(f"conversation-id: `{conversation}` is no id; `sub_conversation` makes one")
    if message.protocol not in (None, "none", *PROTOCOLS):
        raise Invalid(f"protocol: unknown protocol `{message.protocol}`; expected one of {', '.join(PROTOCOLS)}, none")
    check_content_type(message.content_type)
    if len(to_bytes(message.content)) > MESSAGE_BYTES_MAX:
        raise Quota(f"content: larger than {MESSAGE_BYTES_MAX} bytes")
    for label in (message.reply_with, message.in_reply_to):
        if label is not None and not is_label(label, _LABEL_BYTES_MAX):
            raise Invalid(f"reply-with, in-reply-to: expected 1 to {_LABEL_BYTES_MAX} bytes without control characters")
