"""The WebSocket of a session."""

import asyncio
import contextlib
import json
import ssl
import time
from collections.abc import AsyncIterator

import pytest
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed
from websockets.frames import CloseCode

from device import MESSAGES, Code, Line, Session
from node import Node, assert_closes, listen


async def receive(socket: ClientConnection) -> Line:
    line: Line = json.loads(await asyncio.wait_for(socket.recv(), 30))
    return line


async def exchange(socket: ClientConnection, line: Line) -> Line:
    await socket.send(json.dumps(line))
    return await receive(socket)


def dial(node: Node, session: Session) -> connect:
    trust = ssl.create_default_context(cafile=node.ca_file)
    return connect(session.welcome["websocket"], ssl=trust, proxy=None, max_size=None)


@contextlib.asynccontextmanager
async def websocket(node: Node, session: Session) -> AsyncIterator[ClientConnection]:
    async with dial(node, session) as socket:
        welcome = await exchange(socket, {"type": "hello", "token": session.token})
        assert (welcome["type"], welcome["agent"]) == ("welcome", session.identity.agent)
        yield socket


async def test_a_client_asks_as_the_agent(node: Node, bystander: Session) -> None:
    async with websocket(node, bystander) as socket:
        reply = await exchange(socket, {"type": "ask", "ref": 7, "message": {"to": "echo", "content": "hello"}})
    assert (reply["type"], reply["ref"]) == ("reply", 7)
    assert (reply["message"]["content"], reply["message"]["receiver"]) == ("hello", bystander.identity.agent)


async def test_the_client_that_listened_last_receives(node: Node, bystander: Session) -> None:
    async with node.session() as session, websocket(node, session) as socket:
        await listen(session)
        await socket.send(json.dumps({"type": "listen"}))
        await exchange(socket, {"type": "find", "ref": 1, "service": "echo"})

        asked = asyncio.create_task(bystander.ask({"to": session.identity.agent, "content": "marco"}))
        message = (await receive(socket))["message"]
        await socket.send(json.dumps({"type": "done", "id": message["id"], "send": [{"content": "polo"}]}))
        assert (message["content"], (await asked)["content"]) == ("marco", "polo")


@pytest.mark.parametrize("first", ["another session's token", "empty token", "no hello"])
async def test_a_client_without_the_token_is_closed(node: Node, bystander: Session, first: str) -> None:
    async with node.session() as other, dial(node, bystander) as socket:
        lines: dict[str, Line] = {
            "another session's token": {"type": "hello", "token": other.token},
            "empty token": {"type": "hello", "token": ""},
            "no hello": {"type": "find", "ref": 1, "service": "echo"},
        }
        with pytest.raises(ConnectionClosed):
            await exchange(socket, lines[first])
        assert socket.close_code == CloseCode.POLICY_VIOLATION


async def test_frames_above_100_a_second_are_delayed(node: Node, bystander: Session) -> None:
    begun = time.monotonic()
    async with websocket(node, bystander) as socket:
        for ref in range(350):
            assert (await exchange(socket, {"type": "find", "ref": ref, "service": "echo"}))["type"] == "found"
        # The first 100 may be sent at once.
        assert time.monotonic() - begun >= 2.5


async def test_the_socket_is_closed_with_its_session(node: Node) -> None:
    async with node.session() as session, websocket(node, session) as socket:
        await node.caxton("session", "terminate", session.id)
        await asyncio.wait_for(socket.wait_closed(), 30)
        await assert_closes(session.link, Code.TERMINATED)


async def test_a_device_that_does_not_read_is_closed(
    node: Node, bystander: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The replies come through a WebSocket, which is much faster than aioquic.
    async with node.session() as slow, websocket(node, bystander) as socket:
        # aioquic has no backpressure. Without these updates, the gateway can send only the first window of 1 MiB.
        monkeypatch.setattr(slow.link.quic, "_write_stream_limits", lambda **_: None)
        await socket.send(json.dumps({"type": "listen"}))
        await exchange(socket, {"type": "find", "ref": 1, "service": "echo"})

        async def fill() -> None:
            # Up to 50 MiB, with one open request at a time.
            for ref in range(250):
                slow.link.write(MESSAGES, {"type": "ask", "ref": ref, "message": {"to": bystander.identity.agent}})
                message = (await receive(socket))["message"]
                reply = {"content": "x" * 200 * 1024}
                await socket.send(json.dumps({"type": "done", "id": message["id"], "send": [reply]}))

        async with asyncio.TaskGroup() as tasks:
            filling = tasks.create_task(fill())
            await assert_closes(slow.link, Code.SLOW)
            filling.cancel()
        async with node.session(slow.identity, resume=slow.id) as resumed:
            assert resumed.welcome["resumed"]
