"""Adds to aioquic's client what the gateway requires of TLS: hybrid key exchange, ML-DSA-87 and an exporter.

aioquic has no extension points for these, so this file overrides private methods of the version in
.ci/remote/requirements.txt. It handles neither HelloRetryRequest nor session tickets.
"""

import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from aioquic import tls
from aioquic._buffer import Buffer
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.packet import QuicProtocolVersion
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, mldsa, mlkem, x25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

ML_DSA_87 = 0x0906
# A certificate has about 7.5 KiB and a signature 4.5 KiB; aioquic's own buffer has 16 KiB.
FLIGHT_BYTES_MAX = 128 * 1024

# aioquic looks up a hash for each scheme, and passes it to `sign`. `Signer` ignores it.
tls.SIGNATURE_ALGORITHMS[ML_DSA_87] = (None, hashes.SHA512)


@dataclass
class Signer:
    key: mldsa.MLDSA87PrivateKey

    def sign(self, data: bytes, *_hash: object) -> bytes:
        return self.key.sign(data)


class KeyExchange(Protocol):
    """The client's half of one key exchange."""

    group: int
    share: bytes

    def secret(self, peer_share: bytes) -> bytes: ...


class X25519:
    group = 0x001D

    def __init__(self) -> None:
        self._key = x25519.X25519PrivateKey.generate()
        self.share = self._key.public_key().public_bytes_raw()

    def secret(self, peer_share: bytes) -> bytes:
        return self._key.exchange(x25519.X25519PublicKey.from_public_bytes(peer_share))


class SecP384r1:
    group = 0x0018

    def __init__(self) -> None:
        self._key = ec.generate_private_key(ec.SECP384R1())
        self.share = self._key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)

    def secret(self, peer_share: bytes) -> bytes:
        return self._key.exchange(ec.ECDH(), ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP384R1(), peer_share))


class X25519MLKEM768:
    """ML-KEM comes first in the shares and in the secret (draft-ietf-tls-ecdhe-mlkem, section 4)."""

    group = 0x11EC

    def __init__(self) -> None:
        self._kem, self._curve = mlkem.MLKEM768PrivateKey.generate(), X25519()
        self.share = self._kem.public_key().public_bytes_raw() + self._curve.share

    def secret(self, peer_share: bytes) -> bytes:
        at = len(peer_share) - len(self._curve.share)
        return self._kem.decapsulate(peer_share[:at]) + self._curve.secret(peer_share[at:])


class SecP384r1MLKEM1024:
    """The curve comes first in the shares and in the secret."""

    group = 0x11ED

    def __init__(self) -> None:
        self._curve, self._kem = SecP384r1(), mlkem.MLKEM1024PrivateKey.generate()
        self.share = self._curve.share + self._kem.public_key().public_bytes_raw()

    def secret(self, peer_share: bytes) -> bytes:
        at = len(self._curve.share)
        return self._curve.secret(peer_share[:at]) + self._kem.decapsulate(peer_share[at:])


@dataclass(frozen=True)
class Profile:
    """The client's side of a handshake. `verify` receives the server's certificates, and raises a `tls.Alert`."""

    alpn: str
    verify: Callable[[list[x509.Certificate]], None]
    chain: Sequence[x509.Certificate] = ()
    key: mldsa.MLDSA87PrivateKey | None = None
    key_exchange: Callable[[], KeyExchange] = SecP384r1MLKEM1024
    suite: tls.CipherSuite = tls.CipherSuite.AES_256_GCM_SHA384


