"""The language models of the tenant.

A call needs the right `model NAME` and the world `connected-agent`. It stands if the reaction fails. Without a
journal, a repeated reaction makes it again.
"""

import json
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Self, TypeVar, get_args

from .errors import Denied, Invalid, NotFound
from .host import current, current_scope
from .mcp import Tool, ToolResult, call_tool
from .messages import to_json, to_text, well_formed

_COUNT_MAX = 2**32 - 1
"""The contract's limit for `max-tokens` and `dimensions`."""

T = TypeVar("T")

Role = Literal["system", "user", "assistant", "tool"]


@dataclass(frozen=True)
class ToolCall:
    """A call that a model requests. The program decides whether to make it."""

    id: str
    name: str
    arguments: str
    """JSON as the model wrote it, so it may be malformed."""

    def __post_init__(self) -> None:
        for name, text in vars(self).items():
            to_text(text, name)


@dataclass(frozen=True)
class Turn:
    """One turn of a prompt. `Turn(**fields)` restores one that was stored with `dataclasses.asdict` and JSON."""

    role: Role
    text: str
    tool_calls: Sequence[ToolCall] = ()
    """Of an `assistant` turn."""
    tool_call_id: str | None = None
    """Of a `tool` turn: the call whose result `text` is."""
    images: Sequence[str] = ()
    """Of a `user` turn: URLs such as `data:image/png;base64,…`."""

    def __post_init__(self) -> None:
        if self.role not in get_args(Role):
            raise ValueError(f"unknown role `{self.role}`; expected one of {', '.join(get_args(Role))}")
        if self.tool_call_id is not None:
            to_text(self.tool_call_id, "tool_call_id")
        calls = (ToolCall(**call) if isinstance(call, Mapping) else call for call in self.tool_calls)
        object.__setattr__(self, "tool_calls", tuple(_list_of(ToolCall, calls, "tool_calls")))
        # The JSON of a server or a tool may contain half of a surrogate pair.
        text = well_formed(self.text) if isinstance(self.text, str) else self.text
        object.__setattr__(self, "text", to_text(text, "text"))
        object.__setattr__(self, "images", tuple(_texts_of(self.images, "images")))


@dataclass(frozen=True)
class Prompt:
    """A prompt as the node receives it: `system` is its first turn."""

    model: str
    turns: list[Turn]
    tools: list[Tool]
    max_tokens: int | None
    temperature: float | None
    tool_choice: str | None = None
    schema: dict[str, Any] | None = None


@dataclass(frozen=True)
class Completion:
    """The answer of a model."""

    text: str
    tool_calls: list[ToolCall]
    stop_reason: str
    """`end`, `length`, `tool-calls`, or the provider's own word."""
    input_tokens: int
    output_tokens: int

    @property
    def turn(self) -> Turn:
        """The completion as an `assistant` turn of the next prompt."""
        return Turn("assistant", self.text, self.tool_calls)


class Stream:
    """The pieces of a completion's text. At most 16 streams and requests are open at a time.

    Leaving a loop over the pieces or a `with` block closes the stream, as do dropping it and the end of the reaction.
    """

    _id: int | None = None
    """`None` once the stream has ended, or if it did not start."""

    def __init__(self, prompt: Prompt) -> None:
        self._scope = current_scope()
        self._completion: Completion | None = None
        self._id = self._scope.host.external.start(prompt)

    def __iter__(self) -> Iterator[str]:
        try:
            while (text := self._next()) is not None:
                yield text
        finally:
            self.close()

    @property
    def completion(self) -> Completion:
        """The whole completion. Raises `RuntimeError` unless all pieces were read."""
        if self._completion is None:
            raise RuntimeError("the stream has no completion: read all of its pieces first")
        return self._completion

    def close(self) -> None:
        """Ends the stream, if it is open."""
        stream_id, self._id = self._id, None
        # INVARIANT: an id is used only in its reaction. In a later one it may be that of another stream.
        if stream_id is not None and not self._scope.is_over:
            self._scope.host.external.close(stream_id)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    def _next(self) -> str | None:
        """The next text; `None` at the end."""
        if self._id is None:
            return None
        if self._scope.is_over:
            raise RuntimeError("the stream ended with the reaction that started it")
        # An error ends the stream, as the last piece does.
        stream_id, self._id = self._id, None
        piece = self._scope.host.external.next_piece(stream_id)
        if isinstance(piece, Completion):
            self._completion = piece
            return None
        self._id = stream_id
        return piece


