"""HTTP requests and secrets on the fake node."""

import re
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar

import pytest

from caxton import CallError, Denied, Failed, FetchError, Message, Response, fetch, kv, secret, secret_placeholder
from caxton.fake import Node, Request, message, response

API = "https://api.example.com"

T = TypeVar("T")


def in_reaction(node: Node, run: Callable[[], T]) -> T:
    """The value of a function that runs in a reaction."""
    values: list[T] = []
    node.deliver(lambda _: values.append(run()), message())
    return values[0]


def fetch_on(node: Node, url: str, **options: Any) -> Response:
    return in_reaction(node, lambda: fetch(url, **options))


def test_response_has_its_status_headers_in_any_case_text_and_json() -> None:
    node = Node()
    cookies = [("Set-Cookie", "a=1"), ("set-cookie", "b=2")]
    node.on_fetch(API, response(status=404, headers=cookies, json={"é": 1}), "\ufeff[2]")
    missing = fetch_on(node, API)
    assert (missing.status, missing.ok, missing.text(), missing.json()) == (404, False, '{"é":1}', {"é": 1})
    assert missing.headers.get_all("SET-COOKIE") == ["a=1", "b=2"]
    assert (missing.headers["Set-cookie"], missing.headers.get("etag")) == ("a=1, b=2", None)
    assert list(missing.headers) == ["set-cookie", "content-type"]
    for found in (fetch_on(node, API), fetch_on(node, API)):
        assert (found.ok, found.json()) == (True, [2])


def test_request_is_a_post_only_with_a_body_and_json_keeps_a_given_type() -> None:
    node = Node()
    node.on_fetch(API, "")
    fetch_on(node, API)
    fetch_on(node, API, json="\ud83d", timeout=1.5)
    fetch_on(node, API, method="patch", json=[], headers={"Content-Type": "application/json-patch+json"})
    fetch_on(node, API, body="", timeout=timedelta(minutes=1))
    assert [(sent.method, sent.text(), sent.headers.get("content-type"), sent.timeout_ms) for sent in node.fetched] == [
        ("GET", "", None, None),
        ("POST", '"\\ud83d"', "application/json", 1_500),
        ("PATCH", "[]", "application/json-patch+json", None),
        ("POST", "", None, 60_000),
    ]


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"body": "a", "json": 1}, "not both"),
        ({"body": {}}, "expected str or bytes"),
        ({"json": float("nan")}, "not JSON compliant"),
        ({"timeout": -1}, "cannot be negative"),
        ({"headers": {"content-length": 1}}, "header `content-length`: expected str"),
        ({"headers": ["ab"]}, "pairs of a name and a value"),
    ],
)
def test_wrong_options_are_refused_before_the_node_sees_them(options: dict[str, Any], error: str) -> None:
    node = Node()
    with pytest.raises((TypeError, ValueError), match=error):
        fetch_on(node, API, **options)
    assert node.fetched == []


def test_patterns_match_as_rights_do_and_all_other_requests_are_denied() -> None:
    node = Node()
    node.on_fetch(f"GET,POST {API}/v1/*", "v1")
    node.on_fetch(f"{API}/v1/me", "me")
    node.on_fetch("https://*.example.org", "org")
    urls = [f"{API}/v1/a", "https://API.example.com:443/v1/me?a=1", f"{API}/v1/men", "https://a.example.org/b"]
    assert [fetch_on(node, url).text() for url in urls] == ["v1", "me", "v1", "org"]
    for url in (f"{API}/v2", f"{API}:8443/v1/a", "http://api.example.com/v1/a", "https://example.org"):
        with pytest.raises(FetchError, match=r"^denied"):
            fetch_on(node, url)
    with pytest.raises(FetchError, match=r"^denied"):
        fetch_on(node, f"{API}/v1/a", method="DELETE")
    assert len(node.fetched) == 9


@pytest.mark.parametrize("pattern", ["api.example.com", f"{API}/*/a", f"{API}/a?b", "https://*example.com", "https://"])
def test_malformed_patterns_are_refused(pattern: str) -> None:
    with pytest.raises(ValueError, match="expected one such as"):
        Node().on_fetch(pattern, "")


@pytest.mark.parametrize(
    ("url", "options"),
    [("/v1", {}), ("ftp://api.example.com", {}), (API, {"method": "GET /"}), (API, {"headers": {"a": "b\r\nc: d"}})],
)
def test_malformed_requests_are_invalid(url: str, options: dict[str, Any]) -> None:
    node = Node()
    node.on_fetch(API, "")
    with pytest.raises(FetchError, match=r"^invalid"):
        fetch_on(node, url, **options)


def test_uncaught_error_fails_the_reaction_as_failed_does_and_its_request_stands() -> None:
    def pays(_: Message) -> None:
        kv.set("paid", "yes")
        fetch(API)

    node = Node()
    node.on_fetch(API, FetchError("no-reply", "after 5 s"))
    with pytest.raises(Failed, match=r"^no-reply: after 5 s$") as raised:
        node.deliver(pays, message())
    assert not isinstance(raised.value, CallError)
    assert (node.keys(), node.log, len(node.fetched)) == ([], [], 1)


