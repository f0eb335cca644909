"""The nodes, the credential and the trusted root of a client, from its arguments or the environment."""

from __future__ import annotations

import codecs
import os
import re
import ssl
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

FilePath = str | os.PathLike[str]

LOOPBACK = ("localhost", "127.0.0.1", "::1")


def node_urls(nodes: str | Sequence[str] | None) -> list[str]:
    if nodes is None:
        nodes = os.environ.get("CAXTON_SERVER", "")
    if isinstance(nodes, str):
        nodes = nodes.replace(",", " ").split()
    if not nodes:
        raise ValueError("no node: pass the URLs of the nodes, or set CAXTON_SERVER")
    return list(dict.fromkeys(_node_url(node, number) for number, node in enumerate(nodes, 1)))


def _node_url(text: str, number: int) -> str:
    # SECURITY: the error does not quote the text, which can be a key in the wrong place, or contain a password.
    invalid = ValueError(f"node {number}: expected a URL such as https://node-1.example:8443, without user or query")
    try:
        url = urlsplit(text.strip())
        has_address = bool(url.hostname) and url.port != 0
    except ValueError:
        raise invalid from None
    if url.scheme not in ("https", "http") or not has_address or "@" in url.netloc or url.query or url.fragment:
        raise invalid
    if url.scheme == "http" and url.hostname not in LOOPBACK:
        raise ValueError(f"node {number}: http would send the API key unencrypted; use https")
    return f"{url.scheme}://{url.netloc}{url.path.rstrip('/')}"


def authorization(api_key: str | None, api_key_file: FilePath | None) -> str:
    """The value of the header `Authorization`."""
    if api_key_file is not None:
        if api_key is not None:
            raise ValueError("expected `api_key` or `api_key_file`, not both")
        api_key = _read_text(api_key_file)
    key = (os.environ.get("CAXTON_API_KEY", "") if api_key is None else api_key).strip()
    if not key:
        raise ValueError("no API key: pass `api_key` or `api_key_file`, or set CAXTON_API_KEY")
    if not re.fullmatch(r"[!-~]+", key):
        raise ValueError("the API key contains spaces, line breaks or characters that are not ASCII")
    return f"Bearer {key}"


def tls_context(ca_file: FilePath | None) -> ssl.SSLContext:
    """Trusts only the roots of the file; without one, those of the system."""
    path = ca_file or os.environ.get("CAXTON_CA_FILE")
    if not path:
        return ssl.create_default_context()
    context, roots = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), 0
    for root in re.findall(r"-----BEGIN CERTIFICATE-----[\sA-Za-z0-9+/=]*-----END CERTIFICATE-----", _read_text(path)):
        try:
            context.load_verify_locations(cadata=root)
            roots += 1
        except ssl.SSLError:
            continue  # A cluster's file also has roots with ML-DSA, which an older OpenSSL may refuse.
    if roots == 0:
        raise ValueError(f"`{path}` contains no certificate in PEM; `caxton console certificate` prints one")
    return context


def _read_text(path: FilePath) -> str:
    """PowerShell's `>` writes UTF-16, and Notepad can add a byte order mark."""
    data = Path(path).read_bytes()
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_wide else "utf-8-sig", errors="replace")
