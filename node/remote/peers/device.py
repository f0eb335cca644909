"""A device that follows docs/internals/formats/remote.md and shares no code with Caxton.

It has no tunnel, and stores nothing.
As a program it enrols a new key, and replies to each message with its content:

    device.py HOST:PORT TOKEN_FILE NAME
"""

import asyncio
import base64
import contextlib
import hashlib
import itertools
import json
import platform
import re
import sys
from collections import defaultdict
from collections.abc import AsyncIterator
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any, Self

from aioquic import tls
from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.quic import events
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from pq_tls import Connection, Profile

Line = dict[str, Any]
CONTROL, MESSAGES = 0, 4
POSTURE: Line = {"os": platform.system().lower(), "version": platform.release()}


class Code(IntEnum):
    GOODBYE = 0
    PROTOCOL = 1
    UNAVAILABLE = 2
    DRAINING = 3
    DENIED = 4
    REVOKED = 5
    TERMINATED = 6
    EXPIRED = 7
    REPLACED = 8
    CERTIFICATE = 9
    NOT_ENROLLED = 10
    SLOW = 11
    MOVING = 12


class Closed(Exception):
    """The connection has ended. `code` is the application's error code, `alert` that of TLS; a timeout has neither."""

    def __init__(self, event: events.ConnectionTerminated) -> None:
        super().__init__(f"closed with {event.error_code:#x}: {event.reason_phrase}")
        self.code = event.error_code if event.frame_type is None else None
        # RFC 9001, section 4.8.
        self.alert = event.error_code & 0xFF if self.code is None and event.error_code >> 8 == 1 else None


class Refused(Exception):
    """The answer `refused` to an enrolment, or `error` to a request."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(f"{kind}: {reason}")
        self.kind = kind


def encode(binary: bytes) -> str:
    return base64.b64encode(binary).decode()


# Transport


class Link(QuicConnectionProtocol):
    """A connection to a gateway, with the lines of its streams."""

    def __init__(self, profile: Profile) -> None:
        self.quic = Connection(profile)
        super().__init__(self.quic)
        self.closed: asyncio.Future[Closed] = asyncio.Future()
        self._partial: dict[int, bytes] = defaultdict(bytes)
        self._lines: dict[int, asyncio.Queue[bytes]] = defaultdict(asyncio.Queue)

    @property
    def exporter(self) -> bytes:
        return self.quic.tls.export(b"EXPORTER-caxton-agent", 32)

    def write(self, stream: int, line: Line | bytes) -> None:
        if not self.closed.done():
            self.quic.send_stream_data(stream, line if isinstance(line, bytes) else json.dumps(line).encode() + b"\n")
            self.transmit()

    async def read(self, stream: int) -> Line:
        line: Line = json.loads(await self.get(self._lines[stream]))
        return line

    async def get(self, queue: asyncio.Queue[Any]) -> Any:
        """The queue's next item. Raises `Closed` if the connection ends first."""
        item = asyncio.ensure_future(queue.get())
        try:
            await asyncio.wait([item, self.closed], return_when=asyncio.FIRST_COMPLETED)
            if not item.done():
                raise self.closed.result()
            return item.result()
        finally:
            item.cancel()

    def quic_event_received(self, event: events.QuicEvent) -> None:
        if isinstance(event, events.StreamDataReceived):
            *lines, self._partial[event.stream_id] = (self._partial[event.stream_id] + event.data).split(b"\n")
            for line in lines:
                self._lines[event.stream_id].put_nowait(line)
        elif isinstance(event, events.ConnectionTerminated):
            self.closed.set_result(Closed(event))


@contextlib.asynccontextmanager
async def dial(gateway: str, profile: Profile) -> AsyncIterator[Link]:
    """A connection on which the device has finished its handshake. The gateway may still refuse its certificate."""
    host, _, port = gateway.rpartition(":")
    loop = asyncio.get_running_loop()
    socket, link = await loop.create_datagram_endpoint(lambda: Link(profile), remote_addr=(host.strip("[]"), int(port)))
    try:
        link.connect(socket.get_extra_info("peername"))
        try:
            await link.wait_connected()
        except ConnectionError:
            raise link.closed.result() from None
        yield link
    finally:
        link.close(Code.GOODBYE)
        # The timers of a closing connection still need the socket.
        link.closed.add_done_callback(lambda _: socket.close())