def complete(
    model: str,
    prompt: str | Iterable[Turn],
    *,
    system: str | None = None,
    tools: Iterable[Tool] = (),
    max_tokens: int | None = None,
    temperature: float | None = None,
    tool_choice: str | None = None,
    schema: Mapping[str, Any] | None = None,
) -> Completion:
    """The completion of a text, which is one `user` turn, or of turns. Raises `ModelError` if the call fails.

    `system` is a turn before all others, and `tools` are those that the model may request. The default and maximum of
    `max_tokens` is the model's setting. `tool_choice` is `auto`, `none`, `required` or the name of a tool, and `schema`
    is the JSON Schema of the completion's text.
    """
    sent = prompt_of(model, turns_of(system, prompt), tools, (max_tokens, temperature), tool_choice, schema)
    return current().external.complete(sent)


def stream(
    model: str,
    prompt: str | Iterable[Turn],
    *,
    system: str | None = None,
    tools: Iterable[Tool] = (),
    max_tokens: int | None = None,
    temperature: float | None = None,
    tool_choice: str | None = None,
    schema: Mapping[str, Any] | None = None,
) -> Stream:
    """As `complete`, but gives the text while the model writes it. Reading a piece may raise `ModelError` too."""
    sent = prompt_of(model, turns_of(system, prompt), tools, (max_tokens, temperature), tool_choice, schema)
    return Stream(sent)


def embed(model: str, texts: Iterable[str], *, dimensions: int | None = None) -> list[list[float]]:
    """A vector for each of 1 to 2,048 texts. Rights and errors are those of `complete`."""
    _check_count(dimensions, "dimensions")
    return current().external.embed(to_text(model, "model"), _texts_of(texts, "texts"), dimensions)


def tool_turn(call: ToolCall, result: str | ToolResult) -> Turn:
    """The turn that gives a model the result of its call: the text, or else the structured result as JSON. An error
    starts with `error: `."""
    if not isinstance(result, ToolResult):
        return Turn("tool", result, tool_call_id=call.id)
    text = result.text or ("" if result.structured is None else to_json(result.structured))
    # The contract's turn has no field for errors.
    return Turn("tool", f"error: {text}" if result.is_error else text, tool_call_id=call.id)


def run_tool_call(call: ToolCall) -> Turn:
    """Makes a call that a model requested and returns its `tool_turn`. `Invalid`, `NotFound` and `Denied` become the
    text of the turn, so that the model can correct its call. It calls **any** tool that the agent's rights allow,
    offered or not."""
    try:
        return tool_turn(call, call_tool(call.name, call.arguments))
    except (Invalid, NotFound, Denied) as error:
        return tool_turn(call, f"error: {error}")


def turns_of(system: str | None, prompt: str | Iterable[Turn]) -> list[Turn]:
    turns = [Turn("user", prompt)] if isinstance(prompt, str) else _list_of(Turn, prompt, "prompt")
    return turns if system is None else [Turn("system", system), *turns]


def prompt_of(
    model: str,
    turns: list[Turn],
    tools: Iterable[Tool],
    sampling: tuple[int | None, float | None],
    tool_choice: str | None,
    schema: Mapping[str, Any] | None,
) -> Prompt:
    max_tokens, temperature = sampling
    _check_count(max_tokens, "max_tokens")
    if schema is not None and not isinstance(schema, Mapping):
        raise TypeError(f"schema: expected a JSON Schema as a mapping, not {type(schema).__name__}")
    if temperature is not None:
        if not isinstance(temperature, (int, float)) or not math.isfinite(temperature):
            raise ValueError(f"temperature: expected a finite number, not {temperature!r}")
        temperature = float(temperature)
    return Prompt(
        to_text(model, "model"),
        turns,
        _list_of(Tool, tools, "tools"),
        max_tokens,
        temperature,
        None if tool_choice is None else to_text(tool_choice, "tool_choice"),
        None if schema is None else json.loads(to_json(dict(schema))),
    )


def _check_count(count: int | None, name: str) -> None:
    if count is not None and (type(count) is not int or not 1 <= count <= _COUNT_MAX):
        raise ValueError(f"{name}: expected a whole number from 1 to {_COUNT_MAX}, not {count!r}")


def _texts_of(texts: Iterable[str], name: str) -> list[str]:
    if isinstance(texts, str):
        raise TypeError(f"{name}: expected a list of texts, not one text")
    return [well_formed(text) for text in _list_of(str, texts, name)]


def _list_of(kind: type[T], values: Iterable[T], name: str) -> list[T]:
    checked = list(values)
    for value in checked:
        if not isinstance(value, kind):
            raise TypeError(f"{name}: expected `{kind.__name__}` values, not {type(value).__name__}")
    return checked
