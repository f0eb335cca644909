"""Calls on the fake node: replies, errors, and repeated reactions."""

from collections.abc import Callable
from contextlib import suppress

import pytest

import caxton
from caxton import CallError, Message, Outgoing, ask, kv
from caxton.fake import Call, Diverged, Node, Responder, message


def durable(text: str = "") -> Message:
    return message(text, id=f"msg_{text}", delivery="at-least-once")


def asked_of(node: Node) -> list[str]:
    return [f"{request.receiver} {request.text}" for request in node.asked]


def result_of(node: Node, call: Callable[[], Message]) -> str:
    """The result of a call, as text."""

    def program(received: Message) -> Outgoing:
        try:
            reply = call()
        except CallError as error:
            return received.reply("inform", error.kind)
        return received.reply("inform", f"{reply.performative} {reply.text}")

    return node.deliver(program, message())[0].text


def raises(error: Exception) -> Responder:
    def responder(_: Message) -> None:
        raise error

    return responder


@pytest.mark.parametrize(
    ("responder", "expected"),
    [
        ("12", "inform 12"),
        (b"", "inform "),
        (lambda request: f"{request.sender} {request.text}", "inform acme/agent pen"),
        (lambda request: [request.part("1"), request.reply("agree"), request.reply("refuse", "no")], "refuse no"),
        (lambda request: [Outgoing("inform", "audit"), request.reply("agree")], "no-reply"),
        (CallError("busy", "full"), "busy"),
        (raises(CallError("trap")), "trap"),
        (raises(caxton.Invalid("no item")), "agent-error"),
    ],
)
def test_reply_is_the_first_answer_that_is_not_agree(responder: Responder, expected: str) -> None:
    node = Node()
    node.on_ask("acme/stock", responder)
    assert result_of(node, lambda: ask("stock", "pen")) == expected


def test_options_and_whole_messages_are_asked_with_their_fields() -> None:
    node = Node()
    node.on_ask("stock", lambda request: f"{request.performative} {request.content_type} {request.delivery}")
    query = Outgoing("query", "stock", reply_within=5)
    assert result_of(node, lambda: ask(query)) == "inform query text/plain at-least-once"
    result = result_of(node, lambda: ask("stock", content_type="a/b", delivery="at-most-once", reply_within=2))
    assert result == "inform request a/b at-most-once"
    assert [request.reply_by for request in node.asked] == [5000, 2000]
    with pytest.raises(TypeError, match="only an `Outgoing`"):
        result_of(node, lambda: ask(query, reply_within=1))


@pytest.mark.parametrize(
    ("receiver", "size", "kind"),
    [
        ("agent", 0, "cycle"),
        ("node", 0, "invalid"),
        ("operator:ann", 0, "invalid"),
        ("topic:orders", 0, "invalid"),
        ("Stock", 0, "invalid"),
        ("vault", 0, "denied"),
        ("stock", (256 << 10) + 1, "quota"),
    ],
)
def test_refused_request_is_a_call_error_and_is_not_sent(receiver: str, size: int, kind: str) -> None:
    def rule(call: Call) -> None:
        if call.receiver == "vault":
            raise caxton.Denied("send acme/vault")

    node = Node(rule=rule)
    assert (result_of(node, lambda: ask(receiver, bytes(size))), node.asked) == (kind, [])


@pytest.mark.parametrize("reply_by", [0, 1_700_000_000_000])
def test_request_whose_reply_by_has_passed_is_not_sent(reply_by: int) -> None:
    node = Node()
    assert (result_of(node, lambda: ask(Outgoing("request", "stock", reply_by=reply_by))), node.asked) == ("quota", [])


def test_requests_and_messages_share_the_limit_of_a_reaction() -> None:
    def floods(_: Message) -> None:
        caxton.send(Outgoing("inform", "audit"))
        while True:
            ask("stock")

    node = Node()
    node.on_ask("stock", "ok")
    with pytest.raises(CallError, match=r"^quota: "):
        node.deliver(floods, message())
    assert len(node.asked) == 99


def test_uncaught_call_error_fails_the_reaction_and_its_requests_stand() -> None:
    def orders(_: Message) -> None:
        kv.set("order", ask("stock", "reserve").text)
        ask("bank", "charge")

    node = Node(journal=False)
    node.on_ask("stock", "ok")
    with pytest.raises(caxton.Failed, match=r"^unknown-receiver: unknown agent `acme/bank`$"):
        node.deliver(orders, durable())
    assert (asked_of(node), node.keys(), node.log) == (["stock reserve", "bank charge"], [], [])
    with pytest.raises(RuntimeError, match="no message to repeat"):
        node.redeliver(orders)


