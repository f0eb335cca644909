"""Calls and waits that a reaction starts, and waits for later. They need the world `durable-agent`.

    stock, price = tasks.all(tasks.ask("stock", "pen"), tasks.call_tool("shop/price", {"item": "pen"}))

Each call has the arguments, the result and the errors of its blocking function. Starting it may raise those errors too.
At most 256 tasks are open at a time, and 16 of them call servers, models or tools. The end of the reaction cancels all.
"""

from collections.abc import (
    AsyncIterator,
    Callable,
    Generator,
    Iterable,
    Iterator,
    Mapping,
)
from datetime import datetime, timedelta
from typing import Any, Generic, TypeVar, overload

from .errors import BY_KIND, CallError, Error, FetchError, ModelError, cancellation_in
from .host import Event, TasksHost, Work, current_scope, epoch_ms_of, outgoing_of
from .http import HeaderFields, Response, request_of
from .mcp import Tool, ToolResult, arguments_text, result_of
from .messages import Delivery, Message, Outgoing, milliseconds, to_text
from .models import Completion, Prompt, Turn, prompt_of, turns_of

T = TypeVar("T")
U = TypeVar("U")
V = TypeVar("V")
T_co = TypeVar("T_co", covariant=True)


class Task(Generic[T_co]):
    """A call or wait that has started. It belongs to its reaction, and can be awaited."""

    _value: T_co

    def __init__(self, work: Work, error_of: Callable[[str, str], Error] = CallError) -> None:
        self._scope = current_scope()
        self._phase = self._scope.phase
        self._error_of = error_of
        self._error: Error | None = None
        self._is_done = False
        self._waiters: list[Any] = []
        try:
            self._id = self._host().start(work)
        except CallError as error:
            raise error_of(error.kind, error.reason) from None

    @property
    def is_done(self) -> bool:
        """Whether a wait has received its result or its failure, or `cancel` has ended it."""
        return self._is_done

    def wait(self) -> T_co:
        """Blocks until the result, or raises the failure. A later call gives the same."""
        first(self)
        return self._value

    def __await__(self) -> Generator[Any, None, T_co]:
        """As for a task of `asyncio`, cancelling the wait cancels this one."""
        import asyncio

        if not self._is_done:
            self._host()
            waiter = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            self._scope.listeners[self._id] = self._receive
            try:
                yield from waiter
            finally:
                self.cancel()
        return _checked(self)._value

    def cancel(self) -> None:
        """Makes the task fail as `cancelled`, unless it is done. A request that has left may still have its effect."""
        if not self._is_done and not self._scope.is_over:
            self._host().cancel(self._id)
            self._end(("failed", ("cancelled", "the program cancelled the task")))

    def _host(self) -> TasksHost:
        # INVARIANT: an id is used only in its reaction. In another one it may be that of another task.
        if self._scope.is_over or self._scope is not current_scope():
            raise RuntimeError("the task belongs to another reaction")
        return self._scope.host.tasks

    def _receive(self, event: Event) -> None:
        """An event of the node."""
        if event[0] == "failed" and event[1][0] == "cancelled":
            self._scope.note_cancellation(CallError(*event[1]), self._phase)
        self._end(event)

    def _end(self, event: Event) -> None:
        case, value = event
        if case == "failed":
            self._error = self._error_of(*value)
        elif case == "tool-result":
            value = result_of(value)
        self._value, self._is_done = value, True
        self._scope.listeners.pop(self._id, None)
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)


class AsyncStream:
    """The texts of a completion, which `async for` reads once. After its end it has `completion`."""

    completion: Completion

    def __init__(self, prompt: Prompt) -> None:
        self._task: Task[Completion] = Task(("complete-stream", prompt), ModelError)

    async def __aiter__(self) -> AsyncIterator[str]:
        from .event_loop import next_event

        task = self._task
        try:
            while not task.is_done:
                task._host()
                event = await next_event(task._id)
                if event[0] == "text":
                    yield event[1]
                else:
                    task._receive(event)
            self.completion = _checked(task)._value
        finally:
            task.cancel()


class Promise(Task[bytes]):
    """A task whose result is the content with which its URL or `caxton run resolve` resolves it."""

    def __init__(self, name: str) -> None:
        super().__init__(("promise", to_text(name, "name")))
        self.name = name

    @property
    def url(self) -> str:
        """The URL at which a POST resolves the promise. It needs no other credential."""
        return self._host().promise_url(self.name)


def ask(
    receiver: str | Outgoing,
    content: str | bytes = b"",
    *,
    content_type: str = "text/plain",
    reply_within: float | timedelta | None = None,
    delivery: Delivery | str | None = None,
) -> Task[Message]:
    """Starts `caxton.ask`. A durable request of a durable message needs a journal."""
    return Task(("ask", outgoing_of(receiver, content, content_type, reply_within, delivery)))


