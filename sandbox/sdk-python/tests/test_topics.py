"""Topics and replies in parts on the fake node."""

from collections.abc import Callable, Iterator

import pytest

from caxton import Invalid, Message, Outgoing, Quota, publish, subscribe, unsubscribe
from caxton.fake import Node, message, publication


def each(call: Callable[[str], object], *topics: str) -> Callable[[Message], None]:
    """A program that makes one call for each topic."""

    def program(_: Message) -> None:
        for topic in topics:
            call(topic)

    return program


def test_publication_is_an_inform_to_its_topic_outside_of_protocols() -> None:
    def publishes(received: Message) -> list[Outgoing]:
        publish("orders.eu", "pen", delivery="at-least-once")
        return [Outgoing("agree", "topic:orders"), received.reply("inform")]

    node = Node(protocols=["request"])
    node.deliver(publishes, message())
    first = Outgoing("inform", "topic:orders.eu", "pen", delivery="at-least-once")
    assert node.published == [first, Outgoing("agree", "topic:orders")]


def test_copy_names_its_topic_and_its_publisher() -> None:
    copy = publication("orders", "pen", sender="acme/shop")
    assert (copy.topic, copy.sender, copy.text, message().topic) == ("orders", "acme/shop", "pen", None)


def test_subscriptions_change_only_with_a_successful_reaction() -> None:
    def fails(_: Message) -> None:
        subscribe("c")
        publish("c")
        unsubscribe("a")
        unsubscribe("orders")

    node = Node(topics=["orders"])
    node.deliver(each(subscribe, "b", "a", "a", "orders"), message())
    node.deliver(each(unsubscribe, "b", "unknown"), message())
    with pytest.raises(Invalid, match="`orders` belongs to the deployment"):
        node.deliver(fails, message())
    assert (node.subscriptions, node.published) == (["a", "orders"], [])


@pytest.mark.parametrize("topic", ["", "Orders", ".a", "a/b", "a\n", "a" * 65])
def test_wrong_topic_names_are_refused(topic: str) -> None:
    for call in (publish, subscribe, unsubscribe):
        with pytest.raises(Invalid, match="topic"):
            Node().deliver(each(call, topic), message())


def test_agent_subscribes_to_at_most_64_topics() -> None:
    node = Node()
    node.deliver(each(subscribe, *(f"t{number % 64}" for number in range(65))), message())
    with pytest.raises(Quota):
        node.deliver(each(subscribe, "more"), message())


def test_parts_precede_the_reply_outside_of_protocols() -> None:
    def streams(received: Message) -> Iterator[Outgoing]:
        yield received.part("a")
        yield received.part("b")
        yield received.reply("inform", "c")

    node = Node(protocols=["request"])
    sent = node.deliver(streams, message(reply_with="r1"))
    assert [(part.performative, part.text, part.in_reply_to, part.reply_with) for part in sent] == [
        ("agree", "a", "r1", "caxton:part"),
        ("agree", "b", "r1", "caxton:part"),
        ("inform", "c", "r1", None),
    ]
    assert len(node.deliver(lambda part: part.reply("inform"), message("a", "agree", reply_with="caxton:part"))) == 1
