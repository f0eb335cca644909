"""The tools of the tenant's Model Context Protocol servers. The contract passes JSON as text; here it is parsed."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from .host import current
from .messages import to_json, to_text


@dataclass(frozen=True)
class Tool:
    """A tool of `tools()`, or one that the program implements and offers to a model."""

    name: str
    """`SERVER/TOOL` for a tool of the tenant."""
    description: str = ""
    input_schema: dict[str, Any] = field(default_factory=lambda: {"type": "object"})
    """The JSON Schema of the arguments."""

    def __post_init__(self) -> None:
        to_text(self.name, "name")
        to_text(self.description, "description")


@dataclass(frozen=True)
class ToolResult:
    """The result of a tool that ran."""

    content: list[dict[str, Any]]
    """Blocks such as `{"type": "text", "text": "…"}`."""
    structured: Any = None
    """`None` if the tool has no structured result."""
    is_error: bool = False
    """Whether the tool reported an error."""

    @property
    def text(self) -> str:
        """The text blocks of `content`, joined with line feeds."""
        return "\n".join(block.get("text", "") for block in self.content if block.get("type") == "text")


def tools() -> list[Tool]:
    """The tools that the agent may call, sorted by name. A server that does not respond is left out."""
    return current().external.list_tools()


def call_tool(name: str, arguments: Mapping[str, Any] | str | None = None) -> ToolResult:
    """Calls the tool `SERVER/TOOL` with a mapping or its JSON text. Needs a right `tool SERVER/TOOL`.

    Raises `Invalid` if the arguments do not match the schema. Of all errors, only `Failed` means that the tool may have
    run. A call stands if the reaction fails. Without a journal, a repeated reaction makes it again.
    """
    return result_of(current().external.call_tool(to_text(name, "name"), arguments_text(arguments)))


def _digits(number: str) -> str:
    return number.lower().partition("e")[0].replace(".", "").strip("-0")


def _exactly(number: str) -> float | str:
    """A number that a float would round stays a text."""
    value = float(number)
    if len(number) < 16 or _digits(repr(value)) == (digits := _digits(number)):
        return value
    # PostgreSQL prints some large floats with one digit more than Python does.
    is_float = "e" in number.lower() and 0 < len(digits) <= 17
    return value if is_float and _digits(f"{value:.{len(digits) - 1}e}") == digits else number


def result_of(text: str) -> ToolResult:
    """The result of a tool from its JSON."""
    result = json.loads(text, parse_float=_exactly)
    return ToolResult(result.get("content") or [], result.get("structuredContent"), result.get("isError") is True)


def arguments_text(arguments: Mapping[str, Any] | str | None) -> str:
    """The arguments of a tool as JSON. A string is that text already."""
    if isinstance(arguments, str):
        return to_text(arguments, "arguments")
    if arguments is not None and not isinstance(arguments, Mapping):
        raise TypeError(f"arguments: expected a mapping or JSON text, not {type(arguments).__name__}")
    return to_json(dict(arguments or {}))
