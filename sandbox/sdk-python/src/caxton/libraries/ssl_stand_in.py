"""The module `ssl` in a compiled program. Packages import it and configure contexts, but the node makes the connections."""

from enum import IntEnum
from typing import Any

OPENSSL_VERSION = "OpenSSL is absent: the node makes TLS connections"
OPENSSL_VERSION_INFO = (3, 0, 0, 0, 0)
CERT_NONE, CERT_OPTIONAL, CERT_REQUIRED = range(3)
PROTOCOL_TLS, PROTOCOL_TLS_CLIENT = 2, 16
HAS_SNI = True


class Purpose(IntEnum):
    SERVER_AUTH = 1
    CLIENT_AUTH = 2


class SSLError(OSError): ...


class SSLCertVerificationError(SSLError, ValueError): ...


class SSLEOFError(SSLError): ...


class SSLSyscallError(SSLError): ...


class SSLWantReadError(SSLError): ...


class SSLWantWriteError(SSLError): ...


class SSLZeroReturnError(SSLError): ...


CertificateError = SSLCertVerificationError


class SSLSocket: ...


class SSLObject: ...


class MemoryBIO: ...


class SSLContext:
    """The node's settings `egress` decide which servers are trusted."""

    check_hostname = True
    verify_mode = CERT_REQUIRED
    post_handshake_auth = None
    options = 0

    def __init__(self, *_: Any, **__: Any) -> None: ...

    def _ignore(self, *_: Any, **__: Any) -> None: ...

    load_default_certs = load_verify_locations = set_alpn_protocols = set_ciphers = _ignore

    def _refuse(self, *_: Any, **__: Any) -> None:
        raise SSLError("a program makes no TLS connections and has no client certificates: the node makes its requests")

    load_cert_chain = wrap_bio = wrap_socket = _refuse


create_default_context = _create_default_https_context = _create_stdlib_context = SSLContext
