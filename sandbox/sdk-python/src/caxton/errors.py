"""The errors of the contract. A node raises them, and an agent may raise them to refuse a message.

An error that leaves the agent undoes the reaction. The sender receives `failure`, and `not-understood` for `Invalid`.
Any other exception is a fault of the program: it is logged, and a durable message is retried.
"""

_CAUSES_MAX = 8
"""Causes can form a cycle."""


class Error(Exception):
    """An error of the contract. Raise one of its subclasses."""


class Denied(Error):
    """No right allows it. The text names the missing right."""


class NotFound(Error):
    """The named thing does not exist."""


class Quota(Error):
    """A limit of size or number was exceeded."""


class Invalid(Error):
    """The message or the argument is wrong."""


class Failed(Error):
    """Any other failure."""


BY_KIND: dict[str, type[Error]] = {
    "denied": Denied,
    "not-found": NotFound,
    "quota": Quota,
    "invalid": Invalid,
    "failed": Failed,
}


class _KindError(Failed):
    """An error with a stable word for its cause."""

    def __init__(self, kind: str, reason: str = "") -> None:
        super().__init__(kind, reason)
        self.kind = kind
        self.reason = reason

    def __str__(self) -> str:
        return f"{self.kind}: {self.reason}"


class CallError(_KindError):
    """A call has no reply. If it is not caught, the sender receives `failure` with `KIND: REASON`.

    After the kinds `no-reply`, `unreachable` and `reply-refused` the request may have been handled, or may still be.
    After all others it has no effect: `cycle`, `too-deep`, `denied`, `not-accepted`, `unknown-receiver`, `stopped`,
    `busy`, `too-large`, `quota`, `invalid`, or the fault of the receiver, such as `agent-error` or `trap`.
    """


def cause_of(error: BaseException) -> BaseException | None:
    """A task group raises the errors of its tasks together. The first has ended the others."""
    return error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__


def cancellation_in(error: BaseException | None, depth: int = _CAUSES_MAX) -> Failed | None:
    """The error for a cancellation, if it is this one or among its causes: libraries wrap the errors of requests."""
    if error is None or depth == 0:
        return None
    # By the text, because the error of a blocking call of a tool has no kind.
    if type(error).__name__ == "CancelledError" and str(error).startswith("cancelled: "):
        return CallError("cancelled", str(error).removeprefix("cancelled: "))
    if isinstance(error, Failed) and str(error).startswith("cancelled: "):
        return error
    causes = error.exceptions if isinstance(error, BaseExceptionGroup) else (error.__cause__,)
    return next(filter(None, (cancellation_in(cause, depth - 1) for cause in causes)), None)


class FetchError(_KindError):
    """An HTTP request has no response. If it is not caught, the sender receives `failure` with `KIND: REASON`.

    After the kinds `denied`, `invalid`, `not-found`, `quota`, `busy` and `unreachable` the request was not sent, unless
    the reason names a redirect. After `no-reply`, `too-large` and `failed` it may have had an effect.
    """


class ModelError(_KindError):
    """A prompt has no completion. If it is not caught, the sender receives `failure` with `KIND: REASON`.

    The kinds are those of `FetchError`. `quota`: a budget is used up. `busy` and `failed` are also for errors of the
    provider.
    """
