"""The part of a program of `caxton agent dev` that is built once. Each instance then imports the project from its argument."""

import base64
import importlib
import json
import os
import sys
from contextlib import suppress
from typing import Any

from ..logs import describe
from ..program import import_component
from . import files, program, set_variables

_USUAL_MODULES = "asyncio csv dataclasses datetime decimal hashlib hmac pathlib secrets textwrap urllib.parse uuid"
"""Each instance would compile them again."""


def prepare(modules: list[str], packages: list[str]) -> type:
    """Imports the modules, embeds the packages, and returns the export of the contract."""
    component = import_component()
    for module in (*_USUAL_MODULES.split(), *modules):
        # The project's own import fails again, with its place.
        with suppress(Exception):
            importlib.import_module(module)
    program.finish(packages)

    class Handler:
        loaded: Any = None

        def handle_message(self, message: Any) -> Any:
            if Handler.loaded is None:
                try:
                    Handler.loaded = _load()
                except BaseException as exception:
                    if component:
                        component.NODE.report(describe(exception))
                    os._exit(1)
            return Handler.loaded.handle_message(message)

    return Handler


def _load() -> Any:
    if not sys.argv or not sys.argv[-1].startswith("{"):
        raise RuntimeError("the node is too old for this build of `caxton agent dev`: use `caxton agent deploy`")
    for name, content in json.loads(sys.argv.pop()).items():
        files.add(f"{files.PROJECT}/{name}", base64.b64decode(content))
    set_variables()
    app = importlib.import_module("app")
    if not hasattr(app, "Handler"):
        raise ImportError("app.py has no agent: decorate its function with `@caxton.agent`")
    return app.Handler()
