"""Scripted language models. A word counts as one token."""

import json
import re
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count
from typing import Any

from ..errors import ModelError
from ..mcp import arguments_text
from ..messages import to_json
from ..models import Completion, Prompt, ToolCall, Turn
from .script import Script

_WORD = re.compile(r"\s*\S+\s*|\s+")
"""A word with the white space after it."""

_IMAGE = re.compile("data:image/.*?;base64,[A-Za-z0-9+/=]*")

_ScriptedCall = ToolCall | tuple[str, Mapping[str, Any] | str]


@dataclass(frozen=True)
class ScriptedCompletion:
    """The arguments of `completion`."""

    pieces: tuple[str | ModelError, ...]
    tool_calls: tuple[_ScriptedCall, ...]
    stop_reason: str | None
    input_tokens: int | None
    output_tokens: int | None


_Answer = str | ScriptedCompletion

PromptResponder = _Answer | ModelError | Callable[[Prompt], _Answer | ModelError]
"""A text, which is streamed word by word, a `completion(…)`, an error, or a function of the prompt that returns one."""


def completion(
    *pieces: str | ModelError,
    tool_calls: Iterable[_ScriptedCall] = (),
    stop_reason: str | None = None,
    input_tokens: int | None = None,
    output_tokens: int | None = None,
) -> ScriptedCompletion:
    """A completion for `Node.on_prompt`. An error among the pieces of its text ends the stream. A tool call may be a
    pair of a name and arguments."""
    return ScriptedCompletion(pieces, tuple(tool_calls), stop_reason, input_tokens, output_tokens)


class Models:
    """The scripted models, and the prompts of the agent."""

    def __init__(self) -> None:
        self.prompts: list[Prompt] = []
        self._models: dict[str, Script[Prompt, _Answer]] = {}
        self._call_numbers = count(1)
        self.embedders: dict[str, Callable[[str], Iterable[float]]] = {}

    def add(self, model: str, responders: Sequence[PromptResponder]) -> None:
        self._models[model] = Script[Prompt, _Answer](responders)

    def embed(self, model: str, texts: list[str], dimensions: int | None) -> list[list[float]]:
        if not 1 <= len(texts) <= 2048:
            raise ModelError("invalid", "embeddings need 1 to 2048 texts")
        if model not in self.embedders:
            raise ModelError("denied", f"model `{model}` has no embeddings; `node.on_embed` adds them")
        return [list(array("f", self.embedders[model](text)))[:dimensions] for text in texts]

    def answer(self, prompt: Prompt) -> tuple[list[str | ModelError], Completion]:
        """The pieces of a stream, and the completion that follows them unless one is an error."""
        # A compiled program passes each schema as JSON.
        tools = [replace(tool, input_schema=json.loads(to_json(tool.input_schema))) for tool in prompt.tools]
        prompt = replace(prompt, tools=tools)
        self.prompts.append(prompt)
        if prompt.model not in self._models:
            raise ModelError("denied", f"model `{prompt.model}` is not scripted; `node.on_prompt` adds it")
        _check_turns(prompt.turns)
        choices = [choice for tool in tools for choice in (tool.name, "required")]
        if prompt.tool_choice not in (None, "auto", "none", *choices):
            raise ModelError("invalid", "the choice of a tool needs that tool in the prompt")
        answer = self._models[prompt.model].answer(prompt)
        if not isinstance(answer, (str, ScriptedCompletion)):
            raise TypeError(f"expected a text or `completion(…)`, not {type(answer).__name__}")
        scripted = completion(*_WORD.findall(answer)) if isinstance(answer, str) else answer
        return list(scripted.pieces), self._completion(scripted, prompt)

    def _completion(self, scripted: ScriptedCompletion, prompt: Prompt) -> Completion:
        text = "".join(piece for piece in scripted.pieces if isinstance(piece, str))
        input_words = sum(len(_WORD.findall(turn.text)) for turn in prompt.turns)
        return Completion(
            text=text,
            tool_calls=[self._tool_call(call) for call in scripted.tool_calls],
            stop_reason=scripted.stop_reason or ("tool-calls" if scripted.tool_calls else "end"),
            input_tokens=input_words if scripted.input_tokens is None else scripted.input_tokens,
            output_tokens=len(_WORD.findall(text)) if scripted.output_tokens is None else scripted.output_tokens,
        )

    def _tool_call(self, call: _ScriptedCall) -> ToolCall:
        if isinstance(call, ToolCall):
            return call
        name, arguments = call
        return ToolCall(f"call_{next(self._call_numbers)}", name, arguments_text(arguments))


def _check_turns(turns: list[Turn]) -> None:
    """Providers refuse a prompt unless the results of tool calls directly follow them."""
    if not turns:
        raise ModelError("invalid", "a prompt needs at least one turn")
    if any(turn.role != "user" or not _IMAGE.fullmatch(url) for turn in turns for url in turn.images):
        raise ModelError("invalid", "an image must be in a turn of the user, as a `data:` URL in base 64")
    waiting: list[str] = []
    for turn in turns:
        if turn.role != "tool":
            if waiting:
                break
            waiting = [call.id for call in turn.tool_calls]
        elif turn.tool_call_id in waiting:
            waiting.remove(turn.tool_call_id)
        else:
            reason = f"the result of tool call `{turn.tool_call_id}` follows no turn that requests it"
            raise ModelError("invalid", reason)
    if waiting:
        raise ModelError("invalid", f"tool call `{waiting[0]}` has no result")
