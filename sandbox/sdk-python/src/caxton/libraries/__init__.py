"""Makes ordinary packages work in a program, which has no sockets, threads, files or native code.

- `hooks`: changes a module when it is imported, so a program pays only for the packages that it uses.
- `exchange`: one HTTP request as a task of the node. `for_httpx`, `for_requests` and `for_urllib` use it.
- `program`: what only a compiled program needs, with `ssl_stand_in` and `jiter_stand_in`.
- `files`: the modules and data files that a compiled program can still read.
- `development`, `development_build`: the programs of `caxton agent dev`, which carry the project's files as text.
"""

import importlib
import inspect
import os
from types import ModuleType

from .hooks import after_import, in_reactions, replace

_VARIABLES: dict[str, str] = {}
"""What the imported libraries of providers need in the environment."""

_NODE_KEY = "caxton-models"
"""With this key a request is a call of the node's models. It is no secret: the agent's rights decide."""


def install() -> None:
    """Routes `asyncio` and the HTTP libraries through the node while a message is handled."""
    after_import("asyncio", _adapt_asyncio)
    for name, adapter in (
        ("httpx", "for_httpx"),
        ("httpx2", "for_httpx"),
        ("requests", "for_requests"),
        ("urllib.request", "for_urllib"),
    ):
        after_import(name, importlib.import_module(f".{adapter}", __name__).adapt)
    for name in ("openai", "anthropic"):
        after_import(name, _repair_timeout)
        after_import(name, _set_key)


def set_variables() -> None:
    """Adds what the agent's own variables lack. These replace the environment of the build when the program starts."""
    for name, value in _VARIABLES.items():
        os.environ.setdefault(name, value)


def _set_key(client: ModuleType) -> None:
    _VARIABLES[f"{client.__name__.upper()}_API_KEY"] = _NODE_KEY
    # Anthropic's client looks for a profile in the home folder.
    _VARIABLES["HOME"] = "/"
    set_variables()


def _repair_timeout(client: ModuleType) -> None:
    """pydantic 1 wraps the constructor of each dataclass in a model, and then drops the argument `timeout` of this one."""
    if timeout := getattr(client, "Timeout", None):
        replace(timeout, "__init__", inspect.unwrap(timeout.__init__))


def _adapt_asyncio(asyncio: ModuleType) -> None:
    def new_event_loop() -> object:
        from ..event_loop import EventLoop

        return EventLoop()

    for owner in (asyncio, asyncio.events):
        in_reactions(owner, "new_event_loop", new_event_loop)
