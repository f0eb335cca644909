"""Errors, each with a `kind` for programs and a `reason` for people."""


class Error(Exception):
    """A request has failed. `kind` is a word such as `denied`, `unknown-receiver`, `offline`, `busy` or `invalid`."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(kind, reason)
        self.kind = kind
        self.reason = reason

    def __str__(self) -> str:
        return f"{self.kind}: {self.reason}"


class NoReply(Error):
    """The kind `no-reply`: the timeout of `ask` has passed. The request may still take effect."""


class NotRunning(Error):
    """The kind `not-running`: the socket cannot be opened."""


class Disconnected(Error):
    """The kind `disconnected`: the socket is closed. Open requests may have taken effect; connect again."""
