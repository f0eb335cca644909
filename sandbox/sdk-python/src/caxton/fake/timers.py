"""The timers of the agent under test."""

from collections.abc import Mapping
from dataclasses import dataclass

from ..errors import Invalid
from ..host import Timer, time_of
from ..messages import TIMER_MARK, Delivery, Message
from .limits import check_content_type, check_limit, is_label, page_of
from .messages import message, new_id

TIMERS_MAX = 10_000
"""A node's default limit."""
_NAME_BYTES_MAX = 100
_DUE_MS_MAX = 253_402_207_200_000


@dataclass(frozen=True)
class Pending:
    """A timer with the message that delivers it."""

    due_ms: int
    message: Message


class Timers:
    """The timers by name."""

    def __init__(self, timers: Mapping[str, Pending]) -> None:
        self._timers = dict(timers)

    def without(self, received: Message) -> "Timers":
        """The timers that a reaction to a message sees: without the one that the message delivers."""
        copy = Timers(self._timers)
        name = received.timer
        if name in self._timers and self._timers[name].message.id == received.id:
            copy.cancel(name)
        return copy

    def set(self, name: str, due_ms: int, content_type: str, content: bytes, cause: Message) -> None:
        _check_name(name)
        check_content_type(content_type)
        if due_ms > _DUE_MS_MAX:
            raise Invalid("a timer must be due before 30 December 9999, 22:00 UTC")
        if not self.cancel(name):
            check_limit("timers", len(self._timers) + 1, TIMERS_MAX)
        delivered = message(
            content,
            "inform",
            id=new_id(),
            sender="node",
            receiver=cause.receiver,
            conversation_id=cause.conversation_id,
            reply_with=TIMER_MARK + name,
            content_type=content_type,
            delivery=Delivery.AT_LEAST_ONCE,
        )
        self._timers[name] = Pending(due_ms, delivered)

    def cancel(self, name: str) -> bool:
        return self._timers.pop(name, None) is not None

    def page(self, prefix: str, start_after: str | None, limit: int) -> list[Timer]:
        names = page_of(self._timers, prefix, start_after, limit)
        return [Timer(name, time_of(self._timers[name].due_ms)) for name in names]

    def first_due(self, time_ms: int) -> Pending | None:
        """The earliest timer that is due by a time; of several, the first by name."""
        due = [(timer.due_ms, name) for name, timer in self._timers.items() if timer.due_ms <= time_ms]
        return self._timers[min(due)[1]] if due else None


def _check_name(name: str) -> None:
    if not is_label(name, _NAME_BYTES_MAX):
        raise Invalid(f"timer name: expected 1 to {_NAME_BYTES_MAX} bytes without control characters")