def test_message_is_durable_unless_it_is_a_query() -> None:
    deliveries = [message(performative=act).delivery for act in ("request", "inform", "query")]
    assert deliveries == ["at-least-once", "at-least-once", "at-most-once"]


def test_error_of_a_run_or_for_a_client_makes_a_dead_letter() -> None:
    def fails(_: Message) -> None:
        raise caxton.Failed

    for node, sender in ((Node(), "acme/tester"), (Node(journal=False), "operator:admin")):
        with pytest.raises(caxton.Failed):
            node.deliver(fails, message("pen", sender=sender))
        assert node.redeliver(lambda received: received.reply("inform", received.text))[0].text == "pen"


def test_agent_on_another_fake_node_keeps_its_changes_and_cannot_ask_back() -> None:
    def reserves(request: Message) -> Outgoing:
        kv.set("reserved", request.text)
        return request.reply("inform", ask(request.sender).text if request.text == "back" else "ok")

    def orders(_: Message) -> None:
        ask("stock", "pen")
        ask("stock", "back")

    shop, stock = Node(), Node()
    shop.on_ask("stock", lambda request: stock.deliver(reserves, request))
    with pytest.raises(CallError, match=r"^agent-error: cycle: acme/agent → acme/stock → acme/agent$"):
        shop.deliver(orders, message())
    assert (shop.kv, stock.kv) == ({}, {"reserved": b"pen"})


def test_chain_has_at_most_16_waiting_agents() -> None:
    nodes: list[Node] = []

    def forward(request: Message) -> list[Outgoing]:
        nodes.append(node := Node())
        following = f"agent-{len(nodes)}"
        node.on_ask(following, forward)
        return node.deliver(lambda received: received.reply("inform", ask(following).text), request)

    with pytest.raises(CallError, match="too-deep"):
        forward(message())
    assert len(nodes) == 17


@pytest.fixture
def crashed() -> Node:
    """A node whose agent made three durable calls for a durable message, and then crashed."""

    def crashes(_: Message) -> None:
        ask("stock", "pen")
        ask("stock", "price", delivery="at-most-once")
        with suppress(CallError):
            ask("bank", "charge")
        ask("stock", "ink")
        raise KeyError("bug")

    node = Node()
    numbers = iter("123456")
    node.on_ask("stock", lambda _: next(numbers))
    with pytest.raises(KeyError):
        node.deliver(crashes, durable("order"))
    return node


def test_repeated_reaction_receives_the_stored_results_of_its_durable_requests(crashed: Node) -> None:
    def fixed(received: Message) -> Outgoing:
        replies = [ask("acme/stock", "pen"), ask("stock", "price", delivery="at-most-once")]
        with pytest.raises(CallError, match="unknown-receiver"):
            ask("bank", "charge")
        replies += [ask("stock", "ink"), ask("bank", "again")]
        return received.reply("inform", ",".join(reply.text for reply in replies))

    crashed.on_ask("bank", "paid")
    assert crashed.redeliver(fixed)[0].text == "1,4,3,paid"
    assert asked_of(crashed)[4:] == ["stock price", "bank again"]
    [answer] = crashed.deliver(lambda received: received.reply("inform", ask("stock").text), durable("order"))
    assert answer.text == "5"


def test_repeated_reaction_diverges_if_it_asks_something_else_or_less(crashed: Node) -> None:
    def asks(item: str) -> Callable[[Message], None]:
        def program(_: Message) -> None:
            kv.set("done", "")
            with suppress(Exception):
                ask("stock", item)

        return program

    with pytest.raises(Diverged, match="call 1 differs"):
        crashed.deliver(asks("book"), durable("order"))
    with pytest.raises(Diverged, match="made 1 of its 3 stored calls"):
        crashed.redeliver(asks("pen"))
    assert (crashed.keys(), len(crashed.asked)) == ([], 4)
    crashed.deliver(asks("book"), durable("another order"))
    assert len(crashed.asked) == 5


@pytest.mark.parametrize(("kind", "expected"), [("busy", "paid"), ("no-reply", "paid"), ("agent-error", "agent-error")])
def test_last_call_is_made_again_only_after_a_refusal_or_a_timeout(kind: str, expected: str) -> None:
    def pays(_: Message) -> None:
        try:
            raise KeyError(ask("bank").text)
        except CallError as error:
            raise KeyError(error.kind) from error

    node = Node()
    node.on_ask("bank", CallError(kind))
    with pytest.raises(KeyError, match=kind):
        node.deliver(pays, durable())
    node.on_ask("bank", "paid")
    with pytest.raises(KeyError, match=expected):
        node.redeliver(pays)
