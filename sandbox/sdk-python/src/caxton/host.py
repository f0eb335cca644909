"""What a node offers to a program: keys, messages, calls, timers, topics and secrets, and the protocol `Host`.

In a compiled program the host is the node (`component`). In tests it is `fake.Node`.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar, overload

from .messages import (
    DELETE_ENTITY_CONTENT_TYPE,
    TOPIC_RECEIVER,
    Delivery,
    Message,
    Outgoing,
    milliseconds,
    to_bytes,
    to_text,
)

if TYPE_CHECKING:
    from .authority import Narrowing
    from .errors import CallError
    from .http import Request, Response
    from .mcp import Tool
    from .models import Completion, Prompt

_PAGE = 1_000
"""The most keys or timers that one call of the contract returns."""

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

T = TypeVar("T")

Due = tuple[Literal["after-ms", "at-ms"], int]
"""The contract's form of the time of a timer."""


@dataclass(frozen=True)
class Timer:
    """A timer that is set."""

    name: str
    due: datetime
    """In UTC."""


def time_of(epoch_ms: int) -> datetime:
    """Milliseconds since the Unix epoch as a time in UTC."""
    return EPOCH + timedelta(milliseconds=epoch_ms)


def epoch_ms_of(time: datetime | float) -> int:
    """A time (a number of seconds since the Unix epoch) in milliseconds since the epoch, rounded up; 0 at least."""
    if not isinstance(time, datetime):
        return milliseconds(max(time, 0))
    if time.utcoffset() is None:
        # It would mean UTC on a node, and local time in a test.
        raise ValueError("a time needs a time zone, such as `datetime.UTC`")
    return milliseconds(max(time - EPOCH, timedelta(0)))


class ExternalHost(Protocol):
    """The imports `http`, `secrets`, `tools`, `models` and `parts`."""

    def fetch(self, request: "Request") -> "Response": ...
    def secret(self, name: str) -> bytes: ...
    def placeholder(self, name: str) -> str: ...
    def list_tools(self) -> "list[Tool]": ...
    def call_tool(self, name: str, arguments: str) -> str: ...
    def complete(self, prompt: "Prompt") -> "Completion": ...
    def start(self, prompt: "Prompt") -> int: ...
    def next_piece(self, stream_id: int) -> "str | Completion": ...
    def embed(self, model: str, texts: list[str], dimensions: int | None) -> list[list[float]]: ...
    def close(self, stream_id: int) -> None: ...
    def send_part(self, content_type: str, content: bytes) -> None: ...


Work = tuple[
    Literal["ask", "fetch", "fetch-stream", "complete", "complete-stream", "call-tool", "sleep", "promise"], Any
]
"""A case of the contract's `work`, and its value in the types of the SDK."""

Event = tuple[
    Literal["reply", "response", "head", "data", "text", "completion", "tool-result", "resolved", "end", "failed"], Any
]
"""The same for `event`. The value of `failed` is a kind and a reason."""


class TasksHost(Protocol):
    """The import `tasks`, with the events of streams. Its refusals are `CallError`."""

    def start(self, work: Work) -> int: ...
    def wait_any(self, ids: list[int]) -> tuple[int, Event]: ...
    def cancel(self, task_id: int) -> None: ...
    def promise_url(self, name: str) -> str: ...
    def now_ms(self) -> int: ...


class Host(Protocol):
    """The imports of the contract. Each method may raise the errors of `errors`."""

    @property
    def external(self) -> ExternalHost: ...
    @property
    def tasks(self) -> TasksHost: ...
    def send(self, message: Outgoing) -> str: ...
    def find(self, service: str) -> list[str]: ...
    def get(self, key: str) -> bytes | None: ...
    def set(self, key: str, value: bytes) -> None: ...
    def delete(self, key: str) -> None: ...
    def list_keys(self, prefix: str, start_after: str | None, limit: int) -> list[str]: ...
    def write_log(self, level: str, text: str) -> None: ...
    def report(self, exception: str) -> None: ...
    def narrow(self, limits: "Narrowing") -> None: ...
    def delegate(self, receiver: str, limits: "Narrowing") -> None: ...
    def act_for_sender(self) -> None: ...
    def ask(self, request: Outgoing) -> Message: ...
    def set_timer(self, name: str, due: Due, content_type: str, content: bytes) -> None: ...
    def cancel_timer(self, name: str) -> bool: ...
    def list_timers(self, prefix: str, start_after: str | None, limit: int) -> list[Timer]: ...
    def subscribe(self, topic: str) -> None: ...
    def unsubscribe(self, topic: str) -> None: ...


