"""Scripted HTTP servers. No request leaves the process."""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from ..errors import FetchError
from ..http import HeaderFields, Request, Response, content_of
from .script import Script
from .secrets import Secrets, is_host, origin_of

_REDIRECTS_MAX = 5
"""The redirects that a node follows for one request."""

_REDIRECT_STATUSES = (301, 302, 303, 307, 308)
_DEFAULT_PORTS = {"http": 80, "https": 443}

_TOKEN = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
"""A method or the name of a header: RFC 9110, section 5.6.2."""

_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_PATTERN = re.compile(r"(?:([a-z,]+) +)?(https?://(?:\*(?=[.:/]|$))?[^\s/*?#]*)(/[^\s*?#]*\*?)?", re.IGNORECASE)

_Answer = str | bytes | Response

FetchResponder = _Answer | FetchError | Callable[[Request], _Answer | FetchError]
"""A body, a `response(…)`, an error, or a function that returns one. It receives the request as a server does: with the
values of secrets in place of their placeholders."""


def response(
    body: str | bytes | None = None, *, status: int = 200, headers: HeaderFields | None = None, json: object = None
) -> Response:
    """A response for `Node.on_fetch`."""
    fields, content = content_of(headers, body, json)
    return Response(status=status, headers=fields, body=content)


class _Target(NamedTuple):
    """The parts of a URL that a right names."""

    scheme: str
    host: str
    port: int
    path: str


class _Pattern:
    """`[METHODS] URL`, see `Node.on_fetch`."""

    def __init__(self, pattern: str) -> None:
        found = _PATTERN.fullmatch(pattern)
        origin = _target_of(found[2]) if found else None
        if found is None or origin is None:
            raise ValueError(f"pattern `{pattern}`: expected one such as `GET,POST https://api.example.com/v1/*`")
        self._methods = found[1].upper().split(",") if found[1] else None
        self._origin = origin
        self._path: str = found[3] or "/*"

    def matches(self, method: str, target: _Target) -> bool:
        return (
            (self._methods is None or method in self._methods)
            and (target.scheme, target.port) == (self._origin.scheme, self._origin.port)
            and is_host(self._origin.host, target.host)
            and (target.path.startswith(self._path[:-1]) if self._path.endswith("*") else target.path == self._path)
        )


class Servers:
    """The scripted servers, and the requests of the agent."""

    def __init__(self, secrets: Secrets) -> None:
        self.fetched: list[Request] = []
        self._routes: list[tuple[_Pattern, Script[Request, _Answer]]] = []
        self._secrets = secrets

    def add(self, pattern: str, responders: Sequence[FetchResponder]) -> None:
        self._routes.insert(0, (_Pattern(pattern), Script[Request, _Answer](responders)))

    def fetch(self, request: Request) -> Response:
        self.fetched.append(request)
        _check_request(request)
        for redirects in range(_REDIRECTS_MAX + 1):
            answer = self._exchange(request, "redirect: " if redirects else "")
            following = _redirected(request, answer) if request.follow_redirects else None
            if following is None:
                return answer
            is_same_origin = _target_of(following.url) and origin_of(following.url) == origin_of(request.url)
            request = following if is_same_origin else self._secrets.without_credentials(following)
        raise FetchError("failed", f"more than {_REDIRECTS_MAX} redirects")

    def _exchange(self, request: Request, context: str) -> Response:
        """The response to one request. `context` is the start of a refusal's reason."""
        method, url = request.method, request.url
        target = _target_of(url)
        if target is None:
            raise FetchError("invalid", f"{context}`{url}` is not an HTTP or HTTPS URL")
        script = next((script for pattern, script in self._routes if pattern.matches(method, target)), None)
        if script is None:
            raise FetchError("denied", f"{context}`{method} {url}` matches no pattern of `node.on_fetch`")
        answer = script.answer(self._secrets.inserted(request, context))
        if not isinstance(answer, (str, bytes, Response)):
            raise TypeError(f"expected a body or `response(…)`, not {type(answer).__name__}")
        return self._secrets.masked(answer if isinstance(answer, Response) else response(answer), url)


def _target_of(url: str) -> _Target | None:
    """The parts of an HTTP or HTTPS URL. `None` for any other text."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        return None
    if parts.scheme not in _DEFAULT_PORTS or not parts.hostname:
        return None
    return _Target(parts.scheme, parts.hostname, port or _DEFAULT_PORTS[parts.scheme], parts.path or "/")


def _check_request(request: Request) -> None:
    if not _TOKEN.fullmatch(request.method):
        raise FetchError("invalid", f"malformed method `{request.method}`")
    for name, value in request.headers.pairs:
        if not _TOKEN.fullmatch(name) or _CONTROL.search(value):
            raise FetchError("invalid", f"malformed header `{name}`")


def _redirected(request: Request, answer: Response) -> Request | None:
    """The request that follows a redirect (RFC 9110, section 15.4). `None` for any other response."""
    if answer.status not in _REDIRECT_STATUSES or "location" not in answer.headers:
        return None
    following = replace(request, url=urljoin(request.url, answer.headers["location"]))
    becomes_get = request.method != "HEAD" if answer.status == 303 else answer.status < 303 and request.method == "POST"
    return replace(following, method="GET", body=b"") if becomes_get else following
