"""The WebSocket of a session."""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator

import pytest
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed

from device import MESSAGES, Code, Line, Session
from node import Node, assert_closes


async def receive(socket: ClientConnection) -> Line:
    line: Line = json.loads(await asyncio.wait_for(socket.recv(), 30))
    return line


async def exchange(socket: ClientConnection, line: Line) -> Line:
    await socket.send(json.dumps(line))
    return await receive(socket)


@contextlib.asynccontextmanager
async def websocket(session: Session) -> AsyncIterator[ClientConnection]:
    async with connect(session.welcome["websocket"], proxy=None, max_size=None) as socket:
        welcome = await exchange(socket, {"type": "hello", "token": session.token})
        assert (welcome["type"], welcome["agent"]) == ("welcome", session.identity.agent)
        yield socket


async def test_a_client_asks_as_the_agent(bystander: Session) -> None:
    async with websocket(bystander) as socket:
        reply = await exchange(socket, {"type": "ask", "ref": 7, "message": {"to": "echo", "content": "hello"}})
    assert (reply["type"], reply["ref"]) == ("reply", 7)
    assert (reply["message"]["content"], reply["message"]["receiver"]) == ("hello", bystander.identity.agent)


async def test_the_client_that_listened_last_receives(node: Node, bystander: Session) -> None:
    async with node.session() as session, websocket(session) as socket:
        # `listen` has no answer, but lines are accepted in their order.
        session.listen()
        await session.request({"type": "find", "service": "echo"})
        await socket.send(json.dumps({"type": "listen"}))
        await exchange(socket, {"type": "find", "ref": 1, "service": "echo"})

        asked = asyncio.create_task(bystander.ask({"to": session.identity.agent, "content": "marco"}))
        message = (await receive(socket))["message"]
        await socket.send(json.dumps({"type": "done", "id": message["id"], "send": [{"content": "polo"}]}))
        assert (message["content"], (await asked)["content"]) == ("marco", "polo")


@pytest.mark.parametrize("first", ["another session's token", "empty token", "no hello"])
async def test_a_client_without_the_token_is_closed(node: Node, bystander: Session, first: str) -> None:
    async with node.session() as other, connect(bystander.welcome["websocket"], proxy=None) as socket:
        lines: dict[str, Line] = {
            "another session's token": {"type": "hello", "token": other.token},
            "empty token": {"type": "hello", "token": ""},
            "no hello": {"type": "find", "ref": 1, "service": "echo"},
        }
        answer = await exchange(socket, lines[first])
        assert (answer["type"], answer["kind"]) == ("error", "denied")
        with pytest.raises(ConnectionClosed):
            await receive(socket)


async def test_a_client_sends_100_frames_a_second(bystander: Session) -> None:
    async with websocket(bystander) as socket:
        begun, found = time.monotonic(), 0
        # Each batch is within the limit of open requests.
        for _ in range(8):
            for ref in range(50):
                await socket.send(json.dumps({"type": "find", "ref": ref, "service": "echo"}))
            answers = [await receive(socket) for _ in range(50)]
            assert {answer.get("kind", answer["type"]) for answer in answers} <= {"found", "busy"}
            found += sum(answer["type"] == "found" for answer in answers)
        # The allowance of the first second may be used at once.
        assert 99 <= found <= 100 * (time.monotonic() - begun + 1)


async def test_the_socket_is_closed_with_its_session(node: Node) -> None:
    async with node.session() as session, websocket(session) as socket:
        await node.caxton("session", "terminate", session.id, "--yes")
        await asyncio.wait_for(socket.wait_closed(), 30)
        await assert_closes(session.link, Code.TERMINATED)


async def test_a_device_that_does_not_read_is_closed(
    node: Node, bystander: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The replies come through a WebSocket, which is much faster than aioquic.
    async with node.session() as slow, websocket(bystander) as socket:
        # aioquic has no backpressure. Without these updates, the gateway can send only the first window of 1 MiB.
        monkeypatch.setattr(slow.link.quic, "_write_stream_limits", lambda **_: None)
        await socket.send(json.dumps({"type": "listen"}))
        for ref in range(40):
            slow.link.write(MESSAGES, {"type": "ask", "ref": ref, "message": {"to": bystander.identity.agent}})

        async def reply() -> None:
            while True:
                message = (await receive(socket))["message"]
                await socket.send(json.dumps({"type": "done", "id": message["id"], "send": [{"content": "x" * 2**19}]}))

        replying = asyncio.create_task(reply())
        await assert_closes(slow.link, Code.SLOW)
        replying.cancel()
        async with node.session(slow.identity, resume=slow.id) as resumed:
            assert resumed.welcome["resumed"]
