"""Enrolment tokens, proofs of the key, renewal and removal."""

import asyncio
import base64
import dataclasses

import pytest
from aioquic.tls import AlertDescription
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.mldsa import MLDSA87PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

import device
from device import Closed, Code, Line, Link, Session
from node import Node, assert_answers, assert_closes, closure, new_name, refusal


def altered(token: str, part: int) -> str:
    parts = token.split(".")
    parts[part] = ("1" if parts[part][0] == "0" else "0") + parts[part][1:]
    return ".".join(parts)


def enrolment(node: Node, link: Link, key: MLDSA87PrivateKey) -> Line:
    return {"type": "enroll", "token": node.token, "name": new_name(), **device.prove(link, key)}


async def test_the_certificate_names_the_agent_whatever_the_request_claims(node: Node) -> None:
    key = MLDSA87PrivateKey.generate()
    request = (
        x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string("CN=node-1"))
        .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier("spiffe://a/node/node-1")]), False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
        .sign(key, None)
    )
    async with device.dial(node.gateway, device.enrolment_profile(node.token)) as link:
        line = {**enrolment(node, link, key), "request": device.encode(request.public_bytes(Encoding.DER))}
        answer = await device.exchange(link, line)
    leaf = device.Identity.parse(key, answer).chain[0]
    [name] = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert name.value.endswith(f"/agent/default/{line['name']}")
    assert not any(isinstance(one.value, x509.BasicConstraints) and one.value.ca for one in leaf.extensions)
    assert (leaf.public_key(), answer["gateways"]) == (key.public_key(), [node.gateway])


@pytest.mark.parametrize("part", [2, 3], ids=["id", "secret"])
async def test_a_forged_token_is_refused(node: Node, part: int) -> None:
    assert await refusal(node.enroll(altered(node.token, part))) == "token-invalid"


async def test_the_device_refuses_a_gateway_without_the_root_of_its_token(node: Node) -> None:
    with pytest.raises(Closed) as closed:
        await node.enroll(altered(node.token, 1))
    assert closed.value.alert == AlertDescription.bad_certificate


async def test_a_revoked_token_is_refused(node: Node) -> None:
    created = await node.create_token()
    await node.caxton("enroll-token", "revoke", created["id"])
    assert await refusal(node.enroll(created["token"])) == "token-revoked"


async def test_a_repeated_enrolment_uses_the_token_once(node: Node) -> None:
    token, name, key = (await node.create_token("--max-uses", "2"))["token"], new_name(), MLDSA87PrivateKey.generate()
    for _ in range(3):
        await device.enroll(node.gateway, token, name, key)
    await node.enroll(token)
    assert await refusal(node.enroll(token)) == "token-used"
    async with node.session(await device.enroll(node.gateway, token, name, key)) as session:
        await assert_answers(session)


async def test_one_of_several_simultaneous_enrolments_gets_the_last_use(node: Node) -> None:
    token = (await node.create_token("--max-uses", "1"))["token"]
    results = await asyncio.gather(*(node.enroll(token) for _ in range(4)), return_exceptions=True)
    kinds = [getattr(result, "kind", type(result).__name__) for result in results]
    assert sorted(kinds) == ["Identity", "token-used", "token-used", "token-used"]


async def test_a_name_must_be_valid_and_free(node: Node, bystander: Session) -> None:
    taken = bystander.identity.agent.split("/")[1]
    for name, kind in (taken, "name-taken"), ("echo", "name-taken"), ("Not/A Name", "invalid"):
        assert await refusal(device.enroll(node.gateway, node.token, name, MLDSA87PrivateKey.generate())) == kind


async def test_the_proof_of_another_key_is_refused(node: Node) -> None:
    async with device.dial(node.gateway, device.enrolment_profile(node.token)) as link:
        line, other = (enrolment(node, link, MLDSA87PrivateKey.generate()) for _ in range(2))
        assert await refusal(device.exchange(link, {**line, "proof": other["proof"]})) == "invalid"


async def test_the_proof_of_another_connection_is_refused(node: Node) -> None:
    profile = device.enrolment_profile(node.token)
    async with device.dial(node.gateway, profile) as first, device.dial(node.gateway, profile) as second:
        line = enrolment(node, first, MLDSA87PrivateKey.generate())
        assert await refusal(device.exchange(second, line)) == "invalid"
        assert (await device.exchange(first, line))["type"] == "certificate"


async def test_a_request_for_a_classical_key_is_refused(node: Node) -> None:
    key = ec.generate_private_key(ec.SECP384R1())
    request = x509.CertificateSigningRequestBuilder(x509.Name([])).sign(key, hashes.SHA384())
    async with device.dial(node.gateway, device.enrolment_profile(node.token)) as link:
        proof = key.sign(b"caxton enroll 1\0" + link.exporter, ec.ECDSA(hashes.SHA384()))
        fields = {"request": device.encode(request.public_bytes(Encoding.DER)), "proof": device.encode(proof)}
        line = {"type": "enroll", "token": node.token, "name": new_name(), **fields}
        assert await refusal(device.exchange(link, line)) == "invalid"


async def test_a_truncated_request_is_refused(node: Node) -> None:
    async with device.dial(node.gateway, device.enrolment_profile(node.token)) as link:
        line = enrolment(node, link, MLDSA87PrivateKey.generate())
        line["request"] = device.encode(base64.b64decode(line["request"])[:-1])
        assert await refusal(device.exchange(link, line)) == "invalid"


@pytest.mark.parametrize("line", [b"{\n", b'{"type": "enroll"}\n', b" " * 33 * 1024], ids=["syntax", "fields", "size"])
async def test_an_invalid_line_is_refused(node: Node, line: bytes) -> None:
    async with device.dial(node.gateway, device.enrolment_profile(node.token)) as link:
        assert await refusal(device.exchange(link, line)) == "invalid"


async def test_only_the_enrolled_key_renews_and_unenrols(node: Node, bystander: Session) -> None:
    impostor = dataclasses.replace(bystander.identity, key=MLDSA87PrivateKey.generate())
    assert await refusal(device.renew(node.gateway, impostor)) == "not-enrolled"
    assert await refusal(device.unenroll(node.gateway, impostor)) == "not-enrolled"

    first = await node.enroll()
    renewed = await device.renew(node.gateway, first)
    assert renewed.chain[0].serial_number != first.chain[0].serial_number
    async with node.session(renewed) as session:
        await device.unenroll(node.gateway, renewed)
        await assert_closes(session.link, Code.NOT_ENROLLED)
    assert await refusal(device.renew(node.gateway, renewed)) == "not-enrolled"
    assert (await closure(node.session(renewed))).code == Code.NOT_ENROLLED


async def test_an_old_certificate_is_useless_after_its_name_has_another_key(node: Node) -> None:
    old = await node.enroll()
    await device.unenroll(node.gateway, old)
    new = await device.enroll(node.gateway, node.token, old.agent.split("/")[1], MLDSA87PrivateKey.generate())
    async with node.session(new) as session:
        assert (await closure(node.session(old))).code == Code.NOT_ENROLLED
        await assert_answers(session)


async def test_a_revoked_device_neither_connects_nor_renews(node: Node) -> None:
    async with node.session() as session:
        await node.caxton("agent", "revoke", session.identity.agent, "--reason", "stolen", "--immediate")
        await assert_closes(session.link, Code.REVOKED)
    assert (await closure(node.session(session.identity))).code == Code.REVOKED
    assert await refusal(device.renew(node.gateway, session.identity)) == "revoked"