@dataclass
class Scope:
    """One reaction, for a value that must not be used after it."""

    host: Host
    is_over: bool = False
    listeners: dict[int, Callable[[Event], None]] = field(default_factory=dict)
    """The tasks that coroutines await. The event loop removes a listener, and passes it the next event."""
    places: dict[object, Any] = field(default_factory=dict)
    """For each event loop, the semaphore of its HTTP requests."""
    cancellation: "CallError | None" = None
    """Set when the run's cancellation has reached a library's request or a timer. Further requests of libraries fail
    with it, because libraries repeat failed requests, and the node would make those as a compensation."""
    phase: int = 0
    """How often the program has called `begin_compensation`. A run is cancelled once, but each of its open tasks fails,
    and the program may begin to compensate after the first. A failure from an earlier phase disturbs nothing."""
    cancelled_with: "CallError | None" = None
    """The first failure that has reported the run's cancellation."""
    end_timers: Callable[[int], None] | None = None
    """Drops the timers of the running event loop, up to a phase."""

    def note_cancellation(self, error: "CallError", phase: int) -> None:
        """A task of this phase has failed because the run is cancelled. The first one ends the timers from before."""
        if self.cancelled_with is None:
            self.cancelled_with = error
            if self.end_timers:
                self.end_timers(phase)

    def refuse_requests(self, error: "CallError", phase: int) -> None:
        """The same for a task whose error the program may never see."""
        self.note_cancellation(error, phase)
        if phase == self.phase:
            self.cancellation = error


_scopes: list[Scope] = []
"""The current reactions. More than one only if a test delivers a message inside a reaction."""


def is_reacting() -> bool:
    """Whether a message is being handled."""
    return bool(_scopes)


def current() -> Host:
    """The host of the current reaction."""
    return current_scope().host


def current_scope() -> Scope:
    """The current reaction."""
    if not _scopes:
        raise RuntimeError(
            "no message is being handled: call this inside the agent's function, and test it with `caxton.fake.Node`"
        )
    return _scopes[-1]


@contextmanager
def reacting(host: Host) -> Iterator[None]:
    """Makes `host` the host of one reaction."""
    _scopes.append(Scope(host))
    try:
        yield
    finally:
        _scopes.pop().is_over = True


def send(message: Outgoing) -> str:
    """Queues a message and returns its id. Most programs return their messages instead."""
    return current().send(message)


def delete_entity() -> None:
    """Deletes this entity with its keys, timers and conversations when the reaction succeeds. The reaction's messages
    are sent, and a later message creates the entity again. Raises `Invalid` if the program is not run as an entity."""
    send(Outgoing("request", "node", content_type=DELETE_ENTITY_CONTENT_TYPE))


def find(service: str) -> list[str]:
    """Running agents of the same tenant that offer a service, sorted."""
    return current().find(to_text(service, "service"))


@overload
def ask(receiver: Outgoing, /) -> Message: ...
@overload
def ask(
    receiver: str,
    content: str | bytes = b"",
    *,
    content_type: str = "text/plain",
    reply_within: float | timedelta | None = None,
    delivery: Delivery | str | None = None,
) -> Message: ...
def ask(
    receiver: str | Outgoing,
    content: str | bytes = b"",
    *,
    content_type: str = "text/plain",
    reply_within: float | timedelta | None = None,
    delivery: Delivery | str | None = None,
) -> Message:
    """Sends a `request`, or a whole `Outgoing`, to an agent at once and waits for its reply: its first answer that is
    not `agree`, also `refuse` or `failure`. Raises `CallError` if there is none.

    The request stands if the reaction fails. A repeated durable reaction receives the same replies and must ask the
    same, so a request may contain the time or random numbers only with a journal.
    """
    return current().ask(outgoing_of(receiver, content, content_type, reply_within, delivery))


def outgoing_of(
    receiver: str | Outgoing,
    content: str | bytes,
    content_type: str,
    reply_within: float | timedelta | None,
    delivery: Delivery | str | None,
) -> Outgoing:
    """The request for the arguments of `ask`."""
    if not isinstance(receiver, Outgoing):
        receiver = Outgoing("request", receiver, content, content_type, delivery=delivery, reply_within=reply_within)
    elif (content, content_type, reply_within, delivery) != (b"", "text/plain", None, None):
        raise TypeError("`ask` takes a receiver with content and options, or only an `Outgoing`")
    return receiver


