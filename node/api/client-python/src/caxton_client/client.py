"""The operations of the client. Each one may be sent to several nodes, and takes effect once."""

from __future__ import annotations

import math
import re
import time
import uuid
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, ClassVar, Literal, Self, TypedDict, Unpack
from urllib.parse import quote, urlencode

from . import settings
from .attempts import Attempts, Nodes
from .errors import ApiError, CaxtonError, NoResponse, ReplyExpired, Timeout
from .records import Approval, Item, Message, Page, Run, Sent, encode_content
from .streams import AsyncStream
from .transport import AsyncTransport, BlockingTransport, Request, Transport

WAIT_SECONDS_MAX = 600.0
"""The limit of the API for `wait_ms`."""

ATTEMPT_SECONDS = 10.0
"""How long a repeatable request waits on one node. A node that hangs delays a call by this and `GRACE_SECONDS`."""

GRACE_SECONDS = 5.0

MISSING_RUN_SECONDS_MAX = 10.0
"""A run is not found while its agent moves to another partition."""

POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.05, 5.0


class MessageOptions(TypedDict, total=False):
    idempotency_key: str | None
    """Messages with the same key are handled once. The default is a new one for each call."""
    durable: bool
    """`False` sends at most once, and repeats only a request that has not left."""
    conversation: str | None
    performative: str
    content_type: str
    timeout: float | None
    """In seconds, with all retries; `math.inf` for none."""