def verify_gateway(chain: list[x509.Certificate], roots: list[x509.Certificate]) -> None:
    if not roots:
        raise tls.AlertBadCertificate("the gateway belongs to another cluster")
    tls.verify_certificate(chain[0], chain[1:], cadata=b"".join(root.public_bytes(Encoding.PEM) for root in roots))
    names = chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    if len(uris) != 1 or not re.fullmatch("spiffe://[^/]+/node/[^/]+", uris[0]):
        raise tls.AlertBadCertificate("the gateway's certificate is not that of a node")


# Enrolment


@dataclass(frozen=True)
class Identity:
    agent: str
    key: MLDSA87PrivateKey
    chain: list[x509.Certificate]
    roots: list[x509.Certificate]

    @classmethod
    def parse(cls, key: MLDSA87PrivateKey, answer: Line) -> Self:
        chain, trust = (x509.load_pem_x509_certificates(answer[field].encode()) for field in ("chain", "trust"))
        return cls(answer["agent"], key, chain, [one for one in trust if one.issuer == one.subject])

    def profile(self) -> Profile:
        return Profile("caxton-agent/1", lambda chain: verify_gateway(chain, self.roots), self.chain, self.key)


def enrolment_profile(token: str) -> Profile:
    """Trusts the root that the token names."""
    root = bytes.fromhex(token.split(".")[1])

    def verify(chain: list[x509.Certificate]) -> None:
        verify_gateway(chain, [one for one in chain if one.fingerprint(hashes.SHA256()) == root])

    return Profile("caxton-enroll/1", verify)


def prove(link: Link, key: MLDSA87PrivateKey) -> Line:
    """The fields `request` and `proof`."""
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, None)
    proof = key.sign(b"caxton enroll 1\0" + link.exporter)
    return {"request": encode(request.public_bytes(Encoding.DER)), "proof": encode(proof)}


async def exchange(link: Link, line: Line | bytes) -> Line:
    link.write(CONTROL, line)
    answer = await link.read(CONTROL)
    if answer["type"] == "refused":
        raise Refused(answer["kind"], answer["reason"])
    return answer


async def enroll(gateway: str, token: str, name: str, key: MLDSA87PrivateKey) -> Identity:
    async with dial(gateway, enrolment_profile(token)) as link:
        line = {"type": "enroll", "token": token, "name": name, **prove(link, key)}
        return Identity.parse(key, await exchange(link, line))


async def renew(gateway: str, identity: Identity) -> Identity:
    return Identity.parse(identity.key, await _as_enrolled(gateway, identity, "renew"))


async def unenroll(gateway: str, identity: Identity) -> None:
    await _as_enrolled(gateway, identity, "unenroll")


async def _as_enrolled(gateway: str, identity: Identity, request: str) -> Line:
    async with dial(gateway, Profile("caxton-enroll/1", identity.profile().verify)) as link:
        return await exchange(link, {"type": request, "agent": identity.agent, **prove(link, identity.key)})


# Session