class Context(tls.Context):
    """A TLS 1.3 client that offers one suite, one group and one signature scheme."""

    key_schedule: tls.KeySchedule

    def __init__(self, profile: Profile) -> None:
        # `profile.verify` replaces aioquic's verification, which expects host names.
        super().__init__(is_client=True, alpn_protocols=[profile.alpn], verify_mode=ssl.CERT_NONE)
        self._profile = profile
        self._exchange = profile.key_exchange()
        self._exporter_secret = b""
        self.key_schedule = tls.KeySchedule(profile.suite)
        if profile.key:
            signer: Any = Signer(profile.key)
            self.certificate, *self.certificate_chain = profile.chain
            self.certificate_private_key = signer

    def export(self, label: bytes, length: int) -> bytes:
        """Keying material for an empty context (RFC 8446, section 7.5)."""
        algorithm, empty = self.key_schedule.algorithm, self.key_schedule.hash_empty_value
        secret = tls.hkdf_expand_label(algorithm, self._exporter_secret, label, empty, algorithm.digest_size)
        return tls.hkdf_expand_label(algorithm, secret, b"exporter", empty, length)

    def _client_send_hello(self, output_buf: Buffer) -> None:
        hello = tls.ClientHello(
            random=self.client_random,
            legacy_session_id=b"",
            cipher_suites=[self._profile.suite],
            legacy_compression_methods=[tls.CompressionMethod.NULL],
            alpn_protocols=[self._profile.alpn],
            key_share=[(self._exchange.group, self._exchange.share)],
            signature_algorithms=[ML_DSA_87],
            supported_groups=[self._exchange.group],
            supported_versions=[tls.TLS_VERSION_1_3],
            other_extensions=self.handshake_extensions,
        )
        self.key_schedule.extract(None)
        with tls.push_message(self.key_schedule, output_buf):
            tls.push_client_hello(output_buf, hello)
        self._set_state(tls.State.CLIENT_EXPECT_SERVER_HELLO)

    def _client_handle_hello(self, input_buf: Buffer, output_buf: Buffer) -> None:
        hello = tls.pull_server_hello(input_buf)
        group, share = hello.key_share or (None, b"")
        offered = (tls.TLS_VERSION_1_3, self._profile.suite, self._exchange.group)
        if (hello.supported_version, hello.cipher_suite, group) != offered:
            raise tls.AlertIllegalParameter("the server selected a version, suite or group that was not offered")
        self.key_schedule.update_hash(input_buf.data)
        self.key_schedule.extract(self._exchange.secret(share))
        self._setup_traffic_protection(tls.Direction.DECRYPT, tls.Epoch.HANDSHAKE, b"s hs traffic")
        self._setup_traffic_protection(tls.Direction.ENCRYPT, tls.Epoch.HANDSHAKE, b"c hs traffic")
        self._set_state(tls.State.CLIENT_EXPECT_ENCRYPTED_EXTENSIONS)

    def _check_certificate_verify_signature(self, verify: tls.CertificateVerify) -> None:
        assert self._peer_certificate, "Certificate precedes CertificateVerify"
        key = self._peer_certificate.public_key()
        if verify.algorithm != ML_DSA_87 or not isinstance(key, mldsa.MLDSA87PublicKey):
            raise tls.AlertIllegalParameter("the server does not sign with ML-DSA-87")
        try:
            key.verify(verify.signature, self.key_schedule.certificate_verify_data(tls.SERVER_CONTEXT_STRING))
        except InvalidSignature as error:
            raise tls.AlertDecryptError("the server's signature is invalid") from error
        self._profile.verify([self._peer_certificate, *self._peer_certificate_chain])

    def _signature_algorithms_for_private_key(self) -> list[Any]:
        return [ML_DSA_87]

    def _setup_traffic_protection(self, direction: tls.Direction, epoch: tls.Epoch, label: bytes) -> None:
        # Both secrets are derived from the transcript up to the server's Finished.
        if label == b"s ap traffic":
            self._exporter_secret = self.key_schedule.derive_secret(b"exp master")
        super()._setup_traffic_protection(direction, epoch, label)


class Connection(QuicConnection):
    """A QUIC client whose handshake follows a `Profile`."""

    tls: Context

    def __init__(self, profile: Profile) -> None:
        super().__init__(configuration=QuicConfiguration(supported_versions=[QuicProtocolVersion.VERSION_1]))
        self._profile = profile

    def _initialize(self, peer_cid: bytes) -> None:
        super()._initialize(peer_cid)
        original, self.tls = self.tls, Context(self._profile)
        self.tls.handshake_extensions = original.handshake_extensions
        self.tls.alpn_cb = original.alpn_cb
        self.tls.update_traffic_key_cb = original.update_traffic_key_cb
        self._crypto_buffers = {epoch: Buffer(capacity=FLIGHT_BYTES_MAX) for epoch in self._crypto_buffers}
