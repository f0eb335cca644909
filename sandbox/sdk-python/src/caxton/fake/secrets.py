"""The secrets that were granted to the agent under test, and their placeholders."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import TypeVar
from urllib.parse import urlsplit

from ..errors import Denied, FetchError
from ..http import Headers, Request, Response

_PLACEHOLDER_PREFIX = "cxph_"

HEADERS = ("authorization", "x-api-key", "api-key")
"""The headers in which a node replaces a placeholder by default."""

_CREDENTIALS = (*HEADERS, "cookie")
"""The headers that a node drops at a redirect to another origin."""

_MASKED_BYTES_MIN = 8
"""A node accepts a shorter value only for a public secret, which it does not mask."""

_Content = TypeVar("_Content", Request, Response)


def is_host(pattern: str, host: str) -> bool:
    """Whether a host matches a name, `*.name` or `*`."""
    return host.endswith(pattern[1:]) if pattern.startswith("*") else host == pattern


def origin_of(text: str) -> tuple[str, str, int]:
    """Scheme, host and port of a URL or of a secret's host."""
    parts = urlsplit(text if "://" in text else f"https://{text}")
    return parts.scheme, parts.hostname or "", parts.port or (80 if parts.scheme == "http" else 443)


@dataclass(frozen=True)
class Secret:
    """A secret with the servers and the parts of a request to which it is bound."""

    value: bytes
    placeholder: str
    origins: frozenset[tuple[str, str, int]]
    headers: frozenset[str]
    body: bool
    allow_raw: bool

    def is_bound_to(self, url: str) -> bool:
        scheme, host, port = origin_of(url)
        return any((bound[0], bound[2]) == (scheme, port) and is_host(bound[1], host) for bound in self.origins)

    def refusal(self, request: Request) -> str | None:
        """Why a node would not insert this secret in the request."""
        if self.placeholder in request.url:
            return "is never inserted in a URL"
        names = [name for name, text in request.headers.pairs if self.placeholder in text]
        is_in_body = self.placeholder.encode() in request.body
        if (names or is_in_body) and not self.is_bound_to(request.url):
            return "is not bound to `{}://{}:{}`".format(*origin_of(request.url))
        if unbound := [name for name in names if name not in self.headers]:
            return f"is not bound to the header `{unbound[0]}`"
        return "is not bound to bodies" if is_in_body and not self.body else None


class Secrets:
    """The granted secrets."""

    def __init__(self) -> None:
        self._granted: dict[str, Secret] = {}

    def add(
        self, name: str, value: bytes, hosts: Iterable[str], headers: Iterable[str], *, body: bool, allow_raw: bool
    ) -> None:
        if isinstance(hosts, str) or isinstance(headers, str):
            raise TypeError("`hosts` and `headers` are lists of texts, not one text")
        placeholder = f"{_PLACEHOLDER_PREFIX}{name}_{sha256(name.encode()).hexdigest()[:32]}"
        self._granted[name] = Secret(
            value, placeholder, frozenset(map(origin_of, hosts)), frozenset(map(str.lower, headers)), body, allow_raw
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

    def without_credentials(self, request: Request) -> Request:
        """The request after a redirect to another origin."""
        kept = [
            (name, text)
            for name, text in request.headers.pairs
            if name not in _CREDENTIALS and not any(secret.placeholder in text for secret in self._granted.values())
        ]
        return replace(request, headers=Headers(kept))

    def inserted(self, request: Request, context: str) -> Request:
        """The request as its server receives it. It is `denied` if a placeholder is where its secret is not bound.
        `context` is the start of a refusal's reason."""
        for name, secret in self._granted.items():
            if refusal := secret.refusal(request):
                raise FetchError("denied", f"{context}secret `{name}` {refusal}")
            request = _replaced(request, secret.placeholder.encode(), secret.value)
        return request

    def masked(self, response: Response, url: str) -> Response:
        """Masks the values of the secrets that are bound to the server of `url`."""
        for secret in self._granted.values():
            if len(secret.value) >= _MASKED_BYTES_MIN and secret.is_bound_to(url):
                response = _replaced(response, secret.value, b"[masked]")
        return response


def _replaced(content: _Content, old: bytes, new: bytes) -> _Content:
    """Replaces bytes in the values of the headers and in the body."""
    pairs = [(name, text.encode().replace(old, new).decode(errors="replace")) for name, text in content.headers.pairs]
    return replace(content, headers=Headers(pairs), body=content.body.replace(old, new))