def fetch(
    url: str,
    *,
    method: str | None = None,
    headers: HeaderFields | None = None,
    body: str | bytes | None = None,
    json: object = None,
    timeout: float | timedelta | None = None,
    follow_redirects: bool = True,
) -> Task[Response]:
    """Starts `caxton.fetch`."""
    return Task(("fetch", request_of(url, method, headers, body, json, timeout, follow_redirects)), FetchError)


def complete(
    model: str,
    prompt: str | Iterable[Turn],
    *,
    system: str | None = None,
    tools: Iterable[Tool] = (),
    max_tokens: int | None = None,
    temperature: float | None = None,
    tool_choice: str | None = None,
    schema: Mapping[str, Any] | None = None,
) -> Task[Completion]:
    """Starts `caxton.complete`."""
    sent = prompt_of(model, turns_of(system, prompt), tools, (max_tokens, temperature), tool_choice, schema)
    return Task(("complete", sent), ModelError)


def stream(
    model: str,
    prompt: str | Iterable[Turn],
    *,
    system: str | None = None,
    tools: Iterable[Tool] = (),
    max_tokens: int | None = None,
    temperature: float | None = None,
    tool_choice: str | None = None,
    schema: Mapping[str, Any] | None = None,
) -> AsyncStream:
    """Starts `caxton.stream`, for `async for`."""
    sent = prompt_of(model, turns_of(system, prompt), tools, (max_tokens, temperature), tool_choice, schema)
    return AsyncStream(sent)


def call_tool(name: str, arguments: Mapping[str, Any] | str | None = None) -> Task[ToolResult]:
    """Starts `caxton.call_tool`."""
    return Task(("call-tool", (to_text(name, "name"), arguments_text(arguments))), _tool_error)


def sleep(delay: float | timedelta) -> Task[None]:
    """Starts a sleep of `delay` seconds: `await sleep(5)`. Only a run may sleep longer than the limit `wait`."""
    return Task(("sleep", ("after-ms", milliseconds(delay))))


def sleep_until(time: datetime | float) -> Task[None]:
    """As `sleep`, for a time with a time zone or seconds since the Unix epoch."""
    return Task(("sleep", ("at-ms", epoch_ms_of(time))))


def promise(name: str) -> Promise:
    """Starts the run's promise with this name: 1 to 64 of `A-Z a-z 0-9 _ -`. Only a run has promises."""
    return Promise(name)


def first(*tasks: Task[T]) -> Task[T]:
    """Waits until one of the tasks is done and returns it, or raises its failure. The others stay open."""
    if not tasks:
        raise ValueError("`first` needs at least one task")
    return next(_successes(tasks))


@overload
def all(a: Task[T], b: Task[U], /) -> tuple[T, U]: ...
@overload
def all(a: Task[T], b: Task[U], c: Task[V], /) -> tuple[T, U, V]: ...
@overload
def all(*tasks: Task[T]) -> tuple[T, ...]: ...
def all(*tasks: Task[Any]) -> tuple[Any, ...]:
    """The results in the order of the arguments. The first failure is raised at once, and the others stay open."""
    for _ in _successes(tasks):
        pass
    return tuple(task._value for task in tasks)


def is_cancelled(error: BaseException) -> bool:
    """Whether a call failed because it or its run was cancelled, also if a library has wrapped the error."""
    return cancellation_in(error) is not None


def begin_compensation() -> None:
    """Lets HTTP libraries make requests again after one has failed as `cancelled`. Until then each fails, so that a
    library's retry does not continue the run. The SDK's own calls are made without this."""
    scope = current_scope()
    scope.phase += 1
    scope.cancellation = None


def _successes(tasks: tuple[Task[T], ...]) -> Iterator[Task[T]]:
    """The tasks as they end, beginning with those that are done. Raises the first failure."""
    for task in tasks:
        if not isinstance(task, Task):
            raise TypeError(f"expected tasks as separate arguments, not {type(task).__name__}")
        host = task._host()
    yield from (_checked(task) for task in tasks if task.is_done)
    waiting = {task._id: task for task in tasks if not task.is_done}
    while waiting:
        task_id, event = host.wait_any(list(waiting))
        task = waiting.pop(task_id)
        task._receive(event)
        yield _checked(task)


def _checked(task: Task[T]) -> Task[T]:
    if task._error is not None:
        raise task._error
    return task


def _tool_error(kind: str, reason: str) -> Error:
    return BY_KIND[kind](reason) if kind in BY_KIND else CallError(kind, reason)
