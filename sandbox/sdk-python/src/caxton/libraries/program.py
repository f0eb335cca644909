"""Prepares the interpreter of a compiled program during its build. Tests on the fake node keep their real modules."""

import importlib
import os
import sys
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, NoReturn

from . import files, jiter_stand_in, ssl_stand_in, time_formats
from .hooks import after_import, replace

_IMPORTED_ON_USE = {
    "asyncio": ["caxton.event_loop"],
    "anyio": ["anyio._backends._asyncio"],
    "openai": ["openai.resources.chat", "openai.resources.responses", "encodings.idna"],
    "anthropic": ["anthropic.resources.messages", "opentelemetry.propagate", "encodings.idna"],
}
"""Modules that packages import at their first request. Each run has a new instance, which would compile them again."""


def prepare() -> None:
    """Precedes the imports of the program."""
    sys.modules.update(ssl=ssl_stand_in, jiter=jiter_stand_in)
    sys.meta_path.insert(0, _NativeCode())
    with suppress(OSError):
        os.chdir(files.PROJECT)
    replace(time, "strftime", time_formats.completed(time.strftime))
    after_import("socket", _refuse_connections)
    after_import("threading", _refuse_threads)
    for name in ("httpx", "httpx2"):
        after_import(name, _remove_pools)


def finish(packages: Iterable[str] = ()) -> None:
    """Follows the imports of the program. A project's `build.sh` calls it."""
    for package, modules in _IMPORTED_ON_USE.items():
        for module in modules if package in sys.modules else []:
            with suppress(ImportError):
                importlib.import_module(module)
    files.embed(packages)


class _NativeCode:
    """Explains the import of an extension module. It is an `ImportError`, so a package can use its Python version."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        stem = name.rpartition(".")[2]
        if name.partition(".")[0] in sys.stdlib_module_names:
            return None
        for folder in path or sys.path:
            names = {entry for entry in files.names_in(folder) if entry.partition(".")[0] == stem}
            if f"{stem}.py" in names or any(entry.endswith("wasm32-wasi.so") for entry in names):
                return None
            if any(entry.endswith((".so", ".pyd")) for entry in names):
                raise ImportError(_explanation(name.partition(".")[0]), name=name)
        return None


def _explanation(package: str) -> str:
    if package == "pydantic_core":
        way_out = "Install `pydantic<2`, with which `openai` and `anthropic` work; for other packages"
    else:
        way_out = "Use a package in pure Python, or"
    return f"the package `{package}` has native code, which cannot run in the sandbox. {way_out} run this code as a remote agent"


def _refuse_connections(socket: ModuleType) -> None:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise OSError(
            "a program has no sockets: make HTTP requests while a message is handled, "
            "with `httpx`, `requests`, `urllib.request` or `caxton.fetch`"
        )

    for name in ("create_connection", "getaddrinfo", "gethostbyname"):
        replace(socket, name, refuse)
    replace(socket.socket, "__init__", refuse)


def _refuse_threads(threading: ModuleType) -> None:
    def refuse(_: Any) -> NoReturn:
        raise RuntimeError("a program has no threads: use `asyncio`, or run this code as a remote agent")

    replace(threading.Thread, "start", refuse)


def _remove_pools(httpx: ModuleType) -> None:
    """The constructor of a transport would import `httpcore` and load certificates."""
    for kind, base, methods in (
        (httpx.HTTPTransport, httpx.BaseTransport, ("__enter__", "__exit__", "close")),
        (httpx.AsyncHTTPTransport, httpx.AsyncBaseTransport, ("__aenter__", "__aexit__", "aclose")),
    ):
        replace(kind, "__init__", lambda *_, **__: None)
        for name in methods:
            replace(kind, name, getattr(base, name))
    replace(httpx.HTTPTransport, "_pool", _NoPool())
    replace(httpx.AsyncHTTPTransport, "_pool", _NoPool())


class _NoPool:
    def __getattr__(self, name: str) -> NoReturn:
        raise RuntimeError("no message is being handled: make HTTP requests inside the agent's function")
