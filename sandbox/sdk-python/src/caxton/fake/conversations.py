"""The interaction protocols that a node enforces for an agent which declares them: FIPA SC00026H (request), SC00027H
(query) and SC00029H (contract net).

`agree` may be omitted before `inform` or `failure`, and `not-understood` ends a conversation in any state.
"""

from dataclasses import dataclass, replace

PROTOCOLS = ("request", "query", "contract-net")

_BEGINNINGS = {"request": ("request", "asked"), "query": ("query", "asked"), "cfp": ("contract-net", "called")}
"""The performatives that start a conversation, with its protocol and state."""

_STEPS = (
    ("participant", "asked", "agree", "agreed"),
    ("participant", "asked called cancelling", "refuse", "start"),
    ("participant", "asked agreed cancelling", "inform failure", "start"),
    ("participant", "called", "propose", "proposed"),
    ("initiator", "proposed", "accept-proposal", "agreed"),
    ("initiator", "proposed", "reject-proposal", "start"),
    ("initiator", "asked called proposed agreed", "cancel", "cancelling"),
    # Sent before the participant received the `cancel`.
    ("participant", "cancelling", "agree propose", "cancelling"),
    ("initiator participant", "asked called proposed agreed cancelling", "not-understood", "start"),
)
"""Who may send what in which state, and the next state. In the state `start` a conversation is over."""


class Refused(Exception):
    """The message is illegal in its conversation. A node refuses it, and the agent does not receive it."""


@dataclass(frozen=True)
class _Open:
    protocol: str
    state: str
    role: str
    """The role of the agent under test."""


class Conversations:
    """The open conversations of the agent under test, by conversation and peer."""

    def __init__(self, declared: tuple[str, ...]) -> None:
        if unknown := set(declared) - set(PROTOCOLS):
            raise ValueError(f"unknown protocol `{unknown.pop()}`; expected one of {', '.join(PROTOCOLS)}")
        self._declared = declared
        self._open: dict[tuple[str, str], _Open] = {}

    def copy(self) -> "Conversations":
        """The same conversations, to restore them if a reaction fails."""
        copy = Conversations(self._declared)
        copy._open = dict(self._open)
        return copy

    def step(
        self, conversation: str, peer: str, protocol: str | None, act: str, *, is_sent: bool, is_apart: bool = False
    ) -> None:
        """Checks and records a message that the agent sends or receives.

        A message that `is_apart` from the exchange being handled may have any performative, unless it names a protocol
        or its conversation is open.
        """
        if not self._declared or peer == "node":
            return
        key = (conversation, peer)
        current = self._open.get(key) or self._start(protocol, act, is_sent)
        if current is None:
            return
        sender = current.role if is_sent else _other(current.role)
        state = _next(current, sender, act)
        if state is None:
            if is_apart and protocol is None and current.state == "start":
                return
            raise Refused(f"`{act}` is illegal in state `{current.state}` of protocol `{current.protocol}`")
        if state == "start":
            self._open.pop(key, None)
        else:
            self._open[key] = replace(current, state=state)

    def end(self, conversation: str, peer: str) -> None:
        """Ends a conversation, as the node's answer for a failed program does."""
        self._open.pop((conversation, peer), None)

    def _start(self, protocol: str | None, act: str, is_sent: bool) -> _Open | None:
        """The conversation that a first message opens; `None` if no declared protocol covers it."""
        if protocol not in self._declared:
            protocol = None
            if act in _BEGINNINGS:
                protocol = _BEGINNINGS[act][0]
            elif act in ("propose", "accept-proposal", "reject-proposal"):
                protocol = "contract-net"
            elif act in ("agree", "refuse", "cancel"):
                protocol = self._declared[0]
        if protocol not in self._declared:
            return None
        return _Open(protocol, "start", "initiator" if is_sent else "participant")


def _other(role: str) -> str:
    return "participant" if role == "initiator" else "initiator"


def _next(current: _Open, sender: str, act: str) -> str | None:
    if current.state == "start":
        protocol, state = _BEGINNINGS.get(act, (None, None))
        return state if sender == "initiator" and protocol == current.protocol else None
    for role, states, acts, state in _STEPS:
        if sender in role.split() and current.state in states.split() and act in acts.split():
            return state
    return None
