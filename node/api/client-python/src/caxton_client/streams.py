"""A reply in parts, over any number of connections.

A node stores the parts of a run, and their events have ids of the form `EPOCH-COUNT`. A request with the last such id
continues after it. Other parts have plain numbers as ids, and are gone if no client was connected when they were sent.
A stream that may have missed one raises `PartsLost`, because a text with a gap would look complete.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import Any, Self

from .attempts import Attempts
from .errors import ApiError, CaxtonError, NoResponse, PartsLost, ReplyExpired
from .events import Event, EventParser
from .records import Message, Part, Reset
from .transport import Request, Transport, parse_object

STORED_ID = re.compile(r"[0-9]+-([0-9]+)")

SILENCE_SECONDS_MAX = 35.0
"""A node sends a comment every 15 s. After two that are missing, the next node is tried."""

NOT_STORED = "the stream was interrupted or repeated, and its parts are not stored: deploy the agent with a journal"


class AsyncStream:
    """Yields each `Part` once, and a `Reset` if earlier ones have become invalid."""

    def __init__(
        self,
        transport: Transport,
        attempts: Attempts,
        request: Request,
        after: str | None,
        is_run: Callable[[str], Awaitable[bool]],
    ) -> None:
        position = STORED_ID.fullmatch(after or "")
        if after and not position:
            raise ValueError("after: expected the `event_id` of a part of a run")
        self.idempotency_key = request.headers.get("idempotency-key")
        self.parts: list[Part] = []
        """The valid parts that this stream has received."""
        self.reply: Message | None = None
        """The final reply, once the stream has ended. A run need not have one."""
        self._transport, self._attempts, self._request, self._is_run = transport, attempts, request, is_run
        self._position = after or None
        self._skipped = int(position[1]) if position else 0
        self._has_ended = False
        self._events = self._follow()

    @property
    def text(self) -> str:
        """The text of `parts`."""
        return b"".join(part.content for part in self.parts).decode(errors="replace")

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Part | Reset:
        try:
            return await anext(self._events)
        except CaxtonError as error:
            error.idempotency_key = self.idempotency_key
            raise

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connection. The run continues."""
        await self._events.aclose()

    async def _follow(self) -> AsyncGenerator[Part | Reset]:
        self._attempts.restart()
        while True:
            try:
                async with aclosing(self._connect()) as events:
                    async for event in events:
                        if found := await self._accept(event):
                            yield found
                            self._attempts.restart()
                        if self._has_ended:
                            return
            except (ApiError, NoResponse) as error:
                if self._has_ended:
                    raise
                pause = self._attempts.failed(error)
                if self.parts and self._position is None:
                    raise PartsLost(NOT_STORED) from error
                await self._transport.sleep(pause)

    async def _connect(self) -> AsyncGenerator[Event]:
        attempts, request = self._attempts, self._request
        if self._position:
            request = replace(request, headers={**request.headers, "last-event-id": self._position})
        # The response begins only with the first part, so a request that cannot be repeated has to wait for it.
        can_repeat = request.method == "GET" or self.idempotency_key is not None
        silence = min(attempts.seconds_left + 0.1, SILENCE_SECONDS_MAX if can_repeat else 600)
        async with self._transport.open(attempts.node, request, silence) as response:
            if not response.headers.get("content-type", "").startswith("text/event-stream"):
                await response.document()
                raise CaxtonError(f"{attempts.node} has not responded with server-sent events")
            parser = EventParser()
            while chunk := await response.next_chunk():
                for event in parser.feed(chunk):
                    yield event
                if attempts.seconds_left == 0:
                    raise attempts.timed_out()
        raise NoResponse(f"{attempts.node}: the stream has ended before its result")

    async def _accept(self, event: Event) -> Part | Reset | None:
        if event.name == "lagged":
            raise PartsLost("the client has read too slowly, and the node has dropped parts that it does not store")
        fields = parse_object(event.data)
        if fields is None:
            raise CaxtonError("an event of the stream is not a JSON object")
        if STORED_ID.fullmatch(event.id):
            self._position = event.id
        if problem := fields.get("problem"):
            raise ApiError(problem)
        if reset := fields.get("reset"):
            self._skipped = min(self._skipped, reset["keep"])
            del self.parts[reset["keep"] - self._skipped :]
            return Reset(event.id, reset["keep"])
        if part := fields.get("part"):
            if self._position is None and self._attempts.may_have_arrived:
                raise PartsLost(NOT_STORED)
            message = Message.parse(part)
            self.parts.append(Part(event.id, message.content_type, message.content))
            return self.parts[-1]
        if sent := fields.get("sent"):
            self._has_ended = True
            await self._end(sent)
        return None

    async def _end(self, sent: dict[str, Any]) -> None:
        if sent.get("answer"):
            self.reply = Message.parse(sent["answer"])
            self.reply.checked()
        elif sent.get("state") in ("failed", "cancelled"):
            raise CaxtonError(f"run {sent['message']} has ended as `{sent['state']}` without a reply")
        elif not sent.get("state"):
            raise ReplyExpired("the message was handled earlier, and its reply is no longer stored")
        # Without an id of a stored part, this is a run without parts, or the parts were sent to an earlier request.
        is_repeated = sent.get("duplicate") or self._attempts.may_have_arrived
        if is_repeated and self._position is None and not await self._is_run(sent["message"]):
            raise PartsLost(NOT_STORED)
