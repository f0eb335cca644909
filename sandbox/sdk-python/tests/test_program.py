"""Agents on the fake node: reactions, keys, errors and the log."""

import logging
import os
import random
import re
from pathlib import Path

import pytest

import caxton
from caxton import Message, Outgoing, kv, log
from caxton.fake import Node, message
from caxton.program import UnseededGenerators


def test_function_and_class_handle_messages() -> None:
    @caxton.agent
    def greet(received: Message) -> Outgoing:
        return received.reply("inform", f"hello {received.text}")

    @caxton.agent
    class Greeter:
        def handle(self, received: Message) -> list[Outgoing]:
            return [greet(received)]

    for program in (greet, Greeter, Greeter()):
        assert [answer.text for answer in Node().deliver(program, message("you"))] == ["hello you"]


def test_health_probe_is_answered_before_the_agent_is_called() -> None:
    def broken(_: Message) -> None:
        raise AssertionError("called")

    probe = message(performative="query", content_type=caxton.HEALTH_CONTENT_TYPE)
    [answer] = Node().deliver(broken, probe)
    assert (answer.performative, answer.text) == ("inform", '{"status":"ok"}')
    answered = message(performative="inform", content_type=caxton.HEALTH_CONTENT_TYPE)
    assert Node().deliver(broken, answered) == []


def test_failed_reaction_leaves_no_keys_and_no_messages() -> None:
    def fails(received: Message) -> None:
        kv.set("new", "1")
        kv.delete("old")
        caxton.send(received.reply("inform"))
        kv.set("large", bytes((64 << 10) + 1))

    node = Node()
    node.kv["old"] = b"0"
    with pytest.raises(caxton.Quota, match="large"):
        node.deliver(fails, message())
    assert (node.keys(), node.sent, node.log) == (["old"], [], [])


def test_exception_is_logged_with_file_line_and_caller() -> None:
    def price() -> int:
        return {}["price"]

    def sells(_: Message) -> None:
        price()

    node = Node()
    with pytest.raises(KeyError):
        node.deliver(sells, message())
    [line] = node.log
    first = price.__code__.co_firstlineno
    place = f"{Path(__file__).name}:{first + 1} in price, called from "
    assert line.startswith("error: KeyError: 'price' at ") and place in line, line
    assert line.endswith(f"{Path(__file__).name}:{first + 4} in sells"), line


def test_keys_are_listed_by_prefix_beyond_one_page() -> None:
    def counts(received: Message) -> Outgoing:
        kv.set("é", "other")
        return received.reply("inform", str(len(kv.keys("order/"))))

    node = Node()
    node.kv = {f"order/{number}": b"" for number in range(2500)}
    assert node.deliver(counts, message())[0].text == "2500"


def test_log_is_a_handler_of_the_standard_module(capsys: pytest.CaptureFixture[str]) -> None:
    logger = logging.getLogger("shop")
    logger.addHandler(log)
    logger.setLevel("INFO")

    def sells(_: Message) -> None:
        log.info("open")
        logger.debug("hidden")
        logger.warning("%d left", 3)
        try:
            int("x")
        except ValueError:
            logger.exception("no number")

    node = Node()
    try:
        logger.info("imported")
        node.deliver(sells, message())
    finally:
        logger.removeHandler(log)
    assert capsys.readouterr().err == "imported\n"
    assert node.log[:2] == ["info: open", "warn: 3 left"]
    assert node.log[2].startswith("error: no number: ValueError: invalid literal") and len(node.log) == 3


def test_environment_and_services_are_those_of_the_node() -> None:
    def looks(received: Message) -> Outgoing:
        return received.reply("inform", f"{caxton.env['CURRENCY']} {caxton.find('bank')}")

    node = Node(environment={"CURRENCY": "EUR"}, services={"bank": ["acme/b", "acme/a"]})
    assert node.deliver(looks, message())[0].text == "EUR ['acme/a', 'acme/b']"
    assert "CURRENCY" not in os.environ


def test_misuse_is_reported_with_its_cause() -> None:
    with pytest.raises(RuntimeError, match="no message is being handled"):
        kv.get("k")
    with pytest.raises(TypeError, match=r"message\.reply"):
        Node().deliver(lambda received: "hello", message())  # type: ignore[arg-type, return-value]

    async def later(_: Message) -> None: ...

    with pytest.raises(TypeError, match="async"):
        caxton.agent(later)  # type: ignore[type-var]
    for wrong, text in (
        (Outgoing("inform", "Billing"), "receiver"),
        (Outgoing("inform", "billing", conversation_id="thread"), "sub_conversation"),
        (Outgoing("inform", "billing", protocol="chat"), "unknown protocol"),
        (Outgoing("inform", "billing", content_type="text"), "content-type"),
        (Outgoing("inform", "billing", reply_with=""), "reply-with"),
    ):
        with pytest.raises(caxton.Invalid, match=text):
            Node().deliver(lambda _, wrong=wrong: wrong, message())
    with pytest.raises(caxton.Quota, match="100 messages"):
        Node().deliver(lambda received: [received.reply("inform")] * 101, message())


def test_exception_of_a_library_is_logged_with_the_line_of_the_project() -> None:
    def matches(_: Message) -> None:
        re.compile("(a")

    node = Node()
    with pytest.raises(re.error):
        node.deliver(matches, message())
    place = f"{Path(__file__).name}:{matches.__code__.co_firstlineno + 1} in matches"
    assert "called indirectly from" in node.log[0] and node.log[0].endswith(place), node.log


def test_exception_is_logged_with_its_causes() -> None:
    def orders(received: Message) -> None:
        try:
            int("x")
        except ValueError as error:
            if received.text == "cycle":
                error.__cause__ = error
            raise RuntimeError("no order") from error

    node = Node()
    for text in ("once", "cycle"):
        with pytest.raises(RuntimeError):
            node.deliver(orders, message(text))
    assert re.search(r"no order at .*; caused by ValueError: invalid literal .* in orders$", node.log[0]), node.log
    assert [line.count("; caused by ") for line in node.log] == [1, 3]


def test_only_unseeded_generators_are_reseeded_and_only_once() -> None:
    method = random.Random.seed
    older = random.Random()
    generators = UnseededGenerators()
    unseeded, seeded, seeded_later, restored = random.Random(), random.Random(0), random.Random(), random.Random()
    seeded_later.seed("text")
    restored.setstate(seeded.getstate())

    def changes() -> list[bool]:
        states = {one: one.getstate() for one in (older, unseeded, seeded, seeded_later, restored)}
        generators.reseed()
        return [one.getstate() != state for one, state in states.items()]

    assert changes() == [True, True, False, False, False]
    assert not any(changes())
    assert random.Random.seed is method
