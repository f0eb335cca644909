"""One reaction on the fake node. It changes copies, which the node adopts if the reaction succeeds."""

import asyncio
import os
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING
from unittest.mock import patch

from ..authority import Narrowing
from ..errors import Denied, Quota
from ..host import Due, Timer, epoch_ms_of
from ..messages import YEAR_MS, Message, Outgoing, to_bytes
from ..program import Instance, Program, react
from .authority import Authority, Call
from .calls import Calls
from .external import External
from .limits import (
    MESSAGES_MAX,
    SENT_BYTES_MAX,
    check_key,
    check_limit,
    check_message,
    is_deletion,
    page_of,
)
from .tasks import Tasks
from .timers import Timers
from .topics import Topics

if TYPE_CHECKING:
    from .node import Node


@dataclass(frozen=True)
class Draft:
    """The state that a reaction may change."""

    kv: dict[str, bytes]
    timers: Timers
    topics: Topics
    calls: Calls
    authority: Authority


class Reaction:
    """The host of one reaction."""

    def __init__(self, node: "Node", received: Message, draft: Draft, *, is_migration: bool = False) -> None:
        self.kv = draft.kv
        self.sent: list[Outgoing] = []
        self._limits = node._limits
        self.external = External(node, received, self._count_effect, self._limits.external_calls)
        self.tasks = Tasks(node, received, self, self._count_effect)
        self._node = node
        self._received = received
        self._draft = draft
        self._authority = draft.authority
        self._is_migration = is_migration
        self._calls = 0
        self._writes: dict[str, int] = {}
        """The bytes of the last write of each key: a node counts no earlier one."""
        self._write_bytes = 0
        self._messages = 0
        """The messages and requests so far."""
        self._message_bytes = 0

    def run(self, program: Program) -> None:
        """Calls the program with a copy of the message, and queues the messages that it returns."""
        # A test, or the reaction whose responder delivers this message, can have an event loop of its own.
        outer_loop = asyncio._get_running_loop()
        asyncio._set_running_loop(None)
        try:
            with patch.dict(os.environ, self._node.environment, clear=True):
                for answer in react(Instance(program), replace(self._received), self):
                    self._queue(answer)
        finally:
            asyncio._set_running_loop(outer_loop)
            # A node ends the program at this limit, so catching the error does not help.
            self._check_calls()
            self._draft.calls.check_divergence()
            self.tasks.check_progress()
        self._draft.calls.check_complete()

    def _count(self) -> None:
        """Counts a call to the node."""
        self._calls += 1
        self._check_calls()

    def _count_effect(self) -> None:
        """Counts a call that changes more than keys."""
        self._count()
        self._check_effect()

    def _check_effect(self) -> None:
        if self._is_migration:
            raise Denied("a migration may change only keys")

    def _check_calls(self) -> None:
        check_limit("host_calls", min(self._calls, self._limits.host_calls + 1), self._limits.host_calls)

    def _count_write(self, key: str, value_bytes: int) -> None:
        size = len(key.encode()) + value_bytes
        total = self._write_bytes - self._writes.get(key, 0) + size
        check_limit("kv_write_bytes", total, self._limits.kv_write_bytes)
        self._writes[key] = size
        self._write_bytes = total

    def send(self, message: Outgoing) -> str:
        self._count_effect()
        return self._queue(message)

    def _queue(self, message: Outgoing) -> str:
        self._admit(message)
        self.sent.append(replace(message))
        return f"msg_{len(self._node.sent) + len(self.sent):026}"

    def _admit(self, message: Outgoing) -> None:
        """Checks and counts a message or a request."""
        check_message(message, self._received)
        if not is_deletion(message):
            self._authority.called(Call("send", message.receiver))
        if self._messages == MESSAGES_MAX:
            raise Quota(f"a reaction sends at most {MESSAGES_MAX} messages")
        total = self._message_bytes + len(to_bytes(message.content))
        if total > SENT_BYTES_MAX:
            raise Quota(f"the messages of a reaction are larger than {SENT_BYTES_MAX} bytes")
        self._messages += 1
        self._message_bytes = total

    def ask(self, request: Outgoing) -> Message:
        self._count()
        return self._draft.calls.ask(request, self._admit_request)

    def _admit_request(self, request: Outgoing) -> None:
        self._check_effect()
        self._admit(request)
        by_ms = request.reply_by
        if by_ms is not None and (by_ms == 0 or YEAR_MS < by_ms <= epoch_ms_of(self._node.now)):
            raise Quota("the `reply-by` has passed")

    def set_timer(self, name: str, due: Due, content_type: str, content: bytes) -> None:
        self._count_effect()
        if len(content) > self._limits.kv_value_bytes:
            raise Quota(f"the content of timer `{name}` is larger than {self._limits.kv_value_bytes} bytes")
        case, ms = due
        due_ms = epoch_ms_of(self._node.now) + ms if case == "after-ms" else ms
        total = self._write_bytes + len((name + content_type).encode()) + len(content)
        check_limit("kv_write_bytes", total, self._limits.kv_write_bytes)
        self._draft.timers.set(name, due_ms, content_type, content, self._received)
        self._write_bytes = total

    def cancel_timer(self, name: str) -> bool:
        self._count_effect()
        return self._draft.timers.cancel(name)

    def list_timers(self, prefix: str, start_after: str | None, limit: int) -> list[Timer]:
        self._count()
        return self._draft.timers.page(prefix, start_after, limit)

    def subscribe(self, topic: str) -> None:
        self._count_effect()
        self._draft.topics.subscribe(topic)

    def unsubscribe(self, topic: str) -> None:
        self._count_effect()
        self._draft.topics.unsubscribe(topic)

    def find(self, service: str) -> list[str]:
        self._count()
        return self._node.services.get(service, [])[:64]

    def get(self, key: str) -> bytes | None:
        self._count()
        check_key(key)
        return self.kv.get(key)

    def set(self, key: str, value: bytes) -> None:
        self._count()
        check_key(key)
        if len(value) > self._limits.kv_value_bytes:
            raise Quota(f"the value of `{key}` is larger than {self._limits.kv_value_bytes} bytes")
        self._count_write(key, len(value))
        self.kv[key] = value

    def delete(self, key: str) -> None:
        self._count()
        check_key(key)
        self._count_write(key, 0)
        self.kv.pop(key, None)

    def list_keys(self, prefix: str, start_after: str | None, limit: int) -> list[str]:
        self._count()
        return page_of(self.kv, prefix, start_after, limit)

    def write_log(self, level: str, text: str) -> None:
        self._count()
        self._node.log.append(f"{level}: {text}")

    def report(self, exception: str) -> None:
        self._node.log.append(f"error: {exception}")

    def narrow(self, limits: Narrowing) -> None:
        self._count()
        self._authority.called(Call("narrow", limits=limits))

    def delegate(self, receiver: str, limits: Narrowing) -> None:
        self._count()
        self._authority.called(Call("delegate", receiver, limits))

    def act_for_sender(self) -> None:
        self._count()
        self._authority.called(Call("act_for_sender"))
