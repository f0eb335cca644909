"""Tasks on the fake node."""

from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from typing import TypeVar

import pytest

# isort: split
from caxton import (
    CallError,
    Denied,
    Failed,
    FetchError,
    ModelError,
    Quota,
    Turn,
    after,
    ask,
    kv,
    tasks,
)
from caxton.fake import Node, Stuck, completion, message
from caxton.host import Work, current
from caxton.http import request_of
from caxton.models import prompt_of

API = "https://api.example.com"
DAY = timedelta(days=1)

T = TypeVar("T")


def run(node: Node, program: Callable[[], T], delivery: str = "at-least-once") -> T:
    values: list[T] = []
    node.deliver(lambda _: values.append(program()), message(delivery=delivery))
    return values[0]


@pytest.fixture
def node() -> Node:
    node = Node()
    node.on_ask("stock", "3")
    node.on_fetch(API, "page")
    node.on_prompt("chat", "hello")
    node.on_tool("shop/price", "12")
    return node


def test_all_has_the_results_in_the_order_of_its_arguments(node: Node) -> None:
    def program() -> None:
        stock = tasks.ask("stock")
        calls = stock, stock, tasks.complete("chat", "hi"), tasks.call_tool("shop/price")
        slept, page, *results = tasks.all(tasks.sleep(DAY), tasks.fetch(API), *calls)
        assert (slept, page.text(), [result.text for result in results]) == (None, "page", ["3", "3", "hello", "12"])
        stock.cancel()
        assert (stock.wait().text, tasks.all()) == ("3", ())

    run(node, program)


@pytest.mark.parametrize("days", [1, 3])
def test_first_is_the_earliest_and_leaves_the_others_open(node: Node, days: int) -> None:
    node.on_promise("paid", "yes", after=days * DAY)
    start = node.now

    def program() -> None:
        paid = tasks.promise("paid")
        assert "/promises/" in paid.url
        assert (tasks.first(paid, tasks.sleep_until(start + 2 * DAY)) is paid) == paid.is_done == (days == 1)
        assert paid.wait() == b"yes"

    run(node, program)
    assert node.now == start + days * DAY


@pytest.mark.parametrize(
    ("start", "error", "text"),
    [
        (lambda: tasks.ask("nobody"), CallError, "unknown-receiver"),
        (lambda: tasks.fetch("https://other.example"), FetchError, "denied"),
        (lambda: tasks.complete("other", "hi"), ModelError, "denied"),
        (lambda: tasks.call_tool("shop/other"), Denied, "not scripted"),
        (lambda: tasks.promise("a b"), CallError, "invalid"),
        (lambda: [tasks.sleep(1) for _ in range(256)], CallError, "quota"),
        (lambda: [tasks.call_tool("shop/price") for _ in range(17)], Quota, "16 tasks"),
        (lambda: [tasks.sleep(1)], TypeError, "separate arguments"),
        (tasks.first, ValueError, "at least one"),
    ],
)
def test_failure_is_raised_without_waiting_for_other_tasks(
    node: Node, start: Callable[[], tasks.Task[object]], error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=text):
        run(node, lambda: tasks.all(tasks.promise("never"), start()))


def test_unresolved_promise_fails_the_test_even_if_caught(node: Node) -> None:
    def program() -> None:
        with suppress(Exception):
            tasks.promise("paid").wait()

    with pytest.raises(Stuck, match="`paid`"):
        run(node, program)


def test_cancellation_fails_open_tasks_of_one_run_and_later_calls_are_made(node: Node) -> None:
    def program() -> str:
        later = tasks.sleep(2 * DAY)
        tasks.sleep(1).wait()
        try:
            tasks.first(tasks.promise("paid"), tasks.sleep(DAY))
        except Failed as error:
            assert tasks.is_cancelled(error)
            with pytest.raises(CallError, match="cancelled"):
                later.wait()
            return tasks.ask("stock").wait().text + ask("stock").text
        return "expired"

    node.cancel_at_wait(2)
    assert [run(node, program), run(node, program)] == ["33", "expired"]
    assert not tasks.is_cancelled(CallError("agent-error", "cancelled: by another"))
    with pytest.raises(ValueError, match="with a journal"):
        Node(journal=False).cancel_at_wait(1)


def test_cancelled_task_fails_and_frees_its_place(node: Node) -> None:
    def program() -> None:
        for _ in range(17):
            task = tasks.call_tool("shop/price")
            task.cancel()
        task.wait()

    with pytest.raises(CallError, match="cancelled"):
        run(node, program)


def test_task_belongs_to_its_reaction(node: Node) -> None:
    task = run(node, lambda: tasks.sleep(1))
    task.cancel()
    with pytest.raises(RuntimeError, match="another reaction"):
        run(node, task.wait)


def test_promises_long_sleeps_and_durable_requests_need_a_run(node: Node) -> None:
    for start in (lambda: tasks.promise("paid"), lambda: tasks.sleep(61), lambda: tasks.ask("stock")):
        with pytest.raises(CallError, match="needs a run"):
            run(Node(journal=False), start)
    with pytest.raises(CallError, match="needs a run"):
        run(node, lambda: tasks.promise("paid"), "at-most-once")


def test_journal_raises_the_limits(node: Node) -> None:
    run(node, lambda: (kv.set("history", bytes(8 << 20)), [tasks.fetch(API).wait() for _ in range(101)]))
    with pytest.raises(Quota):
        run(node, lambda: kv.set("history", bytes((8 << 20) + 1)))


def test_advance_does_not_undo_a_sleep(node: Node) -> None:
    start = node.now
    run(node, lambda: after(0, "wake"))
    node.advance(1, lambda _: tasks.sleep(DAY).wait())
    assert node.now == start + DAY


def test_host_carries_the_events_of_streams(node: Node) -> None:
    def cases(work: Work) -> list[str]:
        task_id = current().tasks.start(work)
        return [current().tasks.wait_any([task_id])[1][0] for _ in range(3)]

    node.on_prompt("chat", "a b", completion("a", ModelError("busy")))
    prompt = prompt_of("chat", [Turn("user", "hi")], (), (None, None), None, None)
    request = request_of(API, None, None, None, None, None, True)
    assert run(node, lambda: cases(("complete-stream", prompt))) == ["text", "text", "completion"]
    assert run(node, lambda: cases(("complete-stream", prompt))) == ["text", "failed", "failed"]
    assert run(node, lambda: cases(("fetch-stream", request))) == ["head", "data", "end"]
