"""Timers and schedules on the fake node."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone

import pytest

from caxton import Failed, Invalid, Message, Outgoing, Quota, Timer, after, at, cancel_timer, sub_conversation, timers
from caxton.fake import Node, message, publication, schedule

START = datetime(2030, 1, 1, tzinfo=UTC)


def second(number: float) -> datetime:
    return START + timedelta(seconds=number)


def reports(received: Message) -> Outgoing:
    return Outgoing("inform", "audit", str(received.timer))


def test_timers_arrive_when_they_are_due_by_time_and_then_by_name() -> None:
    def sets(_: Message) -> None:
        after(0.001, "late")
        after(timedelta(seconds=2), "late")
        at(second(1).astimezone(timezone(timedelta(hours=2))), "second")
        at(second(1).timestamp(), "also-second")
        at(datetime(1969, 1, 1, tzinfo=UTC), "past")
        after(1, "cancelled")
        assert [cancel_timer("cancelled"), cancel_timer("cancelled")] == [True, False]
        assert [cancel_timer(""), cancel_timer("a" * 200)] == [False, False]

    node = Node(now=START)
    node.deliver(sets, message())
    assert [sent.text for sent in node.advance(1.999, reports)] == ["past", "also-second", "second"]
    assert (node.timers, node.now) == ([Timer("late", second(2))], second(1.999))
    assert ([sent.text for sent in node.advance(0.001, reports)], node.timers) == (["late"], [])


def test_timer_is_a_durable_inform_in_its_conversation_and_is_not_listed_in_its_own_reaction() -> None:
    conversation = sub_conversation("a", "b")
    node, seen = Node(), []
    node.deliver(lambda _: after(5, "a:b", "{}", content_type="a/b"), message(conversation_id=conversation))
    node.advance(5, lambda received: seen.append((received, timers())))
    [(got, listed)] = seen
    assert (got.performative, got.sender, got.delivery) == ("inform", "node", "at-least-once")
    assert (got.conversation_id, got.timer, got.content_type, got.text) == (conversation, "a:b", "a/b", "{}")
    assert listed == []


def test_timer_that_sets_itself_repeats_from_its_due_time() -> None:
    def ticks(received: Message) -> Outgoing:
        after(10, "tick")
        return reports(received)

    node = Node(now=START)
    node.deliver(ticks, message())
    assert (len(node.advance(35, ticks)), node.timers) == (3, [Timer("tick", second(40))])
    with pytest.raises(RuntimeError, match="`tick` is set without delay"):
        node.advance(5, lambda _: after(0, "tick"))


def test_failed_reaction_changes_no_timers_and_its_own_timer_stays_only_after_a_fault() -> None:
    def fails_with(error: Exception) -> Callable[[Message], None]:
        def program(_: Message) -> None:
            cancel_timer("second")
            after(1, "new")
            raise error

        return program

    node = Node(now=START)
    node.deliver(lambda _: after(5, "first"), message())
    node.deliver(lambda _: after(5, "second"), message())
    with pytest.raises(KeyError):
        node.advance(9, fails_with(KeyError()))
    assert ([timer.name for timer in node.timers], node.now) == (["first", "second"], second(5))
    with pytest.raises(Failed):
        node.redeliver(fails_with(Failed()))
    assert node.timers == [Timer("second", second(5))]


def test_timers_are_listed_beyond_one_page_up_to_their_limit() -> None:
    def sets(received: Message) -> None:
        for number in range(5000):
            after(1, f"{received.text}/{number}")

    def counts(received: Message) -> Outgoing:
        after(2, "a/0")
        with pytest.raises(Quota, match="`timers`"):
            after(1, "more")
        return received.reply("inform", str(len({timer.name for timer in timers("b/")})))

    node = Node()
    node.deliver(sets, message("a"))
    node.deliver(sets, message("b"))
    assert node.deliver(counts, message())[0].text == "5000"


@pytest.mark.parametrize(
    ("program", "error"),
    [
        (lambda _: after(1, ""), Invalid),
        (lambda _: after(1, "é" * 51), Invalid),
        (lambda _: after(1, "a\n"), Invalid),
        (lambda _: after(1, "a", content_type="text"), Invalid),
        (lambda _: at(datetime(9999, 12, 30, 22, 0, 0, 1000, UTC), "a"), Invalid),
        (lambda _: after(1, "a", bytes((8 << 20) + 1)), Quota),
        (lambda _: after(-1, "a"), ValueError),
        (lambda _: at(datetime(2030, 1, 1), "a"), ValueError),
        (lambda _: at("2030-01-01", "a"), TypeError),
    ],
)
def test_wrong_timers_are_refused(program: Callable[[Message], None], error: type[Exception]) -> None:
    with pytest.raises(error):
        Node().deliver(program, message())


def test_last_time_and_longest_name_are_accepted() -> None:
    last = Timer("é" * 50, datetime(9999, 12, 30, 22, tzinfo=UTC))
    node = Node()
    node.deliver(lambda _: at(last.due, last.name), message())
    assert node.timers == [last]


def test_only_the_node_names_a_timer_or_a_schedule() -> None:
    nightly = schedule("nightly", second(90))
    assert (nightly.schedule, nightly.timer, nightly.text) == ("nightly", None, "2030-01-01T00:01:30Z")
    assert message(reply_with="caxton:timer:a").timer is None
    assert message(reply_with="caxton:schedule:a").schedule is None


def test_timers_count_towards_the_writes_of_a_reaction() -> None:
    def sets(received: Message) -> None:
        for _ in range(int(received.text)):
            after(1, "a", bytes(960_000))

    Node().deliver(sets, message("17"))
    with pytest.raises(Quota, match="`kv_write_bytes`"):
        Node().deliver(sets, message("18"))


def test_part_cannot_answer_a_timer() -> None:
    node = Node()
    node.deliver(lambda _: after(1, "a"), message())
    with pytest.raises(Invalid, match="cannot go to `node`"):
        node.advance(1, lambda timer: timer.part("1"))


def test_error_for_a_timer_a_schedule_or_a_durable_publication_makes_a_dead_letter_that_can_be_replayed() -> None:
    def fails(_: Message) -> None:
        raise Failed

    node = Node(journal=False)
    node.deliver(lambda _: after(1, "a"), message())
    with pytest.raises(Failed):
        node.advance(1, fails)
    assert (node.timers, node.redeliver(reports)[0].text) == ([], "a")
    for received in (schedule("nightly"), publication("news")):
        with pytest.raises(Failed):
            node.deliver(fails, received)
        assert len(node.redeliver(reports)) == 1
    with pytest.raises(Failed):
        node.deliver(fails, publication("news", delivery="at-most-once"))
    with pytest.raises(RuntimeError, match="no message to repeat"):
        node.redeliver(reports)
