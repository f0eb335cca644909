"""Scripted tools. Of a schema, only `required` is enforced."""

import json
from collections.abc import Callable
from copy import deepcopy
from typing import Any

from ..errors import Denied, Error, Invalid
from ..mcp import Tool, ToolResult
from ..messages import to_json
from .script import Script

_Arguments = dict[str, Any]
_Answer = str | ToolResult

ToolResponder = _Answer | Error | Callable[[_Arguments], _Answer | Error]
"""A text, a `tool_result(…)`, an error such as `Failed`, or a function of the arguments that returns one."""


def tool_result(text: str | None = None, *, structured: object = None, is_error: bool = False) -> ToolResult:
    """A result for `Node.on_tool`, with one text block or none."""
    return ToolResult([] if text is None else [{"type": "text", "text": text}], structured, is_error)


class Tools:
    """The scripted tools, and the calls of the agent."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, _Arguments | str]] = []
        self._tools: dict[str, tuple[Tool, Script[_Arguments, _Answer]]] = {}
        self._unlisted: set[str] = set()

    def add(self, tool: Tool, responder: ToolResponder, *, is_listed: bool = True) -> None:
        if not all(tool.name.partition("/")):
            raise ValueError(f"tool `{tool.name}`: expected `SERVER/TOOL`")
        self._tools[tool.name] = (tool, Script[_Arguments, _Answer]([responder]))
        if not is_listed:
            self._unlisted.add(tool.name)

    def listed(self) -> list[Tool]:
        return [deepcopy(self._tools[name][0]) for name in sorted(self._tools.keys() - self._unlisted)]

    def call(self, name: str, text: str) -> str:
        arguments = _object_in(text)
        self.calls.append((name, text if arguments is None else deepcopy(arguments)))
        if name not in self._tools:
            adder = {"sql": "on_sql", "redis": "on_redis"}.get(name.partition("/")[2], "on_tool")
            raise Denied(f"tool `{name}` is not scripted; `node.{adder}` adds it")
        if arguments is None:
            raise Invalid("arguments: expected a JSON object")
        tool, script = self._tools[name]
        for required in tool.input_schema.get("required", ()):
            if required not in arguments:
                raise Invalid(f"arguments: `{required}` is required")
        answer = script.answer(arguments)
        if not isinstance(answer, (str, ToolResult)):
            raise TypeError(f"expected a text or `tool_result(…)`, not {type(answer).__name__}")
        result = tool_result(answer) if isinstance(answer, str) else answer
        return to_json({"content": result.content, "isError": result.is_error, "structuredContent": result.structured})


def _object_in(text: str) -> _Arguments | None:
    try:
        value = json.loads(text)
    except ValueError:
        return None
    return value if isinstance(value, dict) else None
