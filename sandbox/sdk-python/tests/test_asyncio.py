import asyncio
import json
import urllib.error
import urllib.request
from datetime import UTC, datetime

import caxton
import pytest
from caxton import CallError, Invalid, kv, tasks
from caxton.fake import Node, Stuck, completion, message
from caxton.libraries.jiter_stand_in import from_json

URL = "https://shop.example/"
DAY = 86_400


def durable():
    return message(delivery="at-least-once")


def result_of(node, run, received=None):
    results = []

    async def handle(_):
        results.append(await run())

    node.deliver(handle, received or message())
    return results[0]


def test_async_handler_commits_when_it_returns_and_rolls_back_when_it_raises():
    @caxton.agent
    async def handle(received):
        await asyncio.sleep(1)
        kv.set("last", received.text)
        if received.text == "wrong":
            raise Invalid("no")
        return received.reply("inform", "done")

    node = Node()
    assert node.deliver(handle, message("right"))[0].text == "done"
    with pytest.raises(Invalid):
        node.deliver(handle, message("wrong"))
    assert node.kv["last"] == b"right"


def test_sleeps_overlap_in_virtual_time_also_in_asyncio_run_of_an_async_test():
    async def both():
        return await asyncio.gather(asyncio.sleep(20, "slow"), asyncio.sleep(10, "fast"), asyncio.to_thread(str, 1))

    async def deliver():
        return node.deliver(lambda received: received.reply("inform", " ".join(asyncio.run(both()))), message())

    node = Node(now=datetime.fromtimestamp(0, UTC))
    assert asyncio.run(deliver())[0].text == "slow fast 1"
    assert node.now.timestamp() == 20


def test_tasks_are_awaited_and_a_timeout_cancels_one():
    async def run():
        paid = tasks.promise("paid")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(asyncio.shield(paid), 1)
        late = tasks.sleep(10 * DAY)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(late, 1)
        stream = tasks.stream("chat", "hi")
        return await paid, late.is_done, [piece async for piece in stream], stream.completion.text

    node = Node()
    node.on_promise("paid", "yes", after=DAY)
    node.on_prompt("chat", completion("a b"))
    paid, is_done, pieces, text = result_of(node, run, durable())
    assert (paid, is_done, "".join(pieces), text) == (b"yes", True, "a b", "a b")


def test_long_timer_needs_a_run_only_if_nothing_else_can_end_the_wait():
    async def ask():
        async with asyncio.timeout(DAY):
            return (await tasks.ask("stock")).text

    node = Node()
    node.on_ask("stock", "pen")
    once = message(delivery="at-most-once")
    assert result_of(node, ask, once) == "pen"
    with pytest.raises(CallError, match="needs a run"):
        result_of(node, lambda: asyncio.sleep(DAY), once)
    assert result_of(node, lambda: asyncio.sleep(DAY, "awake"), durable()) == "awake"


def test_busy_coroutine_starves_neither_tasks_nor_timers():
    async def run():
        others = asyncio.gather(tasks.ask("stock"), asyncio.sleep(0.002))
        for _ in range(10_000):
            await asyncio.sleep(0)
        return others.done()

    node = Node()
    node.on_ask("stock", "pen")
    assert result_of(node, run)


def test_wait_that_nothing_can_end_fails():
    with pytest.raises(RuntimeError, match="nothing can complete"):
        result_of(Node(), lambda: asyncio.Event().wait())
    with pytest.raises(Stuck):
        result_of(Node(), lambda: tasks.promise("paid"), durable())


def test_cancelled_run_ends_a_sleep_and_can_compensate():
    async def run():
        try:
            await asyncio.sleep(DAY)
        finally:
            await tasks.ask("stock", "release")

    node = Node()
    node.on_ask("stock", "ok")
    node.cancel_at_wait(1)
    with pytest.raises(CallError, match="cancelled: the run"):
        result_of(node, run, durable())
    assert ([request.text for request in node.asked], node.log) == (["release"], [])


def test_retry_of_a_library_does_not_continue_a_cancelled_run_and_a_compensation_is_made():
    def handle(_):
        for path in ("order", "again"):
            with pytest.raises(urllib.error.URLError) as raised:
                urllib.request.urlopen(URL + path)
        assert tasks.is_cancelled(raised.value)
        tasks.begin_compensation()
        assert urllib.request.urlopen(URL + "undo").read() == b"ok"

    node = Node()
    node.on_fetch(URL + "*", "ok")
    node.cancel_at_wait(1)
    node.deliver(handle, durable())
    assert [request.url.removeprefix(URL) for request in node.fetched] == ["order", "undo"]


def test_error_of_a_task_group_keeps_its_meaning():
    async def fail(error):
        async def task():
            raise error

        async with asyncio.TaskGroup() as group:
            group.create_task(task())

    node = Node()
    with pytest.raises(Invalid):
        result_of(node, lambda: fail(Invalid("no")))
    with pytest.raises(ExceptionGroup):
        result_of(node, lambda: fail(KeyError("inner")))
    assert "caused by KeyError: 'inner' at " in node.log[0]


def test_migration_can_be_async():
    async def migrate(_, cursor):
        return None if cursor else "next"

    assert Node().migrate(caxton.agent(lambda _: None, state_format=2, migrate=migrate), 1) == 2


@pytest.mark.parametrize(
    ("text", "complete", "with_string"),
    [
        ('{"a": [1, {"b": "c"}], "d": "unfini', {"a": [1, {"b": "c"}]}, {"a": [1, {"b": "c"}], "d": "unfini"}),
        ('{"a": 1, "ke', {"a": 1}, {"a": 1}),
        ('{"a": 1, "key":', {"a": 1}, {"a": 1}),
        ("[1, tr", [1], [1]),
        ('["a\\', [], ["a"]),
        ('["a\\ud83d', [], ["a"]),
    ],
)
def test_unfinished_json_has_its_complete_values(text, complete, with_string):
    assert from_json(text.encode(), partial_mode=True) == complete
    assert from_json(text.encode(), partial_mode="trailing-strings") == with_string
    with pytest.raises(json.JSONDecodeError):
        from_json(text.encode())
