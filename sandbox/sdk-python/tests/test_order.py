"""Seeded programs of tasks and timers, with a cancellation at each wait and a crash at each request."""

import asyncio
import random
from datetime import timedelta

import pytest
from caxton import Failed, ask, tasks
from caxton.fake import Node, message

HOUR = 3_600


class Crash(Exception):
    pass


# Each starts work that ends so many hours after the start of the run.
TASKS = [
    lambda hours, _: tasks.sleep(hours * HOUR),
    lambda hours, node: tasks.sleep_until(node.now + timedelta(hours=hours)),
    lambda hours, _: tasks.promise(f"at-{hours}"),
]
WITH_TIMERS = [*TASKS, lambda hours, _: asyncio.sleep(hours * HOUR)]


def work_of(seed, kinds):
    """Work by its hours, in random order."""
    chance = random.Random(seed)
    return {hours: chance.choice(kinds) for hours in chance.sample(range(1, 7), chance.randint(2, 5))}


# Both programs report the end of each work with a request, and compensate with two requests.


def blocking(work, node, request):
    def handle(_):
        waiting = {start(hours, node): hours for hours, start in work.items()}
        try:
            while waiting:
                request(f"ended-{waiting.pop(tasks.first(*waiting))}")
        except Failed as error:
            assert tasks.is_cancelled(error)
            request("undo-1")
            tasks.sleep(HOUR).wait()
            request("undo-2")

    return handle


def concurrent(work, node, request):
    async def report(hours, start):
        await start(hours, node)
        request(f"ended-{hours}")

    async def last():
        """A timer does not report a cancellation."""
        await tasks.sleep(7 * HOUR)

    async def handle(_):
        try:
            await asyncio.gather(*(report(*one) for one in work.items()), last())
        except Failed as error:
            assert tasks.is_cancelled(error)
            tasks.begin_compensation()
            request("undo-1")
            await asyncio.sleep(8 * HOUR)
            request("undo-2")

    return handle


def requests_of(program, work, cancelled_wait=None, crashes=()):
    """The requests of all attempts. Each of `crashes` is the number of requests after which an attempt raises."""
    node = Node()
    node.on_ask("stock", "ok")
    for hours in work:
        node.on_promise(f"at-{hours}", "", after=hours * HOUR)

    def attempt(crash_after, is_first):
        replies = []

        def request(text):
            replies.append(ask("stock", text))
            if len(replies) == crash_after:
                raise Crash

        if cancelled_wait:
            # A node's journal repeats the cancellation; the fake node has none.
            node.cancel_at_wait(cancelled_wait)
        handle = program(work, node, request)
        return node.deliver(handle, message()) if is_first else node.redeliver(handle)

    for number, step in enumerate(crashes):
        with pytest.raises(Crash):
            attempt(step, is_first=number == 0)
    attempt(None, is_first=not crashes)
    return [request.text for request in node.asked]


def by_time(work):
    return [f"ended-{hours}" for hours in sorted(work)]


PROGRAMS = pytest.mark.parametrize(
    ("program", "kinds"), [(blocking, TASKS), (concurrent, WITH_TIMERS)], ids=["blocking", "concurrent"]
)


@PROGRAMS
def test_work_ends_in_the_order_of_its_times(program, kinds):
    for seed in range(200):
        work = work_of(seed, kinds)
        assert requests_of(program, work) == by_time(work), seed


@PROGRAMS
def test_crash_at_any_step_repeats_no_request_also_in_a_compensation(program, kinds):
    for seed in range(30):
        work = work_of(seed, kinds)
        for wait in [None, *range(1, len(work) + 1)]:
            expected = [*by_time(work)[: wait - 1], "undo-1", "undo-2"] if wait else by_time(work)
            steps = range(1, len(expected) + 1)
            for crashes in [[], *([step] for step in steps), steps]:
                assert requests_of(program, work, wait, crashes) == expected, (seed, wait, crashes)
