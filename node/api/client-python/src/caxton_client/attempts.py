"""Decides whether a failed request is repeated, on which node, and after which pause. It performs no I/O."""

from __future__ import annotations

import random
import time
from dataclasses import dataclass

from .errors import ApiError, NoResponse, Timeout

PAUSE_SECONDS_MIN = 0.05
PAUSE_SECONDS_MAX = 2.0

TRANSIENT_STATUSES = (429, 502, 503, 504)
STALE_NODE_REASONS = ("node-out-of-date", "node-isolated")
"""The node has refused before it did anything, and another one may accept."""


@dataclass
class Nodes:
    urls: list[str]
    preferred: int = 0
    """Where a call begins. It changes only at a failure, so a node that is down delays one call, not each."""


class Attempts:
    """The requests of one call."""

    def __init__(self, nodes: Nodes, timeout: float, *, is_repeatable: bool = True) -> None:
        if not (isinstance(timeout, int | float) and timeout > 0):
            raise ValueError(f"timeout: expected a positive number of seconds, not {timeout!r}")
        self.timeout = timeout
        self.may_have_arrived = False
        """Whether a failed request may have had its effect."""
        self._nodes = nodes
        self._index = nodes.preferred
        self._is_repeatable = is_repeatable
        self._errors: dict[str, ApiError | NoResponse] = {}
        self.restart()

    @property
    def node(self) -> str:
        return self._nodes.urls[self._index]

    @property
    def seconds_left(self) -> float:
        return max(self._deadline - time.monotonic(), 0)

    def restart(self) -> None:
        """Grants the whole timeout again, after a stream has made progress."""
        self._errors.clear()
        self._failures = 0
        self._sent_at = time.monotonic()
        self._deadline = self._sent_at + self.timeout

    def failed(self, error: ApiError | NoResponse) -> float:
        """Returns the pause before the next request, or raises if there is to be none."""
        if isinstance(error, NoResponse):
            had_no_effect, is_transient, pause = not error.may_have_arrived, True, 0.0
        else:
            had_no_effect = error.reason in STALE_NODE_REASONS
            is_transient = had_no_effect or error.status in TRANSIENT_STATUSES
            pause = error.retry_after
        status = error.status if isinstance(error, ApiError) else None
        if not is_transient:
            raise error
        self._errors[self.node] = error
        self._index = (self._index + 1) % len(self._nodes.urls)
        # A limit or a slow agent is no fault of the node.
        if status not in (429, 504):
            self._nodes.preferred = self._index
        if not (self._is_repeatable or had_no_effect):
            raise self.timed_out() if status == 504 or self.seconds_left == 0 else error
        if self._is_every_node_untrusted():
            raise error
        self.may_have_arrived |= not had_no_effect and status != 429
        self._failures += 1
        rounds = self._failures // len(self._nodes.urls)
        if rounds > 0 or status == 429:
            longest = min(PAUSE_SECONDS_MIN * 2 ** min(rounds, 10), PAUSE_SECONDS_MAX)
            # The time of the request counts, so no pause follows a long wait for a reply.
            pause = max(pause, random.uniform(longest / 2, longest) - (time.monotonic() - self._sent_at))
        else:
            pause = 0
        if pause >= self.seconds_left:
            raise self.timed_out() from error
        self._sent_at = time.monotonic() + pause
        return pause

    def timed_out(self) -> Timeout:
        causes = (error.detail if isinstance(error, ApiError) else str(error) for error in self._errors.values())
        return Timeout("; ".join([f"no result within the timeout of {self.timeout:g} s", *dict.fromkeys(causes)]))

    def _is_every_node_untrusted(self) -> bool:
        untrusted = [error for error in self._errors.values() if isinstance(error, NoResponse) and error.is_untrusted]
        return len(untrusted) == len(self._nodes.urls)
