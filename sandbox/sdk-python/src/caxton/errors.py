"""The errors of the contract. A node raises them, and an agent may raise them to refuse a message.

An error that leaves the agent undoes the reaction. The sender receives `failure`, and `not-understood` for `Invalid`.
Any other exception is a fault of the program: it is logged, and a durable message is retried.
"""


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
