"""The format of keys, and migrations on the fake node."""

from typing import Any

import pytest

import caxton
from caxton import Message, Outgoing, kv
from caxton.fake import Node, message
from caxton.program import Migrate, Program

MIGRATE = "application/vnd.caxton.migrate+json"


def version(migrate: Migrate | None, state_format: int = 3) -> Program:
    @caxton.agent(state_format=state_format, migrate=migrate)
    def handle(received: Message) -> Outgoing:
        return received.reply("refuse", "handled")

    return handle


def health_of(program: Program) -> str:
    return Node().deliver(program, message("", "query", content_type=caxton.HEALTH_CONTENT_TYPE))[0].text


def test_health_answer_declares_a_format_above_1() -> None:
    assert health_of(version(None)) == '{"status":"ok","state_format":3}'
    assert health_of(version(None, 1)) == '{"status":"ok"}'


@pytest.mark.parametrize("state_format", [0, 1.5, 2**32, "2", True])
def test_wrong_format_is_refused_when_it_is_declared(state_format: Any) -> None:
    with pytest.raises(ValueError, match="state_format: expected a whole number"):
        version(None, state_format)


def test_migration_without_a_format_is_refused() -> None:
    with pytest.raises(ValueError, match="`migrate` would never run"):
        caxton.agent(lambda _: None, migrate=lambda *_: None)


def test_class_declares_its_migration_as_members_or_arguments() -> None:
    @caxton.agent
    class Members:
        state_format = 2

        def migrate(self, from_format: int, cursor: str | None) -> None:
            kv.set("members", str(from_format))

        def handle(self, received: Message) -> None: ...

    @caxton.agent(state_format=3, migrate=lambda from_format, _: kv.set("arguments", str(from_format)))
    class Arguments:
        def handle(self, received: Message) -> None: ...

    node = Node()
    node.migrate(Members, 1)
    node.migrate(Arguments, 2)
    assert node.kv == {"members": b"1", "arguments": b"2"}
    with pytest.raises(ValueError, match="no migration from format 2"):
        node.migrate(Members, 2)


def test_step_is_answered_with_its_cursor_and_the_content_type_of_migrations() -> None:
    program = version(lambda from_format, cursor: None if cursor == "end" else f"{from_format} {cursor}")

    def step(cursor: str, sender: str = "node") -> tuple[str, str, str]:
        [answer] = Node().deliver(program, message('{"from":2,"to":3}' + cursor, sender=sender, content_type=MIGRATE))
        return answer.performative, answer.text, answer.content_type

    assert step("") == ("agree", "2 None", MIGRATE)
    assert step("\né\nb") == ("agree", "2 é\nb", MIGRATE)
    assert step("\nend") == ("inform", "", MIGRATE)
    assert step("", "acme/mallory") == ("refuse", "handled", "text/plain")


def test_keys_are_adopted_only_after_the_last_step() -> None:
    def migrate(_: int, cursor: str | None) -> str | None:
        key = next(iter(kv.page("", cursor, 1)), None)
        if key:
            kv.set(key, str(int(kv.get(key) or 0) * 100))
        return key

    node = Node()
    node.kv = {"a": b"1", "b": b"broken"}
    with pytest.raises(ValueError, match="broken"):
        node.migrate(version(migrate), 1)
    node.kv["b"] = b"2"
    assert node.migrate(version(migrate), 1) == 3
    assert (node.kv, node.sent) == ({"a": b"100", "b": b"200"}, [])


@pytest.mark.parametrize(
    ("migrate", "text"),
    [
        (None, "no `migrate` to convert its keys from format 1 to 3"),
        (lambda *_: "", "1 to 1024 bytes, not 0"),
        (lambda *_: "é" * 513, "1 to 1024 bytes, not 1026"),
        (lambda *_: 5, "expected str, not int"),
        (lambda *_: "again", "unfinished after 10000 steps"),
        (lambda *_: caxton.publish("a"), "may change only keys"),
        (lambda *_: caxton.subscribe("a"), "may change only keys"),
        (lambda *_: caxton.after(1, "a"), "may change only keys"),
        (lambda *_: caxton.ask("stock"), "may change only keys"),
    ],
)
def test_wrong_migrations_fail_with_their_cause(migrate: Migrate | None, text: str) -> None:
    with pytest.raises(Exception, match=text):
        Node().migrate(version(migrate), 1)


def test_page_has_the_keys_after_its_cursor_1000_at_most() -> None:
    def lists(_: Message) -> None:
        assert kv.page("a/", None, 2) == ["a/1000", "a/1001"]
        assert (kv.page("a/", "a/2098", 5), kv.page("a/", "a/2099", 5)) == (["a/2099"], [])
        assert len(kv.page("", None, 2**32)) == 1000
        with pytest.raises(ValueError, match="limit: expected"):
            kv.page("", None, -1)

    node = Node()
    node.kv = {f"a/{number}": b"" for number in range(1000, 2100)} | {"b": b""}
    node.deliver(lists, message())
