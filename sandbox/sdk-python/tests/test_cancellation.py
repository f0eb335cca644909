import asyncio
import random
import urllib.request

import pytest
from caxton import CallError, Failed, tasks
from caxton.fake import Node, message

URL = "https://shop.example/"
HOUR = 3_600


async def never():
    await tasks.promise("never")


async def long_task():
    await tasks.sleep(HOUR)


async def long_timer():
    await asyncio.sleep(HOUR)


async def ticks():
    while True:
        await asyncio.sleep(0.03)


async def goal():
    """It ends only with the cancellation."""
    while True:
        await tasks.sleep(0.001)


async def by_library(path):
    urllib.request.urlopen(URL + path).read()


async def by_task(path):
    await tasks.fetch(URL + path)


async def after_a_short_timer(path):
    await asyncio.sleep(0.05)
    await by_library(path)


async def after_a_long_timer(path):
    await asyncio.sleep(2 * HOUR)
    await by_library(path)


async def with_a_timeout(path):
    async with asyncio.timeout(HOUR):
        await tasks.sleep(0.01)
    await by_library(path)


@pytest.mark.parametrize("wait", range(1, 6))
def test_compensation_runs_to_its_end_whichever_tasks_and_timers_were_open(wait):
    for seed in range(200):
        chance = random.Random(seed)
        work = [goal, *chance.choices([never, long_task, long_timer, ticks], k=chance.randint(1, 4))]
        chance.shuffle(work)
        kinds = [by_library, by_task, after_a_short_timer, after_a_long_timer, with_a_timeout]
        steps = chance.choices(kinds, k=chance.randint(1, 4))

        async def handle(_, work=work, steps=steps):
            with pytest.raises(Failed) as raised:
                await asyncio.gather(*(start() for start in work))
            assert tasks.is_cancelled(raised.value)
            tasks.begin_compensation()
            for number, step in enumerate(steps):
                await step(f"undo-{number}")

        node = Node()
        node.on_fetch(URL + "*", "ok")
        node.cancel_at_wait(wait)
        node.deliver(handle, message(delivery="at-least-once"))
        assert len(node.fetched) == len(steps), seed


def test_cancellation_is_recognized_anywhere_in_a_group():
    cancelled = CallError("cancelled", "the run was cancelled")
    assert tasks.is_cancelled(ExceptionGroup("all", [KeyError("other"), ExceptionGroup("inner", [cancelled])]))
    assert not tasks.is_cancelled(ExceptionGroup("all", [KeyError("other")]))
