"""The calls of the agent under test: scripted replies, and the stored replies of a durable message."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from weakref import WeakSet

from ..errors import CallError, Denied, Error, Invalid, Quota
from ..messages import Delivery, Message, Outgoing, outgoing, split_address, to_bytes
from ..program import Returned
from .messages import address_of, message, new_id

Response = str | bytes | CallError | Returned
"""The content of an `inform`, an error, or messages among which is `request.reply(…)`. Without a reply: `no-reply`."""

Responder = str | bytes | CallError | Callable[[Message], Response]
"""A response, or a function that returns it or raises a `CallError`. Any other error of the contract is `agent-error`.
The function runs inside the reaction that asks; `lambda request: other.deliver(program, request)` gives it a node of
its own."""

_DEPTH_MAX = 16
"""Waiting agents in one chain of calls, as on a node."""

_KINDS = {Denied: "denied", Invalid: "invalid", Quota: "quota"}

_UNANSWERED = {
    "denied",
    "not-accepted",
    "unknown-receiver",
    "stopped",
    "busy",
    "too-large",
    "quota",
    "invalid",
    "cycle",
    "too-deep",
    "no-reply",
    "unreachable",
    "reply-refused",
}
"""The kinds of refusals and timeouts. A node stores these only with a later durable call, which may depend on them."""

_chain: list[str] = []
"""The agents that wait for a reply. More than one if a responder delivers to another fake node."""

_raised: WeakSet[CallError] = WeakSet()
"""The errors that `ask` raised. One that leaves a responder is an error of the receiver."""


class Diverged(Exception):
    """A repeated reaction made other calls than the stored ones. On a node the message becomes a dead letter."""


@dataclass(frozen=True)
class StoredCall:
    """A durable call: the fields that a repeated reaction must repeat, and the result."""

    request: tuple[object, ...]
    result: Message | CallError


class Calls:
    """The calls of one reaction. `stored` has those of earlier reactions to the same message; new ones are appended."""

    def __init__(
        self, responders: Mapping[str, Responder], asked: list[Outgoing], cause: Message, stored: list[StoredCall]
    ) -> None:
        self._responders = responders
        self._asked = asked
        self._cause = cause
        self._stored = stored
        while stored and isinstance(last := stored[-1].result, CallError) and last.kind in _UNANSWERED:
            stored.pop()
        self._count = 0
        """The number of durable calls so far."""
        self._divergence: Diverged | None = None

    def ask(self, request: Outgoing, admit: Callable[[Outgoing], None]) -> Message:
        """The reply to a request. `admit` raises if a node would not send it."""
        self.check_divergence()
        result = self._refusal(request, admit) or self._result(replace(request))
        if isinstance(result, Message):
            return replace(result)
        error = CallError(result.kind, result.reason)
        _raised.add(error)
        raise error

    def check_divergence(self) -> None:
        """Raises if a call differed from the stored one. A node ends the program then, so catching does not help."""
        if self._divergence:
            raise self._divergence

    def check_complete(self) -> None:
        """Raises if a successful reaction left stored replies unused."""
        if self._count < len(self._stored):
            raise Diverged(f"the reaction made {self._count} of its {len(self._stored)} stored calls")

    def _refusal(self, request: Outgoing, admit: Callable[[Outgoing], None]) -> CallError | None:
        if request.receiver == "node" or ":" in split_address(request.receiver)[0]:
            return CallError("invalid", f"`{request.receiver}` is no agent")
        waiting = [*_chain, self._cause.receiver]
        address = address_of(request.receiver, self._cause.receiver)
        if address in waiting:
            return CallError("cycle", " → ".join([*waiting, address]))
        if len(waiting) > _DEPTH_MAX:
            return CallError("too-deep", f"more than {_DEPTH_MAX} agents wait")
        try:
            admit(request)
        except CallError as error:
            return error
        except (Denied, Invalid, Quota) as error:
            return CallError(next(name for kind, name in _KINDS.items() if isinstance(error, kind)), str(error))
        return None

    def _result(self, request: Outgoing) -> Message | CallError:
        """The stored result of a request, or a new one."""
        delivered = _delivered(request, self._cause.receiver, self._cause)
        delivered.reply_with = new_id()
        fields = (
            delivered.receiver,
            delivered.performative,
            delivered.conversation_id,
            delivered.content_type,
            delivered.content,
        )
        is_durable = self._cause.delivery == delivered.delivery == Delivery.AT_LEAST_ONCE
        if is_durable and self._count < len(self._stored):
            stored = self._stored[self._count]
            self._count += 1
            if stored.request != fields:
                self._divergence = Diverged(f"call {self._count} differs from the stored call")
                raise self._divergence
            return stored.result
        self._asked.append(request)
        result = self._respond(delivered)
        if is_durable:
            self._stored.append(StoredCall(fields, result))
            self._count += 1
        return result

    def _respond(self, request: Message) -> Message | CallError:
        covering = (request.receiver, split_address(request.receiver)[0])
        names = [name for name in self._responders if address_of(name, request.sender) in covering]
        if not names:
            return CallError("unknown-receiver", f"unknown agent `{request.receiver}`")
        responder = self._responders[names[-1]]
        _chain.append(request.sender)
        try:
            return _reply_in(responder(request) if callable(responder) else responder, request)
        except Error as error:
            if isinstance(error, CallError) and error not in _raised:
                return error
            return CallError("agent-error", str(error))
        finally:
            _chain.pop()


def _reply_in(response: Response, request: Message) -> Message | CallError:
    """The reply among the answers of a responder."""
    if isinstance(response, CallError):
        return response
    for answer in outgoing(request.reply("inform", response) if isinstance(response, (str, bytes)) else response):
        if answer.in_reply_to == request.reply_token and answer.performative != "agree":
            return _delivered(answer, request.receiver, request)
    return CallError("no-reply", f"`{request.receiver}` did not reply")


def _delivered(sent: Outgoing, sender: str, cause: Message) -> Message:
    """A message as its receiver gets it."""
    return message(
        to_bytes(sent.content),
        sent.performative,
        id=new_id(),
        sender=sender,
        receiver=address_of(sent.receiver, sender),
        conversation_id=sent.conversation_id or cause.conversation_id,
        protocol=None if sent.protocol == "none" else sent.protocol,
        reply_with=sent.reply_with,
        in_reply_to=sent.in_reply_to,
        content_type=sent.content_type,
        delivery=sent.delivery or cause.delivery,
    )
