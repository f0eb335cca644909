"""Entities on the fake node."""

import pytest

# isort: split
import caxton
from caxton.fake import Node, Refused, message


def to(id: str) -> caxton.Message:
    return message(receiver=f"acme/agent/{id}")


def counts(_: object) -> None:
    caxton.kv.set("n", (caxton.kv.get("n") or b"") + b"I")


def deletes(received: caxton.Message) -> caxton.Outgoing:
    caxton.delete_entity()
    counts(received)
    return caxton.Outgoing("inform", "audit")


def test_id_is_the_rest_of_an_address() -> None:
    assert (to("a/b:ü").entity, to("a").sender_entity, message().entity) == ("a/b:ü", None, None)
    for agent in ("chat", "acme/chat", "acme/chat/x/y"):
        assert to("a").entity_address(agent, "bob") == "acme/chat/bob"


@pytest.mark.parametrize("id", ["a", 'a b/c:@"', "**", "é" * 128])
def test_id_is_any_text(id: str) -> None:
    assert Node().deliver(lambda _: caxton.Outgoing("inform", f"acme/chat/{id}"), to(id))


@pytest.mark.parametrize("id", ["", "*", " a", "a\u00a0", "a\nb", "a\u202eb", "é" * 129])
def test_malformed_id_is_refused(id: str) -> None:
    with pytest.raises(caxton.Invalid):
        Node().deliver(lambda _: caxton.Outgoing("inform", f"acme/chat/{id}"), message())
    with pytest.raises(caxton.Invalid):
        Node().deliver(counts, to(id))


def test_entity_has_its_own_keys_and_timers_until_it_deletes_itself() -> None:
    def fails(_: caxton.Message) -> None:
        caxton.delete_entity()
        raise caxton.Failed("no")

    node = Node()
    for id in "abc":
        node.deliver(lambda _: caxton.after(1, "tick"), to(id))
    with pytest.raises(caxton.Failed):
        node.deliver(fails, to("a"))
    with pytest.raises(caxton.Invalid, match="only an entity"):
        node.deliver(deletes, message())
    assert len(node.deliver(deletes, to("b"))) == 1
    assert (len(node.timers), len(node.entity("a").timers)) == (0, 1)
    node.advance(1, counts)
    assert {id: entity.kv["n"] for id, entity in node.entities.items()} == {"a": b"I", "c": b"I"}
    assert node.kv == {}


def test_entity_has_its_own_conversations() -> None:
    node = Node(protocols=["request"])
    node.deliver(counts, to("a"))
    node.deliver(deletes, to("b"))
    node.deliver(counts, to("b"))
    with pytest.raises(Refused):
        node.deliver(counts, to("a"))


def test_entity_calls_others() -> None:
    def calls(received: caxton.Message) -> None:
        assert caxton.ask("acme/agent/urn:7").sender_entity == "urn:7"
        with pytest.raises(caxton.CallError, match="cycle"):
            caxton.ask(received.receiver)

    node = Node()
    node.on_ask("agent", "yes")
    node.deliver(calls, to("a"))


def test_entity_has_its_own_subscriptions_until_it_deletes_itself() -> None:
    def fails(_: caxton.Message) -> None:
        caxton.unsubscribe("news")
        raise caxton.Failed("no")

    node = Node(topics=["news", "sport"])
    for id in "abc":
        node.deliver(lambda _: caxton.subscribe("news"), to(id))
    with pytest.raises(caxton.Failed):
        node.deliver(fails, to("a"))
    node.deliver(lambda _: caxton.unsubscribe("news"), to("b"))
    node.deliver(deletes, to("c"))
    assert [node.entity(id).subscriptions for id in "abc"] == [["news"], [], []]
    assert node.subscriptions == ["news", "sport"]


def test_entity_whose_first_reaction_fails_is_not_kept() -> None:
    node = Node()
    with pytest.raises(caxton.Invalid):
        node.deliver(lambda _: caxton.subscribe("!"), to("a"))
    assert node.entities == {}


def test_migration_covers_entities_and_cannot_delete_them() -> None:
    class Second:
        state_format = 2

        def handle(self, _: caxton.Message) -> None: ...

        def migrate(self, from_format: int, cursor: str | None) -> None:
            with pytest.raises(caxton.Denied):
                caxton.delete_entity()
            counts(None)

    node = Node()
    node.entity("a").kv["n"] = b"I"
    assert node.migrate(Second, 1) == 2
    assert node.entity("a").kv == {"n": b"II"}
