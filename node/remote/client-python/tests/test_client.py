"""The library against `caxton agent connect` and a node with `demo:echo`."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import Device, caxton

import caxton_remote
from caxton_remote import Agent, Disconnected, Error, Incoming, NoReply, NotRunning


def receive(agent: Agent) -> Incoming:
    for message in agent.messages(timeout=30):
        message.done()
        return message
    pytest.fail("no message has arrived")


@contextlib.contextmanager
def raises(kind: str, error: type[Error] = Error) -> Iterator[None]:
    with pytest.raises(error) as raised:
        yield
    assert raised.value.kind == kind


@contextlib.contextmanager
def serving(server: Device, handler: Callable[[Incoming], str | None]) -> Iterator[None]:
    """Runs the block once the handler receives messages."""
    is_listening = threading.Event()

    def handle(message: Incoming) -> str | None:
        is_listening.set()
        return None if message.content == b"probe" else handler(message)

    with ThreadPoolExecutor() as threads:
        served = threads.submit(server.agent.serve, handle)
        with server.agent:
            server.agent.send(server.name, "probe")
            assert is_listening.wait(30)
            yield
        served.result()


def test_text_and_bytes_return_from_echo(alice: Device) -> None:
    reply = alice.agent.ask("echo", "grüße\n")
    assert (reply.text, reply.sender, reply.performative) == ("grüße\n", "default/echo", "inform")
    assert alice.agent.ask("echo", bytes(range(256)) * 400).content == bytes(range(256)) * 400
    assert alice.agent.find("echo") == ["default/echo"]
    assert alice.agent.status()["session"]


def test_more_threads_than_open_requests_get_their_own_replies(alice: Device) -> None:
    texts = [str(number) for number in range(300)]
    with ThreadPoolExecutor(100) as threads:
        assert list(threads.map(lambda text: alice.agent.ask("echo", text).text, texts)) == texts


def test_errors_have_a_kind_and_leave_the_connection_usable(alice: Device, bob: Device) -> None:
    with raises("unknown-receiver"):
        alice.agent.send("nobody")
    with raises("invalid"):
        alice.agent.send("echo", performative="shout")
    with serving(bob, lambda _: None), raises("no-reply", NoReply):
        alice.agent.ask(bob.name, timeout=0.2)
    with raises("too-large"):
        alice.agent.send("echo", bytes(2**24))
    with pytest.raises(TypeError, match="durabel"):
        alice.agent.send("echo", durabel=True)  # type: ignore[call-arg]
    assert alice.agent.ask("echo", "still").text == "still"


def test_a_key_sends_once_and_fields_arrive(alice: Device, bob: Device) -> None:
    first, second = (
        alice.agent.send(bob.name, "[1]", key="k", content_type="application/json", performative="propose")
        for _ in range(2)
    )
    assert (first.duplicate, second.duplicate, first.id) == (False, True, second.id)
    alice.agent.send(bob.name, "last", durable=True, conversation=first.conversation)

    got = receive(bob.agent)
    assert (got.id, got.trace, got.durable, got.sender) == (first.id, first.trace, True, f"default/{alice.name}")
    assert (got.json(), got.content_type, got.performative) == ([1], "application/json", "propose")
    last = receive(bob.agent)
    assert (last.text, last.conversation) == ("last", first.conversation)


def test_a_message_is_done_when_the_loop_continues_and_repeated_after_an_exception(alice: Device, bob: Device) -> None:
    first = alice.agent.send(bob.name, "first", durable=True)
    alice.agent.send(bob.name, "second", durable=True, conversation=first.conversation)
    messages = bob.agent.messages(timeout=30)
    with pytest.raises(KeyError):
        for message in messages:
            message.send(alice.name, f"saw {message.text}")
            if message.text == "second":
                raise KeyError

    for message in messages:
        with raises("receiving"):
            receive(bob.agent)
        message.reply(f"finished {message.text}")
        with raises("ended"):
            message.reply("twice")
        break
    assert [receive(alice.agent).text for _ in range(2)] == ["saw first", "finished second"]


def test_a_program_that_has_left_its_loop_holds_no_message(alice: Device, bob: Device) -> None:
    first = alice.agent.send(bob.name, "first", durable=True)
    alice.agent.send(bob.name, "second", durable=True, conversation=first.conversation)
    assert receive(bob.agent).text == "first"
    with caxton_remote.connect(bob.socket) as other:
        assert receive(other).text == "second"


def test_a_durable_message_outlives_its_program(alice: Device, bob: Device) -> None:
    sent = alice.agent.send(bob.name, durable=True)
    for message in bob.agent.messages(timeout=30):
        assert message.id == sent.id
        bob.agent.close()
    with caxton_remote.connect(bob.socket) as other:
        assert receive(other).id == sent.id


def test_a_call_from_a_handler_joins_the_trace(alice: Device, bob: Device) -> None:
    with serving(bob, lambda message: message.ask("echo").trace):
        reply = alice.agent.ask(bob.name)
    assert reply.text == reply.trace


def test_serve_continues_after_failures_and_exceptions(alice: Device, bob: Device) -> None:
    def invert(message: Incoming) -> str | None:
        if not message.text:
            message.fail("no number")
            return None
        return str(1 / int(message.text))

    with serving(bob, invert):
        for text, reason in ("", "no number"), ("0", "ZeroDivisionError"):
            with pytest.raises(Error, match=reason):
                alice.agent.ask(bob.name, text)
        assert alice.agent.ask(bob.name, "4").text == "0.25"


def test_an_invalid_reply_is_reported_by_the_loop(alice: Device, bob: Device) -> None:
    alice.agent.send(bob.name, "first", durable=True)
    with raises("invalid"):
        for message in bob.agent.messages(timeout=30):
            message.reply(performative="shout")
    alice.agent.send(bob.name, "second", durable=True)
    assert receive(bob.agent).text == "second"


def test_serve_continues_after_an_oversized_reply(alice: Device, bob: Device) -> None:
    handled = []

    def handler(message: caxton_remote.Incoming) -> bytes:
        handled.append(message.text)
        if message.text == "last":
            message.done()
            bob.agent.close()
        return bytes(9 * 2**20)

    for content in ("first", "last"):
        alice.agent.send(bob.name, content, durable=True)
    bob.agent.serve(handler)
    assert handled == ["first", "last"]


def test_a_loop_outlives_its_session(alice: Device, bob: Device) -> None:
    first = bob.agent.status()["session"]
    alice.agent.send(bob.name, "before", durable=True)
    for message in bob.agent.messages(timeout=30):
        message.done()
        if message.text == "after":
            assert bob.agent.status()["session"] != first
            return
        if bob.agent.status()["session"] == first:
            caxton("session", "terminate", first)
        alice.agent.send(bob.name, "after", key="once")
    pytest.fail("no message has arrived")


def test_a_stopped_daemon_is_reported(alice: Device, bob: Device) -> None:
    assert list(alice.agent.messages(timeout=0.01)) == []
    with serving(bob, lambda _: alice.daemon.kill()), raises("disconnected", Disconnected):
        alice.agent.ask(bob.name)
    with raises("disconnected", Disconnected):
        receive(alice.agent)
    alice.daemon.wait()
    with pytest.raises(NotRunning, match="caxton agent connect"):
        caxton_remote.connect(alice.socket)


def test_the_example_replies_to_a_message_that_waited_for_it(alice: Device, bob: Device) -> None:
    alice.agent.send(bob.name, b"\xff", durable=True, performative="request")
    environment = {**os.environ, "CAXTON_AGENT_SOCKET": str(bob.socket)}
    command = [sys.executable, str(Path(__file__).parent.parent / "examples/echo.py")]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE) as example:
        try:
            assert receive(alice.agent).content == b"\xff"
        finally:
            bob.daemon.kill()
        assert example.communicate()[1].startswith(b"disconnected: ")


def test_the_default_socket_follows_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = [
        ("HOME", "/home", "/home/.local/state/caxton/device/agent.sock"),
        ("XDG_STATE_HOME", "/state", "/state/caxton/device/agent.sock"),
        ("CAXTON_DEVICE_DIR", "/device", "/device/agent.sock"),
        ("CAXTON_AGENT_SOCKET", "/socket", "/socket"),
    ]
    for name, _, _ in steps:
        monkeypatch.setenv(name, "")
    for name, value, socket in steps:
        monkeypatch.setenv(name, value)
        assert caxton_remote.default_socket() == Path(socket)
