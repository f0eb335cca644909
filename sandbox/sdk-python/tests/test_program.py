"""Agents on the fake node: reactions, keys, errors and the log."""

import logging
import os
import random
import re
from contextlib import suppress
from pathlib import Path

import pytest

import caxton
from caxton import Message, Outgoing, authority, kv, log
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
        kv.set("large", bytes((8 << 20) + 1))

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


def test_program_sees_only_the_variables_of_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OF_THE_DEVELOPER", "1")
    node = Node(environment={"CURRENCY": "EUR"})
    [answer] = node.deliver(lambda received: received.reply("inform", " ".join(caxton.env)), message())
    assert (answer.text, os.environ["OF_THE_DEVELOPER"]) == ("CURRENCY", "1")


def test_last_write_of_each_key_counts_towards_the_limit_of_a_reaction() -> None:
    def writes(received: Message) -> None:
        for number in range(40):
            kv.set(f"m{number % int(received.text)}", bytes(60_000))

    node = Node(journal=False)
    with pytest.raises(caxton.Quota, match="limit `kv_write_bytes` exceeded: 1080044, allowed are 1048576"):
        node.deliver(writes, message("18"))
    node.deliver(writes, message("17"))
    assert len(node.keys()) == 17


def test_too_many_calls_fail_the_reaction_even_if_the_agent_catches_the_error() -> None:
    def reads(received: Message) -> Outgoing:
        log.info("reading")
        for _ in range(1, int(received.text)):
            with suppress(caxton.Quota):
                kv.get("k")
        return received.reply("inform")

    node = Node(journal=False)
    with pytest.raises(caxton.Quota, match="limit `host_calls` exceeded: 10001, allowed are 10000"):
        node.deliver(reads, message("10500"))
    assert len(node.deliver(reads, message("10000"))) == 1


def test_values_and_messages_are_copied_on_their_way_to_and_from_the_node() -> None:
    def changes(received: Message) -> None:
        value, limits = bytearray(b"abc"), authority.Narrowing(rights=["send acme/tester"])
        answer = received.reply("inform", value)
        kv.set("k", value)
        authority.narrow(limits)
        caxton.send(answer)
        value[0], answer.receiver, received.content, limits.rights = 0, "other", b"", None

    node, request = Node(), message("asked")
    [sent] = node.deliver(changes, request)
    assert (node.kv["k"], sent.text, sent.receiver, request.text) == (b"abc", "abc", "acme/tester", "asked")
    assert node.calls[0].limits == authority.Narrowing(rights=["send acme/tester"])


def test_surrogate_is_an_exception_with_its_place() -> None:
    cut = "a\ud83d"
    for program in (
        lambda _: kv.get(cut),
        lambda _: kv.set(cut, ""),
        lambda _: kv.delete(cut),
        lambda _: kv.keys(cut),
        lambda _: caxton.find(cut),
        lambda _: Outgoing("inform", f"operator:{cut}"),
        lambda received: received.reply("inform", reply_with=cut),
        lambda received: setattr(received.reply("inform"), "in_reply_to", cut),
        lambda _: authority.narrow(authority.Narrowing(rights=[cut])),
        lambda _: authority.delegate(cut, authority.Narrowing()),
    ):
        node = Node()
        with pytest.raises(UnicodeEncodeError, match="surrogates not allowed in "):
            node.deliver(program, message())
        assert f"{Path(__file__).name}:{program.__code__.co_firstlineno} in <lambda>" in node.log[0]


def test_surrogate_is_a_replacement_character_in_the_log() -> None:
    def logs(_: Message) -> None:
        log.info("a\ud83d")
        raise OSError("b\ud83d")

    node = Node()
    with pytest.raises(OSError):
        node.deliver(logs, message())
    assert node.log[0] == "info: a\ufffd" and node.log[1].startswith("error: OSError: b\ufffd at ")
