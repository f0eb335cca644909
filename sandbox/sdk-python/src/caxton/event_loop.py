"""The event loop of `asyncio` in a reaction. Importing this module imports `asyncio`, so only programs that use it do.

Every wait is one `wait-any` of the node, whose results a journal stores, so a repeated run sees its events in the same
order. Only the earliest timer has a sleep of the node. Unlike the standard loop, this one reads the clock only for a new
timer: each reading is a call of the node and an entry of the journal.
"""

import asyncio
import heapq
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, TypeVar

from .errors import CallError, cancellation_in
from .host import Due, Event, current_scope

T = TypeVar("T")

_RETRY_MS = 1_000
"""While the earliest timer is too far for a sleep outside a run, the loop tries again at this interval."""

_BUSY_STEPS_MAX = 1_000
"""After so many steps without a wait the loop polls the node, or `while not done: await sleep(0)` would never end."""


@dataclass(frozen=True)
class _Sleep:
    task_id: int
    due_ms: int
    """Of the earliest timer."""
    is_retry: bool
    phase: int = field(default_factory=lambda: current_scope().phase)


class EventLoop(asyncio.BaseEventLoop):
    """Belongs to the reaction that first runs it."""

    _ready: deque[asyncio.Handle]
    _scheduled: list[asyncio.TimerHandle]
    _stopping: bool

    def __init__(self) -> None:
        super().__init__()
        self._main: asyncio.Future[Any] | None = None
        self._sleep: _Sleep | None = None
        self._busy_steps = 0
        self._phases: dict[int, int] = {}
        """By the `id` of each timer that was set after `begin_compensation`, until the run's cancellation."""

    def time(self) -> float:
        """The wall clock. A run can wake on another machine, where a monotonic clock means nothing."""
        return current_scope().host.tasks.now_ms() / 1_000

    def run_until_complete(self, future: Any) -> Any:
        self._main = asyncio.ensure_future(future, loop=self)
        current_scope().end_timers = self._end_timers
        try:
            return super().run_until_complete(self._main)
        finally:
            self._end_sleep()

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:  # type: ignore[override]
        timer, scope = super().call_at(when, callback, *args, context=context), current_scope()
        if scope.phase and not scope.cancelled_with:
            self._phases[id(timer)] = scope.phase
        return timer

    def _end_timers(self, phase: int) -> None:
        self._scheduled[:] = sorted(timer for timer in self._scheduled if self._phases.get(id(timer), 0) > phase)

    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # type: ignore[override]
        """Calls the function at once, because a program has no threads."""
        future: asyncio.Future[T] = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future

    def _write_to_self(self) -> None:
        """`call_soon_threadsafe` has no other thread to wake."""

    def _run_once(self) -> None:
        while self._scheduled and self._scheduled[0].cancelled():
            heapq.heappop(self._scheduled)
        if not self._ready and not self._stopping:
            self._wait()
        elif self._busy_steps >= _BUSY_STEPS_MAX:
            self._poll()
        self._busy_steps += 1
        for _ in range(len(self._ready)):
            handle = self._ready.popleft()
            if not handle.cancelled():
                handle._run()

    def _wait(self) -> None:
        scope = current_scope()
        due_ms = _due_ms(self._scheduled[0]) if self._scheduled else None
        if self._sleep and self._sleep.due_ms != due_ms:
            self._end_sleep()
        if due_ms is not None:
            self._sleep = self._sleep or self._start_sleep(due_ms)
        elif not scope.listeners:
            if scope.cancelled_with and self._main and self._main.cancel(str(scope.cancelled_with)):
                return
            raise RuntimeError("the reaction waits for a future that nothing can complete")
        self._receive()

    def _poll(self) -> None:
        self._busy_steps = 0
        scope = current_scope()
        if scope.listeners or self._scheduled:
            self._end_sleep()
            now_ms = scope.host.tasks.now_ms()
            self._sleep = _Sleep(_start(("at-ms", now_ms + 1)), now_ms + 1, is_retry=False)
            self._receive()

    def _receive(self) -> None:
        scope, sleep = current_scope(), self._sleep
        self._busy_steps = 0
        task_id, event = scope.host.tasks.wait_any([*scope.listeners, *([sleep.task_id] if sleep else [])])
        if sleep is None or task_id != sleep.task_id:
            return scope.listeners.pop(task_id)(event)
        self._sleep = None
        if event[0] == "failed":
            error = CallError(*event[1])
            if not cancellation_in(error):
                raise error
            # A timer cannot fail. The program learns of the cancellation from its calls, or else as `CancelledError`.
            if not scope.cancelled_with:
                scope.refuse_requests(error, sleep.phase)
            return
        while not sleep.is_retry and self._scheduled and _due_ms(self._scheduled[0]) <= sleep.due_ms:
            self._ready.append(heapq.heappop(self._scheduled))

    def _start_sleep(self, due_ms: int) -> _Sleep:
        try:
            return _Sleep(_start(("at-ms", due_ms)), due_ms, is_retry=False)
        except CallError as error:
            if error.kind != "invalid" or not current_scope().listeners:
                raise
        return _Sleep(_start(("after-ms", _RETRY_MS)), due_ms, is_retry=True)

    def _end_sleep(self) -> None:
        sleep, self._sleep = self._sleep, None
        if sleep:
            current_scope().host.tasks.cancel(sleep.task_id)


def _start(due: Due) -> int:
    return current_scope().host.tasks.start(("sleep", due))


def _due_ms(timer: asyncio.TimerHandle) -> int:
    """`asyncio.sleep(math.inf)` is valid, and so is a deadline in the past."""
    return round(min(max(timer.when() * 1_000, 0), 2**53))


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs the coroutine of a handler. The tasks that it leaves are cancelled."""
    with asyncio.Runner(loop_factory=EventLoop) as runner:
        return runner.run(coroutine)


def next_event(task_id: int) -> Awaitable[Event]:
    """The next event of a task of the node. Its caller MUST cancel the task if the wait is cancelled."""
    future: asyncio.Future[Event] = asyncio.get_running_loop().create_future()

    def receive(event: Event) -> None:
        if not future.done():
            future.set_result(event)

    current_scope().listeners[task_id] = receive
    return future
