"""Heartbeats, suspension and the rotation of session tokens."""

import asyncio
from collections.abc import AsyncIterator, Iterator

import pytest

from device import CONTROL, Code, Session
from node import Node, assert_answers, assert_closes, running_node

# Long enough for a busy machine to answer a challenge, and to observe a suspension.
INTERVAL_S = 3


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    interval = f"{INTERVAL_S}s"
    with running_node(tmp_path_factory.mktemp("node"), heartbeat_interval=interval, token_rotation=interval) as node:
        yield node


@pytest.fixture
async def session(node: Node) -> AsyncIterator[Session]:
    """A session whose heartbeats the test sends."""
    async with node.session(heartbeats=False) as session:
        yield session


async def rotation(session: Session) -> bytes:
    """Answers challenges until one has a new token, and returns its nonce."""
    token = session.token
    while True:
        nonce = await session.challenge()
        if session.token != token:
            return nonce
        session.link.write(CONTROL, session.heartbeat(nonce))


async def test_the_previous_token_is_valid_and_the_one_before_is_not(session: Session) -> None:
    first = session.token
    heartbeat = session.heartbeat(await rotation(session))
    session.link.write(CONTROL, {**heartbeat, "token": first})
    # Only a valid heartbeat is followed by a challenge.
    heartbeat = session.heartbeat(await rotation(session))
    assert int(session.token.split(".")[1]) == int(first.split(".")[1]) + 2
    await assert_answers(session)
    session.link.write(CONTROL, {**heartbeat, "token": first})
    await assert_closes(session.link, Code.PROTOCOL)


async def test_a_late_heartbeat_ends_the_suspension(node: Node, session: Session, bystander: Session) -> None:
    assert session.welcome["heartbeat_ms"] == INTERVAL_S * 1000
    session.listen()
    nonce = await session.challenge()
    await node.await_state(session, "suspended")
    sent = await bystander.send({"to": session.identity.agent, "delivery": "at-least-once"})
    received = asyncio.create_task(session.receive())
    await assert_answers(bystander)
    assert not received.done()

    session.link.write(CONTROL, session.heartbeat(nonce))
    assert (await received)["id"] == sent["id"]
    await assert_answers(session)
    session.link.write(CONTROL, session.heartbeat(await session.challenge()))
    await node.await_state(session, "active")


async def test_two_missed_heartbeats_end_the_session(node: Node, session: Session) -> None:
    await assert_closes(session.link, Code.EXPIRED)
    await node.await_state(session, None)
    async with node.session(session.identity, resume=session.id) as later:
        assert not later.welcome["resumed"] and later.id != session.id


async def test_the_signature_of_another_key_ends_the_session(session: Session, bystander: Session) -> None:
    session.identity = bystander.identity
    session.link.write(CONTROL, session.heartbeat(await session.challenge()))
    await assert_closes(session.link, Code.PROTOCOL)


async def test_an_old_nonce_ends_the_session(session: Session) -> None:
    old = await session.challenge()
    session.link.write(CONTROL, session.heartbeat(old))
    assert await session.challenge() != old
    session.link.write(CONTROL, session.heartbeat(old))
    await assert_closes(session.link, Code.PROTOCOL)


async def test_a_signature_for_another_connection_ends_the_session(node: Node, session: Session) -> None:
    async with node.session(session.identity, resume=session.id, heartbeats=False) as resumed:
        nonce = await resumed.challenge()
        # Key, nonce and token are right; only the exporter is that of the earlier connection.
        resumed.link.write(CONTROL, {**session.heartbeat(nonce), "token": resumed.token})
        await assert_closes(resumed.link, Code.PROTOCOL)


async def test_the_token_of_an_earlier_connection_ends_the_session(node: Node, session: Session) -> None:
    async with node.session(session.identity, resume=session.id, heartbeats=False) as resumed:
        resumed.link.write(CONTROL, {**resumed.heartbeat(await resumed.challenge()), "token": session.token})
        await assert_closes(resumed.link, Code.PROTOCOL)


async def test_the_token_of_another_session_ends_the_session(session: Session, bystander: Session) -> None:
    session.link.write(CONTROL, {**session.heartbeat(await session.challenge()), "token": bystander.token})
    await assert_closes(session.link, Code.PROTOCOL)


async def test_a_posture_that_is_not_signed_ends_the_session(session: Session) -> None:
    heartbeat = session.heartbeat(await session.challenge())
    session.link.write(CONTROL, {**heartbeat, "posture": {**session.posture, "disk_encrypted": True}})
    await assert_closes(session.link, Code.PROTOCOL)


async def test_a_heartbeat_without_a_challenge_ends_the_session(session: Session) -> None:
    session.link.write(CONTROL, session.heartbeat(bytes(32)))
    await assert_closes(session.link, Code.PROTOCOL)


async def test_a_repeated_heartbeat_ends_the_session(session: Session) -> None:
    heartbeat = session.heartbeat(await session.challenge())
    session.link.write(CONTROL, heartbeat)
    session.link.write(CONTROL, heartbeat)
    await assert_closes(session.link, Code.PROTOCOL)


async def test_a_changed_posture_is_accepted_if_it_is_signed(session: Session) -> None:
    session.posture = {"os": "plan9", "version": "4ᵗʰ", "client": "ab" * 32, "disk_encrypted": True}
    session.link.write(CONTROL, session.heartbeat(await session.challenge()))
    assert len(await session.challenge()) == 32
