"""The tasks of one reaction. A call is answered when it starts, and a wait moves the clock to the earliest event."""

import math
import re
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import count
from typing import TYPE_CHECKING

from ..errors import BY_KIND, CallError, Error, FetchError, ModelError
from ..host import Due, Event, Host, Work
from ..messages import Delivery, Message

if TYPE_CHECKING:
    from .node import Node

# The contract's limits for open tasks, and for those among them that call servers, models or tools.
_OPEN_MAX = 256
_EXTERNAL_MAX = 16

_INTERNAL = ("ask", "sleep", "promise")
_PROMISE_NAME = re.compile(r"[A-Za-z0-9_-]{1,64}")
_RUN = "a run: a durable message, on a node with a journal"


class Stuck(AssertionError):
    """The program waits only for promises that the test does not resolve."""


@dataclass
class _Open:
    work: Work
    due_ms: float
    """Infinite for a promise that is not scripted."""
    events: deque[Event]


class Tasks:
    """A `TasksHost` over the blocking calls of `host`. `count_call` raises if the reaction may not make a call."""

    def __init__(self, node: "Node", received: Message, host: Host, count_call: Callable[[], None]) -> None:
        self._node = node
        self._received = received
        self._host = host
        self._count = count_call
        self._is_durable = received.delivery == Delivery.AT_LEAST_ONCE
        self._is_run = self._is_durable and node._has_journal
        self._open: dict[int, _Open] = {}
        self._ids = count()
        self._waits = count(1)
        self._promises_due_ms: dict[str, float] = {}
        self._stuck: Stuck | None = None
        self._cancelled_wait: int | None = None
        if self._is_run:
            self._cancelled_wait, node._cancelled_wait = node._cancelled_wait, None

    def start(self, work: Work) -> int:
        if len(self._open) == _OPEN_MAX:
            raise CallError("quota", f"{_OPEN_MAX} tasks are open")
        match work:
            case "sleep", due:
                task = self._sleep(due)
            case "promise", name:
                task = self._promise(name)
            case _:
                task = self._call(work)
        task_id = next(self._ids)
        self._open[task_id] = task
        return task_id

    def wait_any(self, ids: list[int]) -> tuple[int, Event]:
        self._count()
        if next(self._waits) == self._cancelled_wait:
            for task in self._open.values():
                task.due_ms, task.events = 0, deque([("failed", ("cancelled", "the run was cancelled"))])
        for task_id in ids:
            if task_id not in self._open:
                return task_id, ("failed", ("invalid", f"task {task_id} is not open"))
        due_ms, task_id = min((self._open[task_id].due_ms, task_id) for task_id in ids)
        task = self._open[task_id]
        if due_ms == math.inf:
            self._stuck = Stuck(f"promise `{task.work[1]}` is never resolved; `node.on_promise` resolves it")
            raise self._stuck
        self._node._now_ms = max(self._node._now_ms, int(due_ms))
        if len(task.events) == 1:
            del self._open[task_id]
        return task_id, task.events.popleft()

    def cancel(self, task_id: int) -> None:
        self._count()
        self._open.pop(task_id, None)

    def promise_url(self, name: str) -> str:
        self._count()
        return f"https://node.invalid/promises/{self._received.id}-{name}"

    def now_ms(self) -> int:
        return self._node._now_ms

    def check_progress(self) -> None:
        """Raises if a wait would not have ended, even if the program has caught that exception."""
        if self._stuck:
            raise self._stuck

    def _sleep(self, due: Due) -> _Open:
        self._count()
        case, ms = due
        due_ms = self._node._now_ms + ms if case == "after-ms" else ms
        if not self._is_run and due_ms - self._node._now_ms > self._node._limits.wait_ms:
            raise CallError("invalid", f"a sleep beyond the limit `wait` needs {_RUN}")
        return _Open(("sleep", due), due_ms, deque([("end", None)]))

    def _promise(self, name: str) -> _Open:
        self._count()
        if not self._is_run:
            raise CallError("invalid", f"a promise needs {_RUN}")
        if not _PROMISE_NAME.fullmatch(name):
            raise CallError("invalid", "promise name: expected 1 to 64 of `A-Z a-z 0-9 _ -`")
        delay_ms, content = self._node._promises.get(name, (math.inf, b""))
        due_ms = self._promises_due_ms.setdefault(name, self._node._now_ms + delay_ms)
        return _Open(("promise", name), due_ms, deque([("resolved", content)]))

    def _call(self, work: Work) -> _Open:
        case, value = work
        if case == "ask":
            if self._is_durable and not self._is_run and value.delivery != Delivery.AT_MOST_ONCE:
                raise CallError("invalid", f"a task with a durable request needs {_RUN}")
        elif sum(task.work[0] not in _INTERNAL for task in self._open.values()) == _EXTERNAL_MAX:
            raise CallError("quota", f"{_EXTERNAL_MAX} tasks call servers, models or tools")
        events: deque[Event] = deque()
        try:
            events.extend(self._events(work))
        except (CallError, FetchError, ModelError) as error:
            events.append(("failed", (error.kind, error.reason)))
        except Error as error:
            kind = next((kind for kind, made in BY_KIND.items() if isinstance(error, made)), "failed")
            events.append(("failed", (kind, str(error))))
        return _Open(work, self._node._now_ms, events)

    def _events(self, work: Work) -> Iterator[Event]:
        external = self._host.external
        case, value = work
        match case:
            case "ask":
                yield "reply", self._host.ask(value)
            case "fetch":
                yield "response", external.fetch(value)
            case "fetch-stream":
                response = external.fetch(value)
                yield "head", replace(response, body=b"")
                if response.body:
                    yield "data", response.body
                yield "end", None
            case "complete":
                yield "completion", external.complete(value)
            case "complete-stream":
                stream_id = external.start(value)
                while isinstance(piece := external.next_piece(stream_id), str):
                    yield "text", piece
                yield "completion", piece
            case "call-tool":
                yield "tool-result", external.call_tool(*value)
