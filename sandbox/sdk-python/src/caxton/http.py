"""HTTP requests, which the node makes for a program."""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from .host import current
from .messages import milliseconds, to_bytes, to_json, to_text

HeaderFields = Mapping[str, str] | Iterable[tuple[str, str]]
"""Headers as an argument. Pairs can repeat a name."""


class Headers(Mapping[str, str]):
    """Headers by name. Lookups ignore case, and join the values of a repeated header with `, `."""

    def __init__(self, fields: HeaderFields = ()) -> None:
        if isinstance(fields, Headers):
            fields = fields.pairs
        pairs = []
        for pair in fields.items() if isinstance(fields, Mapping) else fields:
            if not isinstance(pair, (tuple, list)) or len(pair) != 2:
                raise TypeError("headers: expected a mapping, or pairs of a name and a value")
            name, value = pair
            pairs.append((to_text(name, "the name of a header").lower(), to_text(value, f"header `{name}`")))
        self.pairs: tuple[tuple[str, str], ...] = tuple(pairs)
        """Each header, with its name in lower case."""

    def get_all(self, name: str) -> list[str]:
        """Each value of a header by itself, as `set-cookie` needs it."""
        return [value for found, value in self.pairs if found == name.lower()]

    def __getitem__(self, name: str) -> str:
        if values := self.get_all(name):
            return ", ".join(values)
        raise KeyError(name)

    def __iter__(self) -> Iterator[str]:
        return iter(dict(self.pairs))

    def __len__(self) -> int:
        return len(dict(self.pairs))

    def __repr__(self) -> str:
        return f"Headers({list(self.pairs)!r})"


@dataclass(frozen=True, kw_only=True)
class _Content:
    headers: Headers
    body: bytes

    def text(self) -> str:
        """The body as UTF-8, whichever charset the headers name. Wrong bytes become replacement characters."""
        return self.body.decode("utf-8-sig", errors="replace")

    def json(self) -> Any:
        """The body as a value. Raises `json.JSONDecodeError` if it is not JSON."""
        return json.loads(self.text())


@dataclass(frozen=True, kw_only=True)
class Request(_Content):
    """A request as the node receives it."""

    method: str
    url: str
    timeout_ms: int | None
    follow_redirects: bool


@dataclass(frozen=True, kw_only=True)
class Response(_Content):
    """A response with any status."""

    status: int

    @property
    def ok(self) -> bool:
        """Whether the status is 200 to 299."""
        return 200 <= self.status < 300


def fetch(
    url: str,
    *,
    method: str | None = None,
    headers: HeaderFields | None = None,
    body: str | bytes | None = None,
    json: object = None,
    timeout: float | timedelta | None = None,
    follow_redirects: bool = True,
) -> Response:
    """Makes an HTTP request and returns the response, with any status. Raises `FetchError` if the call fails. Needs a
    right `http METHODS URL`, and the world `connected-agent`.

    The default method is `POST` with `body` or `json`, and otherwise `GET`. `json` adds `content-type:
    application/json` unless the headers have a type. `timeout` is in seconds for the whole exchange; its default and
    maximum is the limit `wait`. The node follows up to five redirects, each of which a right must allow.

    The request leaves at once and stands if the reaction fails. Without a journal, a repeated reaction makes it again.
    """
    return current().external.fetch(request_of(url, method, headers, body, json, timeout, follow_redirects))


def request_of(
    url: str,
    method: str | None,
    headers: HeaderFields | None,
    body: str | bytes | None,
    json: object,
    timeout: float | timedelta | None,
    follow_redirects: bool,
) -> Request:
    """The request for the arguments of `fetch`."""
    if method is None:
        method = "GET" if body is None and json is None else "POST"
    fields, content = content_of(headers, body, json)
    return Request(
        method=to_text(method, "method").upper(),
        url=to_text(url, "url"),
        headers=fields,
        body=content,
        timeout_ms=None if timeout is None else milliseconds(timeout),
        follow_redirects=bool(follow_redirects),
    )


def content_of(headers: HeaderFields | None, body: str | bytes | None, value: object) -> tuple[Headers, bytes]:
    """The headers and the body for either a body or a value to encode as JSON."""
    fields = Headers(headers or ())
    if value is None:
        return fields, b"" if body is None else to_bytes(body)
    if body is not None:
        raise TypeError("expected `body` or `json`, not both")
    if "content-type" not in fields:
        fields = Headers([*fields.pairs, ("content-type", "application/json")])
    return fields, to_json(value).encode()