class Session:
    """The control stream and the message stream of one connection."""

    def __init__(self, link: Link, identity: Identity, posture: Line, welcome: Line) -> None:
        self.link, self.identity, self.posture, self.welcome = link, identity, posture, welcome
        self.id: str = welcome["session"]
        self.token: str = welcome["token"]
        self._refs = itertools.count(1)
        self._answers: dict[int, asyncio.Queue[Line]] = {}
        self._inbox: asyncio.Queue[Line] = asyncio.Queue()
        self._is_listening = False

    async def challenge(self) -> bytes:
        """Waits for the next challenge, stores its token and returns its nonce."""
        while (line := await self.link.read(CONTROL))["type"] != "challenge":
            pass
        self.token = line.get("token") or self.token
        return base64.b64decode(line["nonce"])

    def heartbeat(self, nonce: bytes) -> Line:
        texts = b"".join(self.posture.get(field, "").encode() + b"\0" for field in ("os", "version", "client"))
        flags = bytes(self.posture.get(field, False) for field in ("disk_encrypted", "screen_lock"))
        signature = self.identity.key.sign(b"caxton heartbeat 1\0" + self.link.exporter + nonce + texts + flags)
        return {"type": "heartbeat", "token": self.token, "posture": self.posture, "signature": encode(signature)}

    async def answer_challenges(self) -> None:
        with contextlib.suppress(Closed):
            while True:
                self.link.write(CONTROL, self.heartbeat(await self.challenge()))

    async def dispatch(self) -> None:
        """Passes each line of the message stream to the request or the listener that waits for it."""
        with contextlib.suppress(Closed):
            while True:
                line = await self.link.read(MESSAGES)
                if line.get("ref") in self._answers:
                    self._answers[line["ref"]].put_nowait(line)
                elif line["type"] in ("message", "error"):
                    self._inbox.put_nowait(line)
                elif line["type"] == "reset":
                    for answer in self._answers.values():
                        answer.put_nowait({"type": "error", "kind": "interrupted", "reason": "the stream was reset"})
                    if self._is_listening:
                        self.listen()

    async def request(self, line: Line) -> Line:
        ref = next(self._refs)
        self._answers[ref] = asyncio.Queue()
        try:
            self.link.write(MESSAGES, {**line, "ref": ref})
            return await self._next(self._answers[ref])
        finally:
            del self._answers[ref]

    async def send(self, message: Line, **options: Any) -> Line:
        return await self.request({"type": "send", "message": message, **options})

    async def ask(self, message: Line, **options: Any) -> Line:
        reply: Line = (await self.request({"type": "ask", "message": message, **options}))["message"]
        return reply

    def listen(self) -> None:
        self._is_listening = True
        self.link.write(MESSAGES, {"type": "listen"})

    async def receive(self) -> Line:
        """The next message to the agent. Raises `Refused` for an `error` that belongs to no request."""
        message: Line = (await self._next(self._inbox))["message"]
        return message

    def done(self, message: Line, *send: Line) -> None:
        self.link.write(MESSAGES, {"type": "done", "id": message["id"], "send": send})

    def fail(self, message: Line, reason: str, *, retry: bool) -> None:
        self.link.write(MESSAGES, {"type": "fail", "id": message["id"], "reason": reason, "retry": retry})

    async def _next(self, queue: asyncio.Queue[Line]) -> Line:
        line: Line = await self.link.get(queue)
        if line["type"] == "error":
            raise Refused(line["kind"], line["reason"])
        return line


@contextlib.asynccontextmanager
async def connect(
    gateway: str, identity: Identity, *, posture: Line = POSTURE, resume: str | None = None, heartbeats: bool = True
) -> AsyncIterator[Session]:
    """A session that ends with the block. Without `heartbeats`, the caller answers the challenges."""
    async with dial(gateway, identity.profile()) as link:
        link.write(CONTROL, {"type": "hello", "posture": posture, **({"resume": resume} if resume else {})})
        session = Session(link, identity, posture, await link.read(CONTROL))
        tasks = [asyncio.create_task(session.dispatch())]
        if heartbeats:
            tasks.append(asyncio.create_task(session.answer_challenges()))
        try:
            yield session
        finally:
            for task in tasks:
                task.cancel()


async def echo(gateway: str, token: str, name: str) -> None:
    identity = await enroll(gateway, token, name, MLDSA87PrivateKey.generate())
    posture = {**POSTURE, "client": hashlib.sha256(Path(__file__).read_bytes()).hexdigest()}
    resume = None
    while True:
        try:
            async with connect(gateway, identity, posture=posture, resume=resume) as session:
                resume = session.id
                session.listen()
                print(f"{identity.agent} is connected to {session.welcome['node']}", flush=True)
                while True:
                    message = await session.receive()
                    session.done(message, {field: message[field] for field in message if field.startswith("content")})
        except Closed as closed:
            if closed.alert or closed.code in (Code.PROTOCOL, Code.REVOKED, Code.REPLACED, Code.NOT_ENROLLED):
                raise
            if closed.code == Code.CERTIFICATE:
                identity = await renew(gateway, identity)
            await asyncio.sleep(1)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    try:
        asyncio.run(echo(sys.argv[1], Path(sys.argv[2]).read_text().strip(), sys.argv[3]))
    except (Closed, Refused) as error:
        sys.exit(str(error))
