"""Messages as a node delivers them."""

import itertools
import re
from datetime import UTC, datetime

from ..host import epoch_ms_of, time_of
from ..messages import SCHEDULE_MARK, TOPIC_MARK, Delivery, Message, Performative, sub_conversation, to_bytes
from .limits import check_topic

_IDS = itertools.count(1)


def message(
    content: str | bytes = b"",
    performative: Performative | str = "request",
    *,
    id: str | None = None,
    sender: str = "acme/tester",
    receiver: str = "acme/agent",
    conversation_id: str = "cnv_00000000000000000000000001",
    protocol: str | None = None,
    reply_with: str | None = None,
    in_reply_to: str | None = None,
    reply_by: int | None = None,
    content_type: str = "text/plain",
    delivery: Delivery | str | None = None,
) -> Message:
    """A message as a node delivers it: durable, unless it is a `query` or has another `delivery`."""
    if delivery is None:
        delivery = Delivery.AT_MOST_ONCE if performative == Performative.QUERY else Delivery.AT_LEAST_ONCE
    return Message(
        id=id or new_id(),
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


def schedule(name: str, time: datetime | None = None) -> Message:
    """The message of a schedule for a time, by default the present."""
    text = time_of(epoch_ms_of(time or datetime.now(UTC))).strftime("%Y-%m-%dT%H:%M:%SZ")
    return message(
        text,
        "inform",
        sender="node",
        conversation_id=sub_conversation(name, text),
        reply_with=SCHEDULE_MARK + name,
    )


def publication(
    topic: str,
    content: str | bytes = b"",
    *,
    sender: str = "acme/tester",
    content_type: str = "text/plain",
    delivery: Delivery | str = Delivery.AT_LEAST_ONCE,
) -> Message:
    """A subscriber's copy of a publication."""
    check_topic(topic)
    mark = TOPIC_MARK + topic
    return message(content, "inform", sender=sender, reply_with=mark, content_type=content_type, delivery=delivery)


def new_id() -> str:
    """An id that no other message has."""
    return f"msg_1{next(_IDS):025}"


def address_of(receiver: str, agent: str) -> str:
    """A receiver with its tenant, which is that of `agent` by default."""
    if re.search("[/:]", receiver) or receiver == "node":
        return receiver
    return f"{agent.partition('/')[0]}/{receiver}"
