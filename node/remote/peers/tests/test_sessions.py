"""Opening, continuing and ending sessions, and the lines of their streams."""

import asyncio
import sys
from pathlib import Path

import pytest

import device
from device import CONTROL, MESSAGES, Code, Line, Session
from node import Node, assert_answers, assert_closes, closure, listen, new_name, refusal


async def test_a_connection_without_hello_is_closed(node: Node, bystander: Session) -> None:
    async with device.dial(node.gateway, bystander.identity.profile()) as link:
        await assert_closes(link, Code.PROTOCOL)


async def test_a_session_continues_on_a_new_connection(node: Node) -> None:
    async with node.session() as first, node.session(first.identity, resume=first.id) as second:
        assert (second.id, second.welcome["resumed"]) == (first.id, True)
        assert second.token != first.token
        await assert_closes(first.link, Code.REPLACED)
        await assert_answers(second)


async def test_a_session_continues_after_moving(node: Node) -> None:
    async with node.session() as first:
        first.link.close(Code.MOVING)
        await first.link.closed
    async with node.session(first.identity, resume=first.id) as second:
        assert (second.id, second.welcome["resumed"]) == (first.id, True)


async def test_goodbye_ends_the_session(node: Node) -> None:
    async with node.session() as first:
        assert await node.state(first) == "active"
    await node.await_state(first, None)
    async with node.session(first.identity, resume=first.id) as second:
        assert not second.welcome["resumed"] and second.id != first.id


async def test_the_session_of_another_device_is_not_resumed(node: Node, bystander: Session) -> None:
    async with node.session(resume=bystander.id) as session:
        assert not session.welcome["resumed"] and session.id != bystander.id
        assert session.welcome["agent"] == session.identity.agent


async def test_a_terminated_session_is_not_resumed(node: Node) -> None:
    async with node.session() as first:
        await node.caxton("session", "terminate", first.id)
        await assert_closes(first.link, Code.TERMINATED)
    async with node.session(first.identity, resume=first.id) as second:
        assert not second.welcome["resumed"] and second.id != first.id


async def test_the_trust_bundle_is_sent_only_if_the_device_has_another(node: Node, bystander: Session) -> None:
    assert "BEGIN CERTIFICATE" in bystander.welcome["trust"]
    async with device.dial(node.gateway, (await node.enroll()).profile()) as link:
        hello = {"type": "hello", "posture": {}, "trust": bystander.welcome["trust_id"], "unknown field": 1}
        welcome = await device.exchange(link, hello)
    assert welcome["type"] == "welcome" and "trust" not in welcome


@pytest.mark.parametrize("os", ["x" * 129, "linux\0", 7], ids=["long", "control character", "number"])
async def test_an_invalid_posture_is_refused(node: Node, bystander: Session, os: object) -> None:
    assert (await closure(node.session(bystander.identity, posture={"os": os}))).code == Code.PROTOCOL


@pytest.mark.parametrize(
    "line",
    [
        pytest.param(b"{\n", id="syntax"),
        pytest.param(b"\xff\n", id="not UTF-8"),
        pytest.param(b"[" * 30_000 + b"\n", id="nested"),
        pytest.param({"type": "unknown"}, id="type"),
        pytest.param({"type": "hello", "posture": {}}, id="second hello"),
        pytest.param(b" " * 33 * 1024, id="size"),
    ],
)
async def test_an_invalid_control_line_ends_the_session(node: Node, line: Line | bytes) -> None:
    async with node.session() as session:
        session.link.write(CONTROL, line)
        await assert_closes(session.link, Code.PROTOCOL)
    await node.await_state(session, None)


@pytest.mark.parametrize("line", [b"{\n", b"\xff\n", b"[]\n", b'{"type": "unknown"}\n', b'{"type": "done"}\n'])
async def test_an_invalid_message_line_gets_an_error(bystander: Session, line: bytes) -> None:
    bystander.link.write(MESSAGES, line)
    assert await refusal(bystander.receive()) == "invalid"


async def test_an_oversized_message_line_ends_the_session(node: Node) -> None:
    async with node.session() as session:
        session.link.write(MESSAGES, b" " * (session.welcome["line_bytes_max"] + 1))
        await assert_closes(session.link, Code.PROTOCOL)


async def test_refused_requests_have_a_kind(node: Node, bystander: Session) -> None:
    async with node.session() as silent:
        await listen(silent)
        assert await refusal(bystander.ask({"to": silent.identity.agent}, timeout_ms=100)) == "no-reply"
    await node.await_state(silent, None)
    assert await refusal(bystander.ask({"to": silent.identity.agent, "delivery": "at-most-once"})) == "offline"
    assert await refusal(bystander.send({"to": "nobody"})) == "unknown-receiver"
    for message in {}, {"to": "echo", "performative": "shout"}, {"to": "echo", "content_base64": "?"}, {"to": 7}:
        assert await refusal(bystander.send(message)) == "invalid"
    assert await refusal(bystander.send({"to": "echo", "delivery": "at-least-once"}, key="k" * 129)) == "invalid"
    assert await refusal(bystander.ask({"to": "echo"}, timeout_ms=600_001)) == "invalid"


async def test_a_device_cannot_name_the_sender(bystander: Session) -> None:
    assert await refusal(bystander.send({"to": "echo", "sender": "operator:admin"})) == "invalid"


async def test_a_durable_message_waits_for_the_device_and_is_delivered_until_done(
    node: Node, bystander: Session
) -> None:
    identity = await node.enroll()
    message = {"to": identity.agent, "content": "work", "delivery": "at-least-once"}
    sent, repeated = [await bystander.send(message, key="once") for _ in range(2)]
    assert (sent["duplicate"], repeated["duplicate"], repeated["id"]) == (False, True, sent["id"])
    async with node.session(identity) as first:
        first.listen()
        assert (await first.receive())["id"] == sent["id"]
        async with node.session(identity, resume=first.id) as second:
            second.listen()
            second.fail(await second.receive(), "not now", retry=True)
            again = await second.receive()
            assert again["id"] == sent["id"]
            second.done(again, {"content": "finished"})
            bystander.listen()
            reply = await bystander.receive()
    assert (reply["content"], reply["in_reply_to"], reply["trace"]) == ("finished", sent["id"], sent["trace"])


async def test_the_program_echoes_an_operator(node: Node, tmp_path: Path) -> None:
    name, file = new_name(), tmp_path / "token"
    file.write_text(node.token + "\n")
    command = [sys.executable, device.__file__, node.gateway, str(file), name]
    program = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        assert program.stdout and b"is connected" in await program.stdout.readline()
        answer = await node.caxton(
            "message", "send", "--to", name, "--content", "marco", "--wait", "--delivery=at-least-once"
        )
        assert answer["answer"]["content"] == "marco"
    finally:
        program.kill()
        await program.communicate()
