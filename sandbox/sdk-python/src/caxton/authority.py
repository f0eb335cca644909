"""Narrowing the agent's authority, delegating a part of it, and acting for the sender of a message.

An agent has a token with its rights. Its messages carry the whole token, unless `narrow` is called. `delegate` lets
a receiver use a part of it with `act_for_sender`. Each call applies to messages sent after it, returned ones included,
until the reaction ends. None of them adds rights.

A program that uses this module is built for the world `calling-agent`, as a new project is, or `delegating-agent`.
"""

from collections.abc import Sequence
from dataclasses import InitVar, dataclass, replace
from datetime import timedelta

from .host import current
from .messages import Performative, milliseconds, to_text


@dataclass
class Narrowing:
    """The limits of the narrowed authority. `None` leaves a limit unchanged, so `Narrowing()` narrows nothing: passed
    to `delegate`, it delegates **all** rights of the agent."""

    rights: Sequence[str] | None = None
    """The remaining rights, written as in a deployment: `send acme/printer`. 32 at most."""
    performatives: Sequence[Performative | str] | None = None
    max_message_bytes: int | None = None
    conversation_only: bool = False
    """Only in the conversation being handled."""
    expires_in_ms: int | None = None
    expires_in: InitVar[float | timedelta | None] = None
    """The lifetime in seconds, which the node rounds up to a whole second."""

    def __post_init__(self, expires_in: float | timedelta | None) -> None:
        if isinstance(self.rights, str):
            raise TypeError("`rights` is a list of texts, not one text")
        if self.rights is not None:
            self.rights = [to_text(right, "rights") for right in self.rights]
        if self.performatives is not None:
            self.performatives = [Performative(performative) for performative in self.performatives]
        if expires_in is not None:
            self.expires_in_ms = milliseconds(expires_in)


def narrow(limits: Narrowing) -> None:
    """Narrows the authority that later messages carry. It cannot be widened again in this reaction."""
    current().narrow(_checked(limits))


def delegate(receiver: str, limits: Narrowing) -> None:
    """Delegates a part of this agent's authority with later messages to `receiver`, an agent of the same tenant. While
    it handles such a message, it may use that part or delegate a part of it, up to five agents deep."""
    current().delegate(to_text(receiver, "receiver"), _checked(limits))


def act_for_sender() -> None:
    """Later messages carry the authority that the sender of the message being handled delegated, in place of this
    agent's own. Policies must permit this agent and each agent on whose behalf it acts."""
    current().act_for_sender()


def _checked(limits: Narrowing) -> Narrowing:
    """A copy, whose constructor checks the fields again: a program may have changed them."""
    return replace(limits, expires_in=None)
