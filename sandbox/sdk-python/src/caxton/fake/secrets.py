"""The secrets that were granted to the agent under test, and their placeholders."""

from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256

from ..errors import Denied
from ..http import Headers

_PLACEHOLDER_PREFIX = "cxph_"

HEADERS = ("authorization", "x-api-key", "api-key")
"""The headers in which a node replaces a placeholder by default."""


def is_host(pattern: str, host: str) -> bool:
    """Whether a host matches a name, `*.name` or `*`."""
    return host.endswith(pattern[1:]) if pattern.startswith("*") else host == pattern


@dataclass(frozen=True)
class Secret:
    """A secret with the hosts and headers to which it is bound."""

    value: bytes
    placeholder: str
    hosts: frozenset[str]
    headers: frozenset[str]
    allow_raw: bool


class Secrets:
    """The granted secrets."""

    def __init__(self) -> None:
        self._granted: dict[str, Secret] = {}

    def add(self, name: str, value: bytes, hosts: Iterable[str], headers: Iterable[str], allow_raw: bool) -> None:
        if isinstance(hosts, str) or isinstance(headers, str):
            raise TypeError("`hosts` and `headers` are lists of texts, not one text")
        placeholder = f"{_PLACEHOLDER_PREFIX}{name}_{sha256(name.encode()).hexdigest()[:32]}"
        self._granted[name] = Secret(
            value, placeholder, frozenset(map(str.lower, hosts)), frozenset(map(str.lower, headers)), allow_raw
        )

    def get(self, name: str) -> Secret:
        if name not in self._granted:
            raise Denied(f"secret `{name}` is not granted; `node.set_secret` grants it")
        return self._granted[name]

    def raw_value(self, name: str) -> bytes:
        secret = self.get(name)
        if not secret.allow_raw:
            raise Denied(f"the right `secret {name}` is missing; `allow_raw=True` of `node.set_secret` adds it")
        return secret.value

    def has_placeholder_in(self, text: str) -> bool:
        return any(secret.placeholder in text for secret in self._granted.values())

    def replaced_in(self, headers: Headers, host: str, port: int) -> Headers:
        """The headers as a server receives them."""
        pairs = list(headers.pairs)
        for secret in self._granted.values():
            if any(is_host(bound, host) or is_host(bound, f"{host}:{port}") for bound in secret.hosts):
                value = secret.value.decode(errors="replace")
                pairs = [
                    (name, text.replace(secret.placeholder, value) if name in secret.headers else text)
                    for name, text in pairs
                ]
        return Headers(pairs)
