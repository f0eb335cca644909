"""Records an agent's calls about its authority in their order, so that a test can check them.

The fake node has no rights to check. It enforces the contract's rules for the calls themselves.
"""

from collections.abc import Callable
from dataclasses import dataclass

from ..authority import Narrowing
from ..errors import Denied, Invalid, Quota

_CALLS_MAX = 16
"""Calls in one reaction, as on a node."""
_RIGHTS_MAX = 32
"""Rights in one narrowing, as in the contract."""


@dataclass(frozen=True)
class Call:
    """A recorded call: `narrow`, `delegate`, `act_for_sender`, or `send` for each message, requests and returned ones
    included. A message carries the authority that the calls before it chose."""

    name: str
    receiver: str | None = None
    limits: Narrowing | None = None


Rule = Callable[[Call], None]


class Authority:
    """The agent's authority in one reaction."""

    def __init__(self, calls: list[Call], rule: Rule | None, is_delegated: bool) -> None:
        self._calls = calls
        self._rule = rule
        self._is_delegated = is_delegated
        self._count = 0
        self._is_narrowed = False
        self._is_for_sender = False

    def called(self, call: Call) -> None:
        """Records a call and answers it."""
        self._calls.append(call)
        if call.name != "send":
            self._check(call)
        if self._rule is not None:
            self._rule(call)
        self._is_narrowed |= call.name == "narrow"
        self._is_for_sender |= call.name == "act_for_sender"

    def _check(self, call: Call) -> None:
        self._count += 1
        if self._count > _CALLS_MAX:
            raise Quota(f"a reaction may change its authority at most {_CALLS_MAX} times")
        if call.limits is not None:
            _check_limits(call.limits)
        elif not self._is_for_sender:
            if self._is_narrowed:
                raise Denied("authority was narrowed: call `act_for_sender` before `narrow`")
            if not self._is_delegated:
                raise Denied("the sender of this message delegated no authority")


def _check_limits(limits: Narrowing) -> None:
    if limits.rights is not None and not 1 <= len(limits.rights) <= _RIGHTS_MAX:
        raise Invalid(f"rights: expected 1 to {_RIGHTS_MAX}")
    if limits.performatives is not None and not limits.performatives:
        raise Invalid("performatives: expected at least one")
    if limits.expires_in_ms == 0:
        raise Invalid("expires-in-ms: must be at least 1")
