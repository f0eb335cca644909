"""The errors of a call. None contains the API key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .records import Message


class CaxtonError(Exception):
    """The base of all errors of a call."""

    idempotency_key: str | None = None
    """Set if the call's message may still have a reply to wait for. A call with this key continues the same request."""

    def __reduce__(self) -> tuple[Any, ...]:
        # Task queues pickle errors. The default would call a subclass's constructor with the text.
        return (Exception.__new__, (type(self), *self.args), self.__dict__)


class ApiError(CaxtonError):
    """A node has refused the request. Programs read `code` and `reason`; the texts are for people."""

    def __init__(self, problem: dict[str, Any], retry_after: float = 0) -> None:
        self.status: int = problem["status"]
        self.code: str | None = problem.get("code")
        self.reason: str | None = problem.get("reason")
        self.detail: str = problem["detail"]
        self.remedy: str | None = problem.get("remedy")
        self.trace_id: str | None = problem.get("trace_id")
        self.retry_after = retry_after
        super().__init__(f"{self.code or self.status}: {self.detail}" + (f"; {self.remedy}" if self.remedy else ""))


class AgentError(CaxtonError):
    """The reply is a `failure`, `refuse` or `not-understood`."""

    def __init__(self, reply: Message) -> None:
        self.reply = reply
        super().__init__(f"{reply.performative} from {reply.sender}: {reply.text[:1000]}")


class NoResponse(CaxtonError):
    """A node was not reached, is not trusted, or has not responded completely."""

    def __init__(self, text: str, *, may_have_arrived: bool = True, is_untrusted: bool = False) -> None:
        self.may_have_arrived = may_have_arrived
        self.is_untrusted = is_untrusted
        super().__init__(text)


class Timeout(CaxtonError):
    """The time of the call has passed. Its request may still take effect."""


class ReplyExpired(CaxtonError):
    """The message was handled earlier, and its reply is no longer stored."""


class PartsLost(CaxtonError):
    """A stream was interrupted, and its parts are not stored. `ask` with the same key returns the reply."""
