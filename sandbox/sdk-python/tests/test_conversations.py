"""The protocols that the fake node enforces."""

import pytest

from caxton import Failed, Message, Outgoing
from caxton.fake import Node, Refused, message


def answering(*answers: tuple[str, str]):
    """An agent that sends these performatives to these receivers."""
    return lambda _: [Outgoing(act, receiver) for act, receiver in answers]


def test_legal_conversation_passes_and_may_start_again() -> None:
    node = Node(protocols=["contract-net"])
    for act, answer in (("cfp", "propose"), ("accept-proposal", "inform"), ("cfp", "refuse"), ("cfp", "propose")):
        [sent] = node.deliver(answering((answer, "acme/tester")), message(performative=act, protocol="contract-net"))
        assert sent.performative == answer
    assert node.refused == []


def test_illegal_answer_is_refused_and_logged() -> None:
    node = Node(protocols=["contract-net"])
    sent = node.deliver(answering(("agree", "tester"), ("propose", "tester")), message(performative="cfp"))
    assert [answer.performative for answer in sent] == ["propose"]
    [(refused, reason)] = node.refused
    assert refused.performative == "agree" and "`agree` is illegal in state `called`" in reason
    assert node.log == [f"node: agree to acme/tester was refused: illegal-act: {reason}"]


def test_illegal_message_never_reaches_the_agent() -> None:
    def unreachable(_: Message) -> None:
        raise AssertionError("called")

    with pytest.raises(Refused, match="`accept-proposal` is illegal in state `start`"):
        Node(protocols=["contract-net"]).deliver(unreachable, message(performative="accept-proposal"))


def test_protocol_is_inherited_only_in_the_same_conversation_and_to_the_same_peer() -> None:
    def informs(received: Message) -> list[Outgoing]:
        elsewhere = received.sub_conversation("news")
        return [
            Outgoing("inform", "sink"),
            Outgoing("inform", "tester", conversation_id=elsewhere),
            Outgoing("propose", "tester"),
        ]

    node = Node(protocols=["contract-net"])
    assert len(node.deliver(informs, message(performative="cfp", protocol="contract-net"))) == 3
    # A named protocol is enforced, and `none` names none.
    cfp = message(performative="cfp", protocol="contract-net", conversation_id="cnv_00000000000000000000000002")
    named = [Outgoing("inform", "sink", protocol="contract-net"), Outgoing("inform", "sink", protocol="none")]
    assert [sent.protocol for sent in node.deliver(lambda _: named, cfp)] == ["none"]


def test_message_outside_the_exchange_may_have_any_performative_unless_its_conversation_is_open() -> None:
    def refuses(received: Message) -> list[Outgoing]:
        return [
            Outgoing("refuse", "tester", conversation_id=received.sub_conversation("news")),
            Outgoing("refuse", "sink", protocol="none"),
            Outgoing("agree", "tester", protocol="none"),
            Outgoing("refuse", "sink"),
        ]

    node = Node(protocols=["contract-net"])
    assert len(node.deliver(refuses, message(performative="cfp"))) == 2
    assert [(sent.performative, sent.receiver) for sent, _ in node.refused] == [("agree", "tester"), ("refuse", "sink")]


def test_sender_may_ask_again_after_a_failed_reaction() -> None:
    def fails(_: Message) -> None:
        raise OSError

    node = Node(protocols=["request"])
    with pytest.raises(OSError):
        node.deliver(fails, message())
    assert len(node.deliver(answering(("inform", "tester")), message())) == 1, "the repeated message is legal"


@pytest.mark.parametrize(
    ("kind", "delivery", "act", "answer"),
    [
        (OSError, "at-most-once", "cfp", "propose"),
        (Failed, "at-least-once", "cfp", "propose"),
        (OSError, "at-least-once", "accept-proposal", "inform"),
    ],
)
def test_failure_ends_the_conversation_unless_the_message_is_retried(
    kind: type[Exception], delivery: str, act: str, answer: str
) -> None:
    def fails(_: Message) -> None:
        raise kind

    node = Node(protocols=["contract-net"])
    node.deliver(answering(("propose", "tester")), message(performative="cfp"))
    with pytest.raises(kind):
        node.deliver(fails, message(performative="accept-proposal", delivery=delivery))
    assert len(node.deliver(answering((answer, "tester")), message(performative=act))) == 1


def test_node_without_declared_protocols_enforces_none() -> None:
    assert len(Node().deliver(answering(("accept-proposal", "tester")), message())) == 1