def test_redirects_are_followed_five_times_each_to_a_scripted_server() -> None:
    def hop(request: Request) -> Response:
        left = int(request.url[-1])
        return response(status=302, headers={"location": str(left - 1)}) if left else response("arrived")

    node = Node()
    node.on_fetch(f"{API}/echo", lambda request: f"{request.method} {request.text()}")
    node.on_fetch(f"{API}/moved", lambda request: response(status=int(request.body), headers={"location": "/echo"}))
    node.on_fetch(f"{API}/away", response(status=302, headers={"location": "https://example.org"}))
    node.on_fetch(f"{API}/hop/*", hop)
    echoes = [fetch_on(node, f"{API}/moved", body=body).text() for body in ("302", "303", "307")]
    assert echoes == ["GET ", "GET ", "POST 307"]
    assert fetch_on(node, f"{API}/away", follow_redirects=False).status == 302
    with pytest.raises(FetchError, match=r"^denied: redirect"):
        fetch_on(node, f"{API}/away")
    assert fetch_on(node, f"{API}/hop/5").text() == "arrived"
    with pytest.raises(FetchError, match="more than 5 redirects"):
        fetch_on(node, f"{API}/hop/6")


def test_placeholder_is_denied_wherever_its_secret_is_not_bound() -> None:
    def echo(request: Request) -> Response:
        return response(json=[dict(request.headers), request.text()])

    def assert_denied(reason: str, url: str, **options: Any) -> None:
        with pytest.raises(FetchError, match=f"^denied: .*{reason}"):
            fetch_on(node, url, **options)

    node = Node()
    node.set_secret("shop", "value", hosts=["api.example.com"])
    unbound = ["https://example.org", "http://api.example.com", f"{API}:8443"]
    for url in [API, *unbound]:
        node.on_fetch(url, echo)
    key = in_reaction(node, lambda: secret_placeholder("shop"))
    assert re.fullmatch("cxph_shop_[0-9a-f]{32}", key)
    bearer, note = {"Authorization": f"Bearer {key}"}, {"X-Note": key}
    assert fetch_on(node, API, headers=bearer).json() == [{"authorization": "Bearer value"}, ""]
    assert node.fetched[0].headers["authorization"] == f"Bearer {key}"
    for url in unbound:
        assert_denied("not bound to `http", url, headers=bearer)
    assert_denied("header `x-note`", API, headers=note)
    assert_denied("bodies", API, body=key)
    assert_denied("in a URL", f"{API}/?key={key}")
    node.set_secret("shop", "rotated", hosts=["*.example.com"], headers=["X-Note"], body=True)
    assert fetch_on(node, API, headers=note, body=key).json() == [{"x-note": "rotated"}, "rotated"]
    assert_denied("header `authorization`", API, headers=bearer)
    node.on_fetch(f"{API}/away", response(status=307, headers={"location": "https://example.org"}))
    assert fetch_on(node, f"{API}/away", headers={**note, "Cookie": "a"}).json() == [{}, ""]
    assert_denied("redirect: .*not bound to `http", f"{API}/away", body=key)


def test_value_is_masked_in_the_responses_of_its_hosts() -> None:
    node = Node()
    node.set_secret("shop", "8 bytes!", hosts=["api.example.com"])
    node.on_fetch("https://*", response("é 8 bytes!", headers={"etag": "8 bytes!"}))
    answer = fetch_on(node, API)
    assert (answer.headers["etag"], answer.text()) == ("[masked]", "é [masked]")
    assert fetch_on(node, "https://example.org").text() == "é 8 bytes!"


def test_placeholder_needs_a_grant_and_the_value_a_right_too() -> None:
    node = Node()
    node.set_secret("shop", "key")
    with pytest.raises(Denied):
        in_reaction(node, lambda: secret("shop"))
    node.set_secret("shop", "key", allow_raw=True)
    assert in_reaction(node, lambda: secret("shop")) == b"key"
    with pytest.raises(Denied):
        in_reaction(node, lambda: secret("bank"))
    with pytest.raises(Denied):
        in_reaction(node, lambda: secret_placeholder("bank"))


def test_a_reaction_makes_1000_external_calls_and_a_migration_none() -> None:
    class Endless:
        state_format = 2

        def handle(self, message: Message) -> None:
            while True:
                fetch(API)

        def migrate(self, from_format: int, cursor: str | None) -> None:
            fetch(API)

    node = Node()
    node.on_fetch(API, "")
    with pytest.raises(FetchError, match=r"^quota: .*external_calls"):
        node.deliver(Endless, message())
    with pytest.raises(FetchError, match=r"^denied"):
        node.migrate(Endless, 1)
    assert len(node.fetched) == 1000
