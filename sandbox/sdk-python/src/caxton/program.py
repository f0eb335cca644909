"""`agent` makes a function or a class the program of a module, and `react` runs one reaction of it."""

import gc
import importlib
import inspect
import json
import random
import sys
from collections.abc import Awaitable, Callable, Iterable
from types import ModuleType
from typing import Any, Protocol, TypeVar, overload
from weakref import WeakValueDictionary

from .errors import Error, Failed, cancellation_in
from .host import Host, reacting
from .libraries import set_variables
from .logs import describe
from .messages import HEALTH_CONTENT_TYPE, MIGRATE_CONTENT_TYPE, Message, Outgoing, outgoing, to_text

Returned = Outgoing | Iterable[Outgoing] | None

Migrate = Callable[[int, str | None], str | Awaitable[str | None] | None]
"""One step of a migration: `migrate(from_format, cursor)`. It may change only keys, within the limits of one reaction.
It returns `None` when it is done, or a cursor of 1 to 1,024 bytes, which the next step receives."""

# The contract's limits for the format of keys and for the cursor of a migration.
_FORMAT_MAX = 2**32 - 1
_CURSOR_BYTES_MAX = 1_024


class Agent(Protocol):
    """An agent as an object."""

    def handle(self, message: Message) -> Returned | Awaitable[Returned]:
        """Handles one message. The returned messages are sent in order."""


Program = Callable[[Message], Returned | Awaitable[Returned]] | Agent | type[Agent]
P = TypeVar("P", bound=Program)


@overload
def agent(program: P, *, state_format: int | None = None, migrate: Migrate | None = None) -> P: ...
@overload
def agent(*, state_format: int | None = None, migrate: Migrate | None = None) -> Callable[[P], P]: ...
def agent(
    program: P | None = None, *, state_format: int | None = None, migrate: Migrate | None = None
) -> P | Callable[[P], P]:
    """Makes a function of one message, or a class with the method `handle`, the program of its module. Both
    can be `async`.

    A class is instantiated when the first message arrives. It may keep what is cheap to lose.

    `state_format` is the format of the agent's keys, 1 by default. A deployment with a higher format than the stored
    one calls `migrate`, see `Migrate`. A class may have both as an attribute and a method instead.
    """
    if program is None:
        return lambda decorated: agent(decorated, state_format=state_format, migrate=migrate)
    if not callable(program):
        raise TypeError("`agent` decorates a function or a class")
    if any(
        map(
            inspect.iscoroutinefunction,
            (getattr(program, "handle", program), migrate or getattr(program, "migrate", None)),
        )
    ):
        importlib.import_module(".event_loop", __package__)

    if state_format is not None:
        setattr(program, "state_format", state_format)
    if migrate is not None:
        setattr(program, "migrate", staticmethod(migrate) if isinstance(program, type) else migrate)
    instance = Instance(program)

    if component := import_component():
        # componentize-py looks for a class with the name of the exported interface in the module that it is given.
        setattr(sys.modules[program.__module__], "Handler", component.handler(instance))
    return program


def import_component() -> ModuleType | None:
    """The module `component` in a build, which must import it: a compiled program has no files."""
    try:
        return importlib.import_module(".component", __package__)
    except ModuleNotFoundError as error:
        if error.name in ("componentize_py_types", "wit_world"):
            return None
        raise


class UnseededGenerators:
    """Records each `random.Random` that gets no explicit seed or state, until `reseed`.

    SECURITY: a program is a snapshot of the interpreter after the build, so every instance would repeat their numbers.
    The seed of a generator that is older than this object is unknown: it counts as unseeded.
    """

    def __init__(self) -> None:
        # By id, because a subclass may be unhashable.
        older = {id(found): found for found in gc.get_objects() if issubclass(type(found), random.Random)}
        self._generators = WeakValueDictionary(older)
        self._methods: dict[str, Any] = {"seed": random.Random.seed, "setstate": random.Random.setstate}

        def seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
            self._methods["seed"](generator, a, version)
            if a is None:
                self._generators[id(generator)] = generator
            else:
                self._generators.pop(id(generator), None)

        def setstate(generator: random.Random, state: Any) -> None:
            self._methods["setstate"](generator, state)
            self._generators.pop(id(generator), None)

        setattr(random.Random, "seed", seed)
        setattr(random.Random, "setstate", setstate)
        self._is_recording = True

    def reseed(self) -> None:
        """Ends the recording and seeds the generators from the system's random numbers. Later calls do nothing."""
        if not self._is_recording:
            return
        self._is_recording = False
        for name, method in self._methods.items():
            setattr(random.Random, name, method)
        for generator in list(self._generators.values()):
            random.Random.seed(generator)


