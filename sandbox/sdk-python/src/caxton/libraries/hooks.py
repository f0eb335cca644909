"""Changes modules when they are imported."""

import functools
import importlib.util
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from ..host import is_reacting

Hook = Callable[[ModuleType], None]


class _Finder:
    def __init__(self) -> None:
        self.hooks: dict[str, list[Hook]] = {}
        self._searching: set[str] = set()

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in self.hooks or name in self._searching:
            return None
        self._searching.add(name)
        try:
            spec = importlib.util.find_spec(name)
        finally:
            self._searching.remove(name)
        if spec and spec.loader:
            execute = spec.loader.exec_module

            def execute_and_change(module: ModuleType) -> None:
                execute(module)
                for hook in self.hooks.pop(module.__name__, []):
                    hook(module)

            replace(spec.loader, "exec_module", execute_and_change)
        return spec


_FINDER = _Finder()


def after_import(name: str, hook: Hook) -> None:
    """Calls the hook once, when the module has been imported."""
    if name in sys.modules:
        return hook(sys.modules[name])
    _FINDER.hooks.setdefault(name, []).append(hook)
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)


def replace(owner: object, name: str, value: object) -> None:
    setattr(owner, name, value)


def in_reactions(owner: object, name: str, replacement: Callable[..., Any]) -> None:
    """Replaces a function or method while a message is handled. The rest of a test keeps the original."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def dispatch(*values: Any, **options: Any) -> Any:
        return (replacement if is_reacting() else original)(*values, **options)

    replace(owner, name, dispatch)