class AsyncClient:
    """A client of one cluster, for one event loop."""

    _transport_type: ClassVar[type[AsyncTransport | BlockingTransport]] = AsyncTransport

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        api_key: str | None = None,
        api_key_file: settings.FilePath | None = None,
        ca_file: settings.FilePath | None = None,
        timeout: float = 60,
    ) -> None:
        """The defaults are the variables `CAXTON_SERVER`, `CAXTON_API_KEY` and `CAXTON_CA_FILE`."""
        self._nodes = Nodes(settings.node_urls(nodes))
        self._timeout = timeout
        authorization = settings.authorization(api_key, api_key_file)
        self._transport: Transport = self._transport_type(authorization, settings.tls_context(ca_file))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections."""
        await self._transport.close()

    async def send(self, to: str, content: Any = "", **options: Unpack[MessageOptions]) -> Sent:
        """Returns when the message is accepted. `content` is text, bytes, or any other value as JSON."""
        request, attempts = self._message("/api/v1/messages", to, content, options)
        sent = await self._call(request, attempts)
        return Sent(sent["message"], sent["conversation"], sent["trace"], request.headers.get("idempotency-key"))

    async def ask(self, to: str, content: Any = "", **options: Unpack[MessageOptions]) -> Message:
        """Sends a message and returns its reply. Raises `AgentError` for `failure`, `refuse` and `not-understood`."""
        request, attempts = self._message("/api/v1/messages", to, content, options)
        is_durable = "idempotency-key" in request.headers
        sent = await self._call(request, attempts, wait=ATTEMPT_SECONDS if is_durable else WAIT_SECONDS_MAX)
        if not sent.get("answer"):
            raise ReplyExpired("the message was handled earlier, and its reply is no longer stored")
        return Message.parse(sent["answer"]).checked()

    def stream(
        self, to: str, content: Any = "", *, after: str | None = None, **options: Unpack[MessageOptions]
    ) -> AsyncStream:
        """As `ask`, with the parts of the reply. The first read sends the message. `timeout` applies to each event."""
        if after and not options.get("idempotency_key"):
            raise ValueError("`after` needs the `idempotency_key` of the stream that it continues")
        request, attempts = self._message("/api/v1/replies/stream", to, content, options)
        return AsyncStream(self._transport, attempts, _waiting(request, WAIT_SECONDS_MAX), after, self._is_run)

    def stream_run(self, run: str, *, after: str | None = None, timeout: float | None = None) -> AsyncStream:
        """The parts of a run from its start, or after an `event_id`. Also works when the run has ended."""
        request = Request("GET", _path("runs", run, "stream"))
        return AsyncStream(self._transport, self._attempts(timeout), request, after, self._is_run)

    async def get_run(self, run: str) -> Run:
        return Run.parse(await self._call(Request("GET", _path("runs", run))))

    async def wait_run(
        self, run: str, *, until: Literal["ended", "waiting"] = "ended", timeout: float | None = None
    ) -> Run:
        """Returns the run when it has ended, however that was; with `until="waiting"` also when it waits."""
        if until not in ("ended", "waiting"):
            raise ValueError(f"until: expected `ended` or `waiting`, not `{until}`")
        attempts, path, begun = self._attempts(timeout), _path("runs", run), time.monotonic()
        seen_at: float | None = None
        while True:
            try:
                found = Run.parse(await self._call(Request("GET", f"{path}?brief=true"), attempts))
                if found.state == until:
                    # The brief form lacks the approvals.
                    found = Run.parse(await self._call(Request("GET", path), attempts))
                if found.has_ended or found.state == until:
                    return found
                seen_at = time.monotonic()
            except ApiError as error:
                if error.status != 404 or seen_at is None or time.monotonic() - seen_at > MISSING_RUN_SECONDS_MAX:
                    raise
            if attempts.seconds_left == 0:
                raise Timeout(f"run {run} is still `{found.state}` after {attempts.timeout:g} s")
            pause = min(max((time.monotonic() - begun) / 4, POLL_SECONDS_MIN), POLL_SECONDS_MAX)
            await self._transport.sleep(min(pause, attempts.seconds_left))

    async def list_runs(
        self,
        *,
        tenant: str | None = None,
        agent: str | None = None,
        entity: str | None = None,
        state: str | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> Page[Run]:
        """The newest first, without queued ones."""
        query = {"tenant": tenant, "agent": agent, "entity": entity, "state": state, "limit": limit, "cursor": cursor}
        return await self._page("runs", query, Run.parse)

    async def cancel_run(
        self, run: str, *, reason: str | None = None, message: str | None = None, force: bool = False
    ) -> None:
        """Returns when the cancellation is stored. `reason` is a note for the audit log, and `message` is for the
        program and the sender. `force` does not let the program compensate."""
        body = {"reason": reason, "message": message, "force": force}
        await self._call(Request("POST", _path("runs", run, "cancel"), body))

    async def resolve_promise(self, run: str, name: str, content: Any = "") -> None:
        """The run must have started the promise. Its first value stands."""
        await self._call(Request("POST", _path("runs", run, "promises", name), encode_content(content)[0]))

    async def get_receipt(self, run: str) -> dict[str, Any]:
        """The statement of an ended run, with its proof from the audit log."""
        return await self._call(Request("GET", _path("runs", run, "receipt")))

    async def list_approvals(
        self,
        *,
        tenant: str | None = None,
        agent: str | None = None,
        entity: str | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> Page[Approval]:
        """The pending approvals that this key may decide, without their contents."""
        query = {"tenant": tenant, "agent": agent, "entity": entity, "limit": limit, "cursor": cursor}
        return await self._page("approvals", query, Approval.parse)

    async def get_approval(self, approval: str) -> Approval:
        """With the exact content of the held call."""
        return Approval.parse(await self._call(Request("GET", _path("approvals", approval))))

    async def approve(self, approval: Approval | str, *, reason: str | None = None) -> Approval:
        """Given an `Approval` instead of an id, the node approves only a call with its digest."""
        return await self._decide(approval, {"reason": reason}, is_approved=True)

    async def refuse(
        self, approval: Approval | str, *, reason: str | None = None, message: str | None = None
    ) -> Approval:
        """The held call fails as `denied`, with `message`. `reason` is a note for the audit log and for approvers."""
        return await self._decide(approval, {"reason": reason, "message": message}, is_approved=False)

    async def _decide(self, approval: Approval | str, texts: dict[str, str | None], *, is_approved: bool) -> Approval:
        name, digest = (approval, None) if isinstance(approval, str) else (approval.id, approval.digest)
        path, attempts = _path("approvals", name, "approve" if is_approved else "refuse"), self._attempts(None)
        try:
            return Approval.parse(await self._call(Request("POST", path, {**texts, "digest": digest}), attempts))
        except ApiError as error:
            if error.status != 409 or not attempts.may_have_arrived:
                raise
            # The conflict can be with the same decision, whose response was lost.
            caller = (await self._call(Request("GET", _path("whoami"))))["principal"]
            found = await self.get_approval(name)
            is_own = any((one.by, one.approved) == (caller, is_approved) for one in found.decisions)
            if is_own and digest in (None, found.digest):
                return found
            raise

    async def _is_run(self, message: str) -> bool:
        try:
            await self._call(Request("GET", _path("runs", message) + "?brief=true"))
        except ApiError as error:
            if error.status != 404:
                raise
            return False
        return True

    async def _page(self, kind: str, query: dict[str, Any], parse: Callable[[dict[str, Any]], Item]) -> Page[Item]:
        attempts = self._attempts(None)
        missing: set[str] = set()
        while True:
            given = urlencode({name: value for name, value in query.items() if value is not None}, quote_via=quote)
            page = await self._call(Request("GET", f"{_path(kind)}?{given}".rstrip("?")), attempts)
            missing.update(page.get("missing_nodes", []))
            # A node searches a bounded number of items for a page, which can therefore be empty before the last.
            if page["items"] or not page.get("next") or attempts.seconds_left == 0:
                return Page([parse(item) for item in page["items"]], page.get("next"), sorted(missing))
            query = {**query, "cursor": page["next"]}

    def _attempts(self, timeout: float | None, *, is_repeatable: bool = True) -> Attempts:
        return Attempts(self._nodes, self._timeout if timeout is None else timeout, is_repeatable=is_repeatable)

    def _message(self, path: str, to: str, content: Any, options: MessageOptions) -> tuple[Request, Attempts]:
        if unknown := options.keys() - MessageOptions.__optional_keys__:
            known = ", ".join(sorted(MessageOptions.__optional_keys__))
            raise TypeError(f"unknown option `{min(unknown)}`; expected one of {known}")
        key, is_durable = options.get("idempotency_key"), options.get("durable", True)
        if key is not None and not is_durable:
            raise ValueError("a message with an `idempotency_key` is durable")
        if key is not None and not (isinstance(key, str) and re.fullmatch(r"[!-~]{1,128}", key)):
            raise ValueError("idempotency_key: expected 1 to 128 visible ASCII characters")
        fields, content_type = encode_content(content)
        body = {
            "to": to,
            **fields,
            "content_type": options.get("content_type", content_type),
            "performative": options.get("performative"),
            "conversation": options.get("conversation"),
            "delivery": "at-least-once" if is_durable else "at-most-once",
        }
        headers = {"idempotency-key": key or str(uuid.uuid4())} if is_durable else {}
        return Request("POST", path, body, headers), self._attempts(options.get("timeout"), is_repeatable=is_durable)

    async def _call(self, request: Request, attempts: Attempts | None = None, wait: float = 0) -> dict[str, Any]:
        """The document of the first successful response. With `wait`, each request waits that long for a reply."""
        attempts = attempts or self._attempts(None)
        try:
            while True:
                seconds = min(wait or ATTEMPT_SECONDS, attempts.seconds_left)
                sent = _waiting(request, seconds) if wait else request
                silence = min(seconds + GRACE_SECONDS, attempts.seconds_left + 1)
                try:
                    async with self._transport.open(attempts.node, sent, silence) as response:
                        return await response.document()
                except (ApiError, NoResponse) as error:
                    await self._transport.sleep(attempts.failed(error))
        except CaxtonError as error:
            error.idempotency_key = request.headers.get("idempotency-key")
            raise


def _waiting(request: Request, seconds: float) -> Request:
    return replace(request, body={**(request.body or {}), "wait_ms": max(math.ceil(seconds * 1000), 1)})


def _path(*segments: str) -> str:
    for segment in segments:
        # SECURITY: these would change the path, also when they are escaped.
        if not isinstance(segment, str) or segment in ("", ".", ".."):
            raise ValueError(f"expected an id or a name, not `{segment}`")
    return "/api/v1/" + "/".join(quote(segment, safe="") for segment in segments)
