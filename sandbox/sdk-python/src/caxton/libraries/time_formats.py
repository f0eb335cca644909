"""The C library of a compiled program lacks some directives of `strftime` that Linux has. For a format with one of them
it returns an empty text."""

import re
import time
from collections.abc import Callable
from typing import Any

_DIRECTIVE = re.compile(r"%([-_0^#]*\d*[EO]?)(.?)", re.DOTALL)
_PADDINGS = {"": " ", "_": " ", "0": "0", "-": ""}


def completed(original: Callable[..., str]) -> Callable[..., str]:
    """`time.strftime` with `%k`, `%l`, `%P` and the flag `^`, which raises for any other missing directive."""

    def expand(flags: str, letter: str, moment: Any) -> str:
        if "^" in flags:
            return expand(flags.replace("^", ""), letter, moment).upper()
        if letter in ("k", "l") and flags in _PADDINGS:
            hour = moment[3] if letter == "k" else moment[3] % 12 or 12
            return (_PADDINGS[flags] if hour < 10 else "") + str(hour)
        if (flags, letter) == ("", "P"):
            return original("%p", moment).lower()
        # The dot shows that the directive is known also if its text is empty.
        if text := original(f".%{flags}{letter}", moment):
            return text[1:]
        raise ValueError(f"`strftime` of an agent does not have the directive `%{flags}{letter}`")

    def strftime(format: str, moment: Any = None, /) -> str:
        moment = time.localtime() if moment is None else moment
        return original(format, moment) or _DIRECTIVE.sub(lambda found: expand(found[1], found[2], moment), format)

    return strftime
