"""A real node, the commands of its operator, and assertions about refusals."""

import asyncio
import contextlib
import json
import os
import secrets
import subprocess
from collections.abc import AsyncIterator, Awaitable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey

import device
from device import Closed, Code, Identity, Line, Link, Refused, Session

BINARY = os.environ["CAXTON_TEST_BINARY"]


def new_name() -> str:
    return f"device-{secrets.token_hex(4)}"


@dataclass
class Node:
    home: Path
    # The roots that verify the management API.
    ca_file: str
    gateway: str = ""
    # An enrolment token for all devices that a test needs.
    token: str = ""

    def run(self, *arguments: str) -> Any:
        output = subprocess.check_output([BINARY, *arguments, "-o", "json"], env={"HOME": str(self.home)})
        return json.loads(output or "null")

    async def caxton(self, *arguments: str) -> Any:
        """Runs a command while the test's sessions answer their challenges."""
        return await asyncio.to_thread(self.run, *arguments)

    async def create_token(self, *options: str) -> Line:
        created: Line = await self.caxton("enroll-token", "create", "--name", new_name(), *options)
        return created

    async def enroll(self, token: str | None = None) -> Identity:
        return await device.enroll(self.gateway, token or self.token, new_name(), MLDSA87PrivateKey.generate())

    @contextlib.asynccontextmanager
    async def session(self, identity: Identity | None = None, **options: Any) -> AsyncIterator[Session]:
        async with device.connect(self.gateway, identity or await self.enroll(), **options) as session:
            yield session

    async def state(self, session: Session) -> str | None:
        """The state in `caxton session list`, or `None` if the session is not listed."""
        listed = await self.caxton("session", "list")
        return next((str(one["state"]) for one in listed["items"] if one["id"] == session.id), None)

    async def await_state(self, session: Session, state: str | None) -> None:
        async with asyncio.timeout(30):
            while await self.state(session) != state:
                await asyncio.sleep(0.1)


@contextlib.contextmanager
def running_node(home: Path, **remote: object) -> Iterator[Node]:
    """A node with these settings of the section `remote`, and `demo:echo`."""
    config, log = home / "node.yaml", home / "node.log"
    config.write_text(json.dumps({"remote": {"connections_per_s": 1000, **remote}}))
    listeners = [f"--{option}=127.0.0.1:0" for option in ("listen", "mesh-listen", "remote-listen")]
    options = ["--ephemeral", "--write-context=dev", "--output=ndjson", "--log-format=json", f"--config={config}"]
    environment = {"HOME": str(home)}
    command = [BINARY, "node", "start", *listeners, *options]
    with (
        log.open("w") as errors,
        subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=errors) as process,
    ):
        try:
            assert process.stdout
            ready = process.stdout.readline()
            assert ready, log.read_text()
            node = Node(home, json.loads(ready)["ca_file"])
            node.run("agent", "deploy", "demo:echo")
            created = node.run("enroll-token", "create", "--name", "tests", "--max-uses", "1000")
            node.gateway, node.token = created["gateway"], created["token"]
            yield node
        finally:
            process.terminate()
    assert [line for line in log.read_text().splitlines() if '"level":"ERROR"' in line or "panicked" in line] == []


async def assert_answers(session: Session) -> None:
    text = secrets.token_hex(4)
    assert (await session.ask({"to": "echo", "content": text}))["content"] == text


async def listen(session: Session) -> None:
    """Returns when the gateway has the `listen`: it has no answer, but lines are accepted in their order."""
    session.listen()
    await assert_answers(session)


async def assert_closes(link: Link, code: Code) -> None:
    closed = await asyncio.wait_for(asyncio.shield(link.closed), 30)
    assert closed.code == code, str(closed)


async def refusal(attempt: Awaitable[object]) -> str:
    """The `kind` with which the attempt is refused."""
    with pytest.raises(Refused) as refused:
        await attempt
    return refused.value.kind


async def closure(attempt: contextlib.AbstractAsyncContextManager[object]) -> Closed:
    """How the connection ends before the attempt succeeds."""
    with pytest.raises(Closed) as closed:
        async with attempt:
            pass
    return closed.value
