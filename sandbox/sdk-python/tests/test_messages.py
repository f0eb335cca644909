"""Messages, replies and ids."""

from datetime import timedelta

import pytest

from caxton import Outgoing, Performative, sub_conversation
from caxton.fake import message


def test_sub_conversation_gives_the_same_id_in_every_language() -> None:
    assert sub_conversation("cnv_1", "a") == "cnv_5fe49hjn2fyy6v29m7xrjbtkq9"
    assert sub_conversation("cnv_1", "Grüße") == "cnv_470d2c0xtn0sq313xvazfhvngx"
    assert sub_conversation("cnv_1", "b") != sub_conversation("cnv_", "1b")
    assert message().sub_conversation("a") == sub_conversation(message().conversation_id, "a")


def test_reply_goes_to_the_sender_with_protocol_and_label() -> None:
    received = message("?", protocol="contract-net", sender="acme/buyer", reply_with="mark")
    answer = received.reply("propose", "12 €", reply_within=1.5)
    assert (answer.receiver, answer.protocol, answer.in_reply_to) == ("acme/buyer", "contract-net", "mark")
    assert (answer.performative, answer.text, answer.reply_by) == (Performative.PROPOSE, "12 €", 1500)
    assert message(id="msg_9").reply("inform").in_reply_to == "msg_9"


def test_error_is_never_answered_with_not_understood() -> None:
    assert [answer.text for answer in message("?").not_understood("why")] == ["why"]
    for silent in (message(performative="failure"), message(performative="not-understood"), message(sender="node")):
        assert silent.not_understood("why") == []


def test_timeout_is_in_seconds_and_at_most_a_year() -> None:
    def reply_by(within: float | timedelta) -> int | None:
        return Outgoing("request", "billing", reply_within=within).reply_by

    assert reply_by(0.0001) == 1
    assert reply_by(timedelta(minutes=1)) == 60_000
    assert reply_by(timedelta(days=1000)) == 365 * 24 * 60 * 60 * 1000
    with pytest.raises(ValueError, match="negative"):
        reply_by(-1)


def test_wrong_words_and_types_are_reported() -> None:
    with pytest.raises(ValueError, match="infrom"):
        message().reply("infrom")
    with pytest.raises(TypeError, match=r"json\.dumps"):
        message().reply("inform", {"price": 3})  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="content_type: expected str, not int"):
        message().reply("inform", content_type=5)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="receiver: expected str, not NoneType"):
        Outgoing("inform", None)  # type: ignore[arg-type]


def test_reply_can_leave_the_protocol() -> None:
    received = message("?", "cfp", protocol="contract-net")
    assert received.reply("inform", "news", protocol="none").protocol == "none"


def test_each_message_has_its_own_id() -> None:
    assert message().id != message().id
