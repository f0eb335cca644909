"""The fake node of one agent."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from ..errors import Error
from ..host import Timer, epoch_ms_of, time_of
from ..messages import MIGRATE_CONTENT_TYPE, TOPIC_RECEIVER, Delivery, Message, Outgoing, milliseconds, to_bytes
from ..program import Instance, Program
from .authority import Authority, Call, Rule
from .calls import Calls, Responder, StoredCall
from .conversations import Conversations, Refused
from .external import Outside
from .limits import JOURNAL_LIMITS, Limits, check_entity_id, is_deletion, is_part
from .messages import address_of, message
from .reaction import Draft, Reaction
from .timers import TIMERS_MAX, Pending, Timers
from .topics import Topics

_STEPS_MAX = 10_000
"""A migration with more steps is taken for an endless one."""


@dataclass
class _Attempt:
    """The delivery of a message, with the calls of its earlier reactions."""

    received: Message
    delegated: bool = False
    stored: list[StoredCall] = field(default_factory=list)


class Actor:
    """The keys, timers, subscriptions and conversations of the agent itself, or of one entity."""

    def __init__(self, protocols: tuple[str, ...]) -> None:
        self.kv: dict[str, bytes] = {}
        """Its keys. A test may set them."""
        self.pending = Timers({})
        self.topics = Topics(frozenset())
        self.conversations = Conversations(protocols)

    @property
    def timers(self) -> list[Timer]:
        """Its timers, sorted by name."""
        return self.pending.page("", None, TIMERS_MAX)

    @property
    def subscriptions(self) -> list[str]:
        """Its topics, sorted. Those of the deployment belong only to the agent itself."""
        return sorted(self.topics.subscribed)


class Node(Outside):
    """A node with one agent in memory.

    `services` are the agents that `find` returns, `environment` the agent's only variables, `protocols` the protocols
    that the agent declares, `topics` the topics of its deployment, and `now` the start of the clock for timers, by
    default the present. `rule` may raise `Denied` for a call about authority. `Outside` has the methods for HTTP,
    secrets, tools and models. With `journal=False` no message is a run, and the fake has lower limits.
    """

    def __init__(
        self,
        *,
        services: Mapping[str, Iterable[str]] | None = None,
        environment: Mapping[str, str] | None = None,
        protocols: Iterable[str] = (),
        topics: Iterable[str] = (),
        now: datetime | None = None,
        rule: Rule | None = None,
        journal: bool = True,
    ) -> None:
        super().__init__()
        self.services = {service: sorted(agents) for service, agents in (services or {}).items()}
        self.environment = dict(environment or {})
        self.rule = rule
        self.entities: dict[str, Actor] = {}
        """The existing entities by id. A message with the receiver `acme/agent/ID` creates one."""
        self.log: list[str] = []
        """All lines of the agent's log: `info: text`."""
        self.sent: list[Outgoing] = []
        """The messages of all reactions."""
        self.refused: list[tuple[Outgoing, str]] = []
        """The messages that the node refused because they are illegal in their conversation, with the reason."""
        self.calls: list[Call] = []
        """The calls of the last reaction about authority, including denied ones."""
        self.asked: list[Outgoing] = []
        """The requests of `ask` in all reactions, failed ones included. One with a stored reply is not sent again."""
        self._has_journal = journal
        self._limits = JOURNAL_LIMITS if journal else Limits()
        self._promises: dict[str, tuple[int, bytes]] = {}
        """The delay in milliseconds and the content, by name."""
        self._cancelled_wait: int | None = None
        self._protocols = tuple(protocols)
        self._agent = Actor(self._protocols)
        self._agent.topics = Topics(frozenset(topics))
        self._now_ms = epoch_ms_of(now or datetime.now(UTC))
        self._responders: dict[str, Responder] = {}
        self._failed: list[_Attempt] = []
        """The durable messages that a node would retry or keep as dead letters, the latest last."""

    @property
    def kv(self) -> dict[str, bytes]:
        """The agent's keys. A test may set them."""
        return self._agent.kv

    @kv.setter
    def kv(self, kv: dict[str, bytes]) -> None:
        self._agent.kv = kv

    @property
    def now(self) -> datetime:
        """The clock for timers. `advance` and waits for tasks move it; `time` and `datetime` do not follow it."""
        return time_of(self._now_ms)

    @property
    def timers(self) -> list[Timer]:
        """The timers that are set, sorted by name."""
        return self._agent.timers

    @property
    def subscriptions(self) -> list[str]:
        """The subscribed topics with those of the deployment, sorted."""
        return self._agent.subscriptions

    @property
    def published(self) -> list[Outgoing]:
        """The messages of `sent` whose receiver is `topic:NAME`."""
        return [message for message in self.sent if _is_publication(message)]

    def entity(self, id: str) -> Actor:
        """An entity, which is created if it does not exist."""
        check_entity_id(id)
        return self.entities.setdefault(id, Actor(self._protocols))

    def _receiver_of(self, received: Message) -> Actor:
        return self._agent if received.entity is None else self.entity(received.entity)

    def on_ask(self, receiver: str, responder: Responder) -> None:
        """Scripts the replies of a receiver and its entities to `ask`, see `Responder`. Any other receiver is an
        `unknown-receiver`."""
        # The last entry wins among `agent` and `tenant/agent`.
        self._responders.pop(receiver, None)
        self._responders[receiver] = responder

    def on_promise(self, name: str, content: str | bytes = b"", *, after: float | timedelta = 0) -> None:
        """Resolves the promise with this name in each run, `after` seconds from its start."""
        self._promises[name] = (milliseconds(after), to_bytes(content))

    def cancel_at_wait(self, number: int) -> None:
        """Cancels the next run at this wait for a task, counted from 1. `all` waits once for each task, and blocking
        calls do not count."""
        if not self._has_journal or number < 1:
            raise ValueError("expected a number from 1, on a node with a journal")
        self._cancelled_wait = number

    def deliver(self, program: Program, received: Message, *, delegated: bool = False) -> list[Outgoing]:
        """Runs one reaction and returns its messages. An exception of the agent undoes its writes and is raised.
        It also ends the conversation with the sender, unless a node would retry the message.

        With `delegated` the agent may act for the sender. A class is instantiated for each message: an agent's memory
        may be discarded between two.
        """
        new_entity = None if received.entity in self.entities else received.entity
        try:
            return self._react(program, received, delegated=delegated)
        except (Exception, SystemExit):
            if new_entity is not None:
                self.entities.pop(new_entity, None)
            raise

    def _react(self, program: Program, received: Message, *, delegated: bool) -> list[Outgoing]:
        actor = self._receiver_of(received)
        conversations = actor.conversations.copy()
        if not is_part(received) and received.topic is None:
            conversations.step(
                received.conversation_id, received.sender, received.protocol, received.performative, is_sent=False
            )
        # All fields are compared, because the messages of `message` share one id by default.
        stored = next((failed.stored for failed in self._failed if failed.received == received), [])
        self._failed = [failed for failed in self._failed if failed.received != received]
        attempt = _Attempt(replace(received), delegated, stored)
        draft = self._draft(attempt, actor.kv)
        reaction = Reaction(self, received, draft)
        try:
            reaction.run(program)
        except (Exception, SystemExit) as exception:
            # A node retries a durable message after a fault. After an error it is a dead letter, unless it is no run
            # and an agent receives that error.
            is_durable = received.delivery == Delivery.AT_LEAST_ONCE
            is_retried = is_durable and not isinstance(exception, Error)
            is_dead_letter = is_durable and (self._has_journal or not _is_answered_to_agent(received))
            if is_retried or is_dead_letter:
                self._failed.append(attempt)
            if not is_retried:
                actor.conversations.end(received.conversation_id, received.sender)
                actor.pending = actor.pending.without(received)
            raise
        actor.kv, actor.pending, actor.topics, actor.conversations = draft.kv, draft.timers, draft.topics, conversations
        sent = [message for message in reaction.sent if not is_deletion(message) and self._route(message, received)]
        if received.entity is not None and any(map(is_deletion, reaction.sent)):
            del self.entities[received.entity]
        self.sent += sent
        return sent

    def redeliver(self, program: Program) -> list[Outgoing]:
        """Repeats the last durable message that a node would retry or keep as a dead letter, as `deliver` does for
        an equal message.

        The agent receives the stored replies to its durable requests. Raises `Diverged` if it asks something else, or
        less.
        """
        if not self._failed:
            raise RuntimeError("no message to repeat: only a durable message is retried or becomes a dead letter")
        return self.deliver(program, self._failed[-1].received, delegated=self._failed[-1].delegated)

    def advance(self, duration: float | timedelta, program: Program) -> list[Outgoing]:
        """Moves the clock by seconds, delivers the due timers in order, and returns the messages of their reactions.

        An exception stops the clock at its timer, which stays set if a node would retry it.
        """
        end_ms = self._now_ms + milliseconds(duration)
        sent: list[Outgoing] = []
        simultaneous = 0
        while timer := self._first_due(end_ms):
            simultaneous = 1 if timer.due_ms > self._now_ms else simultaneous + 1
            if simultaneous > TIMERS_MAX:
                raise RuntimeError(f"timer `{timer.message.timer}` is set without delay endlessly")
            self._now_ms = max(self._now_ms, timer.due_ms)
            sent += self.deliver(program, timer.message)
        self._now_ms = max(self._now_ms, end_ms)
        return sent

    def _first_due(self, time_ms: int) -> Pending | None:
        """The earliest due timer of the agent and its entities."""
        due = (actor.pending.first_due(time_ms) for actor in (self._agent, *self.entities.values()))
        return min((timer for timer in due if timer), key=lambda timer: timer.due_ms, default=None)

    def migrate(self, program: Program, from_format: int) -> int:
        """Runs all steps of the migration from a format on a copy of the keys, and returns their number. An exception
        changes nothing."""
        to_format = Instance(program).state_format
        if not 1 <= from_format < to_format:
            raise ValueError(f"no migration from format {from_format} to the program's format {to_format}")
        formats = f'{{"from":{from_format},"to":{to_format}}}'
        actors = {"acme/agent": self._agent} | {f"acme/agent/{id}": entity for id, entity in self.entities.items()}
        results = {actor: self._run_steps(program, formats, receiver, actor) for receiver, actor in actors.items()}
        for actor, (kv, _) in results.items():
            actor.kv = kv
        return sum(steps for _, steps in results.values())

    def _run_steps(self, program: Program, formats: str, receiver: str, actor: Actor) -> tuple[dict[str, bytes], int]:
        """The migrated keys, and the number of steps."""
        kv, content = actor.kv, formats
        for steps in range(1, _STEPS_MAX + 1):
            request = message(content, sender="node", receiver=receiver, content_type=MIGRATE_CONTENT_TYPE)
            reaction = Reaction(self, request, self._draft(_Attempt(request), kv), is_migration=True)
            reaction.run(program)
            [reply] = reaction.sent
            kv = reaction.kv
            if reply.performative == "inform":
                return kv, steps
            content = f"{formats}\n{reply.text}"
        raise RuntimeError(f"the migration is unfinished after {_STEPS_MAX} steps")

    def _draft(self, attempt: _Attempt, kv: Mapping[str, bytes]) -> Draft:
        self.calls = []
        actor = self._receiver_of(attempt.received)
        return Draft(
            kv=dict(kv),
            timers=actor.pending.without(attempt.received),
            topics=actor.topics.copy(),
            calls=Calls(self._responders, self.asked, attempt.received, attempt.stored),
            authority=Authority(self.calls, self.rule, attempt.delegated),
        )

    def keys(self) -> list[str]:
        """The existing keys, sorted."""
        return sorted(self.kv)

    def _route(self, message: Outgoing, cause: Message) -> bool:
        """Whether the message is legal in its conversation. A refusal does not undo the reaction."""
        if is_part(message) or _is_publication(message):
            return True
        conversation = message.conversation_id or cause.conversation_id
        peer = address_of(message.receiver, cause.receiver)
        is_apart = conversation != cause.conversation_id or message.protocol == "none"
        protocol = None if message.protocol == "none" else message.protocol
        if not is_apart and protocol is None and peer == cause.sender:
            protocol = cause.protocol
        act = message.performative
        conversations = self._receiver_of(cause).conversations
        try:
            conversations.step(conversation, peer, protocol, act, is_sent=True, is_apart=is_apart)
        except Refused as refusal:
            self.refused.append((message, str(refusal)))
            self.log.append(f"node: {act} to {peer} was refused: illegal-act: {refusal}")
            return False
        return True


def _is_answered_to_agent(message: Message) -> bool:
    """Whether an agent receives an error of the reaction."""
    return not (message.sender.startswith("operator:") or message.timer or message.schedule or message.topic)


def _is_publication(message: Outgoing) -> bool:
    return message.receiver.startswith(TOPIC_RECEIVER)
