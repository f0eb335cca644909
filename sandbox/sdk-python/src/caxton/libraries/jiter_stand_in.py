"""The native package `jiter` in a compiled program. The clients of OpenAI and Anthropic parse unfinished JSON with it."""

import json
import re
from typing import Any

_TOKEN = re.compile(
    r"""\s*(?:
        (?P<string>"(?:[^"\\]++|\\u[0-9a-fA-F]{4}|\\[^u])*+)(?P<closed>")?
        |(?P<mark>[\[\]{},:])
        |(?P<word>[^\s\[\]{},:"]+)
    )""",
    re.VERBOSE,
)
_WHOLE_WORD = re.compile(r"true|false|null|-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?")
_HIGH_SURROGATE = re.compile(r"(?<!\\)((?:\\\\)*)\\u[dD][89abAB]..$")


def from_json(data: bytes, /, *, partial_mode: bool | str = False, **_: Any) -> Any:
    """With `partial_mode`, the values that are complete; with `trailing-strings` also the start of a string."""
    if partial_mode in (False, "off"):
        return json.loads(data)
    return json.loads(_completed(data.decode(errors="ignore"), partial_mode == "trailing-strings"))


def _completed(text: str, keeps_string: bool) -> str:
    """Cuts the text after its last value, and closes the arrays and objects that are open there."""
    closers, is_key = "", False
    end, ending = 0, ""
    for token in _TOKEN.finditer(text):
        mark = token["mark"]
        if mark in ("{", "["):
            closers = ("}" if mark == "{" else "]") + closers
        elif mark in ("}", "]"):
            closers = closers[1:]
        if mark:
            is_key = mark in ("{", ",") and closers.startswith("}")
        if token["string"] and not token["closed"]:
            if keeps_string and not is_key:
                return _HIGH_SURROGATE.sub(r"\1", text[: token.end()]) + '"' + closers
            break
        is_value = mark not in (",", ":") if mark else not is_key
        if is_value and (not token["word"] or _WHOLE_WORD.fullmatch(token["word"])):
            end, ending = token.end(), closers
    return text[:end] + ending
