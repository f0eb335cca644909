"""Groups, suites, protocols and certificates, with aioquic and with OpenSSL. An expected alert `None` is any alert."""

import asyncio
import contextlib
import dataclasses
import json
import os
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aioquic.tls import AlertDescription as Alert
from aioquic.tls import CipherSuite
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import device
import pq_tls
from device import Identity, Line, Session
from node import Node, closure

HELLO = {"type": "hello", "posture": {}}
CHAIN_ALERTS = (Alert.bad_certificate, Alert.unknown_ca, Alert.decrypt_error, Alert.access_denied)


@contextlib.asynccontextmanager
async def welcome(node: Node, identity: Identity, **changes: Any) -> AsyncIterator[Line]:
    profile = dataclasses.replace(identity.profile(), **changes)
    async with asyncio.timeout(15), device.dial(node.gateway, profile) as link:
        yield await device.exchange(link, HELLO)


def imitate(original: x509.Certificate, key: MLDSA87PrivateKey, issuer_key: MLDSA87PrivateKey) -> x509.Certificate:
    """A certificate with the names and extensions of the original, and other keys."""
    return x509.CertificateBuilder(
        original.issuer,
        original.subject,
        key.public_key(),
        original.serial_number,
        original.not_valid_before_utc,
        original.not_valid_after_utc,
        list(original.extensions),
    ).sign(issuer_key, None)


@pytest.mark.parametrize("group", [pq_tls.SecP384r1MLKEM1024, pq_tls.X25519MLKEM768])
async def test_both_hybrid_groups_complete(node: Node, group: type) -> None:
    identity = await node.enroll()
    async with welcome(node, identity, key_exchange=group) as line:
        assert (line["type"], line["agent"], line["resumed"]) == ("welcome", identity.agent, False)


@pytest.mark.parametrize(
    ("changes", "alert"),
    [
        pytest.param({"key_exchange": pq_tls.X25519}, Alert.handshake_failure, id="X25519"),
        pytest.param({"key_exchange": pq_tls.SecP384r1}, Alert.handshake_failure, id="P-384"),
        pytest.param({"suite": CipherSuite.AES_128_GCM_SHA256}, None, id="AES-128"),
        pytest.param({"suite": CipherSuite.CHACHA20_POLY1305_SHA256}, Alert.handshake_failure, id="ChaCha20"),
        pytest.param({"alpn": "caxton-agent/2"}, Alert.no_application_protocol, id="unknown protocol"),
        pytest.param({"alpn": "caxton/1"}, Alert.no_application_protocol, id="protocol of the mesh"),
        pytest.param({"key": None}, Alert.certificate_required, id="no certificate"),
        pytest.param({"key": MLDSA87PrivateKey.generate()}, Alert.decrypt_error, id="certificate without its key"),
    ],
)
async def test_another_profile_gets_an_alert(
    node: Node, bystander: Session, changes: Line, alert: Alert | None
) -> None:
    closed = await closure(welcome(node, bystander.identity, **changes))
    assert closed.alert in ([alert] if alert else list(Alert)), str(closed)


@pytest.mark.parametrize("issuer", ["itself", "another authority", "an enrolled device"])
async def test_a_forged_certificate_gets_an_alert(node: Node, bystander: Session, issuer: str) -> None:
    key, authority = MLDSA87PrivateKey.generate(), MLDSA87PrivateKey.generate()
    leaf, *issuers = bystander.identity.chain
    if issuer == "itself":
        chain = [imitate(leaf, key, key)]
    elif issuer == "another authority":
        chain = [imitate(leaf, key, authority), *(imitate(one, authority, authority) for one in issuers)]
    else:
        accomplice = await node.enroll()
        chain = [imitate(leaf, key, accomplice.key), *accomplice.chain]
    closed = await closure(welcome(node, bystander.identity, chain=chain, key=key))
    assert closed.alert in CHAIN_ALERTS, str(closed)


async def openssl(node: Node, folder: Path, *options: str, certificate: bool = True) -> tuple[Line | None, str]:
    """Sends `hello` with `openssl s_client` as a new device. Returns the answer, if any, and OpenSSL's report."""
    identity = await node.enroll()
    for name, chain in ("leaf", identity.chain[:1]), ("issuers", identity.chain[1:]), ("roots", identity.roots):
        (folder / name).write_bytes(b"".join(one.public_bytes(Encoding.PEM) for one in chain))
    (folder / "key").write_bytes(identity.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    command = [os.environ["CAXTON_TEST_OPENSSL"], "s_client", "-quic", "-alpn", "caxton-agent/1", "-brief", *options]
    command += ["-connect", node.gateway, "-CAfile", "roots", "-verify_return_error"]
    # Only the trace has the code with which a QUIC connection is closed.
    command += ["-trace", "-msgfile", "trace"]
    command += ["-cert", "leaf", "-cert_chain", "issuers", "-key", "key"] if certificate else []
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, stdin=pipe, stdout=pipe, stderr=pipe, limit=2**19
    )
    assert process.stdin and process.stdout and process.stderr
    try:
        process.stdin.write(json.dumps(HELLO).encode() + b"\n")
        answer = await asyncio.wait_for(process.stdout.readline(), 30)
        process.stdin.close()
        _, report = await asyncio.wait_for(process.communicate(), 30)
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    codes = re.findall(r"Error Code: \d+", (folder / "trace").read_text(errors="replace"))
    return json.loads(answer or "null"), "\n".join([report.decode(), *codes])


@pytest.mark.parametrize("group", ["SecP384r1MLKEM1024", "X25519MLKEM768", "X25519:X25519MLKEM768"])
async def test_openssl_opens_a_session(node: Node, tmp_path: Path, group: str) -> None:
    # With the last list, OpenSSL sends a share only for X25519, and receives a HelloRetryRequest.
    suites = "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384"
    answer, report = await openssl(node, tmp_path, "-groups", group, "-ciphersuites", suites)
    assert answer and answer["type"] == "welcome", report
    for fact in "Verification: OK", "Ciphersuite: TLS_AES_256_GCM_SHA384", "Signature type: mldsa87":
        assert fact in report


@pytest.mark.parametrize(
    ("options", "certificate", "alert"),
    [
        pytest.param(["-groups", "X25519:P-384"], True, Alert.handshake_failure, id="classical groups"),
        pytest.param(["-groups", "MLKEM1024"], True, Alert.handshake_failure, id="ML-KEM only"),
        pytest.param(["-ciphersuites", "TLS_AES_128_GCM_SHA256"], True, None, id="AES-128"),
        pytest.param(["-sigalgs", "ECDSA+SHA384:mldsa65"], True, Alert.handshake_failure, id="other signatures"),
        pytest.param([], False, Alert.certificate_required, id="no certificate"),
    ],
)
async def test_openssl_is_refused(
    node: Node, tmp_path: Path, options: list[str], certificate: bool, alert: Alert | None
) -> None:
    answer, report = await openssl(node, tmp_path, *options, certificate=certificate)
    assert answer is None
    assert any(f"Error Code: {0x100 + one}" in report.splitlines() for one in ([alert] if alert else Alert)), report