def after(delay: float | timedelta, name: str, content: str | bytes = b"", *, content_type: str = "text/plain") -> None:
    """Sets a durable timer that is due `delay` seconds after the reaction, in place of one with the same name. A name
    has 1 to 100 bytes without control characters. The timer arrives as a message, see `Message.timer`."""
    _set_timer(name, ("after-ms", milliseconds(delay)), content_type, content)


def at(time: datetime | float, name: str, content: str | bytes = b"", *, content_type: str = "text/plain") -> None:
    """As `after`, for a time with a time zone or seconds since the Unix epoch. A past time is due at once."""
    _set_timer(name, ("at-ms", epoch_ms_of(time)), content_type, content)


def _set_timer(name: str, due: Due, content_type: str, content: str | bytes) -> None:
    current().set_timer(to_text(name, "name"), due, to_text(content_type, "content_type"), to_bytes(content))


def cancel_timer(name: str) -> bool:
    """Cancels a timer and returns whether it existed."""
    return current().cancel_timer(to_text(name, "name"))


def timers(prefix: str = "") -> list[Timer]:
    """All timers whose names have a prefix, in byte order, without a limit."""
    to_text(prefix, "prefix")
    return _all_pages(lambda last: current().list_timers(prefix, last.name if last else None, _PAGE))


def publish(
    topic: str, content: str | bytes = b"", *, content_type: str = "text/plain", delivery: Delivery | str | None = None
) -> str:
    """Queues an `inform` for all subscribers of a topic of the tenant, and returns its id."""
    return send(Outgoing("inform", TOPIC_RECEIVER + to_text(topic, "topic"), content, content_type, delivery=delivery))


def subscribe(topic: str) -> None:
    """Subscribes durably, to 64 topics at most. A name has 1 to 64 of `a-z 0-9 . _ -`, the first a letter or digit."""
    current().subscribe(to_text(topic, "topic"))


def unsubscribe(topic: str) -> None:
    """Ends a subscription, if it exists. Raises `Invalid` for a topic of the deployment."""
    current().unsubscribe(to_text(topic, "topic"))


def send_part(content: str | bytes, *, content_type: str = "text/plain") -> None:
    """Streams a part of the reply at once to the operator who sent the message being handled. For any other sender it
    is dropped. It stands if the reaction fails. Needs the world `connected-agent`."""
    current().external.send_part(to_text(content_type, "content_type"), to_bytes(content))


def secret_placeholder(name: str) -> str:
    """A text that the node replaces with a granted secret, in headers such as `authorization` of requests to the hosts
    of the secret. The program never has the value. A request with a placeholder in its URL is `denied`."""
    return current().external.placeholder(to_text(name, "name"))


def secret(name: str) -> bytes:
    """The value of a granted secret, which also needs the right `secret NAME`. Prefer `secret_placeholder`."""
    return current().external.secret(to_text(name, "name"))


def _all_pages(page_after: Callable[[T | None], list[T]]) -> list[T]:
    """The entries of all pages of a listing."""
    entries: list[T] = []
    while True:
        page = page_after(entries[-1] if entries else None)
        entries += page
        if len(page) < _PAGE:
            return entries


class Kv:
    """Durable keys, by default of up to 256 bytes with values of up to 8 MiB. Reads see the writes of the same
    reaction."""

    def get(self, key: str) -> bytes | None:
        """The value of a key."""
        return current().get(to_text(key, "key"))

    def set(self, key: str, value: str | bytes) -> None:
        """Writes a key. Text is stored as UTF-8."""
        current().set(to_text(key, "key"), to_bytes(value))

    def delete(self, key: str) -> None:
        """Removes a key, if it exists."""
        current().delete(to_text(key, "key"))

    def keys(self, prefix: str = "") -> list[str]:
        """All keys with a prefix, in byte order, without a limit."""
        to_text(prefix, "prefix")
        return _all_pages(lambda last: current().list_keys(prefix, last, _PAGE))

    def page(self, prefix: str, after: str | None, limit: int) -> list[str]:
        """Up to `limit` keys with a prefix (1,000 at most) after the key `after`: one step of a migration."""
        if not isinstance(limit, int) or limit < 0:
            raise ValueError(f"limit: expected a whole number, not {limit!r}")
        start_after = None if after is None else to_text(after, "after")
        return current().list_keys(to_text(prefix, "prefix"), start_after, min(limit, _PAGE))


kv = Kv()