class Instance:
    """A program in memory."""

    def __init__(self, program: Program) -> None:
        self._program = program
        self._made: Any = None
        self.state_format: int = getattr(program, "state_format", 1)
        if type(self.state_format) is not int or not 1 <= self.state_format <= _FORMAT_MAX:
            raise ValueError(f"state_format: expected a whole number from 1 to {_FORMAT_MAX}")
        if hasattr(program, "migrate") and not hasattr(program, "state_format"):
            raise ValueError("`migrate` would never run: declare `state_format`, the format to which it converts")

    def __call__(self, message: Message) -> Returned:
        if self._made is None:
            self._made = self._program() if isinstance(self._program, type) else self._program
        # SECURITY: only the node starts a migration. Another sender could run it again on migrated keys.
        if (message.sender, message.performative, message.content_type) == ("node", "request", MIGRATE_CONTENT_TYPE):
            return _migrate_step(getattr(self._made, "migrate", None), message)
        return _result_of(getattr(self._made, "handle", self._made)(message))


def _result_of(returned: Any) -> Any:
    """Runs the coroutine of an `async` function."""
    if not inspect.iscoroutine(returned):
        return returned
    from .event_loop import run

    return run(returned)


def _migrate_step(migrate: Migrate | None, request: Message) -> Outgoing:
    """Runs one step of a migration. The request has `{"from":1,"to":2}`, and from the second step on a line feed and
    the cursor."""
    line, _, cursor = request.text.partition("\n")
    formats = json.loads(line)
    if migrate is None:
        raise Failed(
            f"the program has no `migrate` to convert its keys from format {formats['from']} to {formats['to']}"
        )
    following = _result_of(migrate(formats["from"], cursor or None))
    if following is None:
        return request.reply("inform", content_type=MIGRATE_CONTENT_TYPE)
    content = to_text(following, "the cursor of `migrate`").encode()
    if not 1 <= len(content) <= _CURSOR_BYTES_MAX:
        raise ValueError(f"the cursor of `migrate`: expected 1 to {_CURSOR_BYTES_MAX} bytes, not {len(content)}")
    return request.reply("agree", content, content_type=MIGRATE_CONTENT_TYPE)


def _first_in(error: BaseException) -> BaseException:
    return _first_in(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


def react(instance: Instance, message: Message, host: Host) -> list[Outgoing]:
    """Runs one reaction: answers a health probe, and passes any other message to the agent.

    An exception that is no error of the contract is logged with its place, and raised again.
    """
    if message.content_type == HEALTH_CONTENT_TYPE:
        # A health message that is itself an answer gets none, or two agents would answer each other for ever.
        declared = "" if instance.state_format == 1 else f',"state_format":{instance.state_format}'
        answer = message.reply("inform", f'{{"status":"ok"{declared}}}', content_type=HEALTH_CONTENT_TYPE)
        return [] if message.is_answer else [answer]
    set_variables()
    with reacting(host):
        try:
            return outgoing(instance(message))
        except Error:
            raise
        except KeyboardInterrupt:
            raise
        except BaseException as exception:
            # A library's own error for a cancellation is no fault of the program, which the node would retry.
            if cancellation := cancellation_in(exception):
                raise cancellation from None
            if isinstance(exception, ExceptionGroup) and exception.split(Error)[1] is None:
                raise _first_in(exception) from None
            host.report(describe(exception))
            raise
