"""`agent` makes a function or a class the program of a module, and `react` runs one reaction of it."""

import gc
import importlib
import inspect
import random
import sys
from collections.abc import Callable, Iterable
from types import ModuleType
from typing import Any, Protocol, TypeVar, cast
from weakref import WeakValueDictionary

from .errors import Error
from .host import Host, reacting
from .logs import describe
from .messages import HEALTH_CONTENT_TYPE, Message, Outgoing, outgoing

Returned = Outgoing | Iterable[Outgoing] | None


class Agent(Protocol):
    """An agent as an object."""

    def handle(self, message: Message) -> Returned:
        """Handles one message. The returned messages are sent in order."""


Program = Callable[[Message], Returned] | Agent | type[Agent]
P = TypeVar("P", bound=Program)


def agent(program: P) -> P:
    """Makes a function of one message, or a class with the method `handle`, the program of its module.

    A class is instantiated when the first message arrives. It may keep what is cheap to lose.
    """
    if not callable(program):
        raise TypeError("`agent` decorates a function or a class")
    if inspect.iscoroutinefunction(getattr(program, "handle", program)):
        raise TypeError("an agent cannot be `async`: it handles one message at a time")

    if component := import_component():
        # componentize-py looks for a class with the name of the exported interface in the module that it is given.
        setattr(sys.modules[program.__module__], "Handler", component.handler(Instance(program)))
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
        self._methods = {"seed": random.Random.seed, "setstate": random.Random.setstate}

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
        self._handle: Callable[[Message], Returned] | None = None

    def __call__(self, message: Message) -> Returned:
        if self._handle is None:
            made: Any = self._program() if isinstance(self._program, type) else self._program
            self._handle = getattr(made, "handle", made)
        return cast(Callable[[Message], Returned], self._handle)(message)


def react(handle: Callable[[Message], Returned], message: Message, host: Host) -> list[Outgoing]:
    """Runs one reaction: answers a health probe, and passes any other message to the agent.

    An exception that is no error of the contract is logged with its place, and raised again.
    """
    if message.content_type == HEALTH_CONTENT_TYPE:
        # A health message that is itself an answer gets none, or two agents would answer each other for ever.
        answer = message.reply("inform", '{"status":"ok"}', content_type=HEALTH_CONTENT_TYPE)
        return [] if message.is_answer else [answer]
    with reacting(host):
        try:
            return outgoing(handle(message))
        except Error:
            raise
        except (Exception, SystemExit) as exception:
            host.report(describe(exception))
            raise
