"""The agent's log, also as a handler of the standard `logging` module, and the text of an exception in it."""

import logging
import os
import sys
import traceback

from .errors import cause_of
from .host import current, is_reacting
from .messages import well_formed

_FRAMES_MAX = 4
"""The frames of an exception that are logged: the place and its callers."""

_MESSAGE_CHARS_MAX = 500
"""A node cuts a line at 1 KiB by default, and the place must fit in behind the message."""

_CAUSES_MAX = 3
"""The causes of an exception that are logged, each with its place and a shorter message. Causes can form a cycle."""

_CAUSE_CHARS_MAX = 200

_SDK = os.path.dirname(__file__)
_STANDARD_LIBRARY = os.path.dirname(traceback.__file__) + os.sep
_HIDDEN = (_SDK, f"{_STANDARD_LIBRARY}asyncio{os.sep}", f"{_STANDARD_LIBRARY}contextlib.py")
"""Sources whose frames say nothing about the place of a fault."""


class Log(logging.Handler):
    """The agent's log. `logging.basicConfig(handlers=[caxton.log], level="INFO")` logs its records."""

    def __init__(self) -> None:
        super().__init__()
        # Otherwise `basicConfig` sets one that repeats the level.
        self.setFormatter(logging.Formatter("%(message)s"))

    def debug(self, text: object) -> None:
        """Logs at `debug`."""
        current().write_log("debug", well_formed(str(text)))

    def info(self, text: object) -> None:
        """Logs at `info`."""
        current().write_log("info", well_formed(str(text)))

    def warn(self, text: object) -> None:
        """Logs at `warn`."""
        current().write_log("warn", well_formed(str(text)))

    def error(self, text: object) -> None:
        """Logs at `error`."""
        current().write_log("error", well_formed(str(text)))

    def emit(self, record: logging.LogRecord) -> None:
        """Writes a record of `logging`; its exception becomes one line.

        Packages also log while they are imported, during the build. Then the record goes to standard error.
        """
        exception = record.exc_info[1] if record.exc_info else None
        record = logging.makeLogRecord({**record.__dict__, "exc_info": None, "exc_text": None})
        text = self.format(record)
        if exception is not None:
            text = f"{text}: {describe(exception)}"
        if not is_reacting():
            print(text, file=sys.stderr)
            return
        levels = ((logging.ERROR, self.error), (logging.WARNING, self.warn), (logging.INFO, self.info))
        next((write for least, write in levels if record.levelno >= least), self.debug)(text)


log = Log()


def describe(exception: BaseException) -> str:
    """An exception in one line: `KeyError: 'a' at app.py:12 in price, called from app.py:30 in order; caused by …`."""
    parts = [_summary(exception, _MESSAGE_CHARS_MAX, _FRAMES_MAX)]
    while (cause := cause_of(exception)) is not None and len(parts) <= _CAUSES_MAX:
        exception = cause
        parts.append(_summary(exception, _CAUSE_CHARS_MAX, 1))
    return well_formed("; caused by ".join(parts))


def _summary(exception: BaseException, chars_max: int, frames_max: int) -> str:
    """An exception without its cause: the innermost frames, and always the innermost frame of the project."""
    stack = reversed(traceback.extract_tb(exception.__traceback__))
    frames = [frame for frame in stack if not frame.filename.startswith(_HIDDEN)]
    place = ", called from ".join(map(_place, frames[:frames_max]))
    own = next((at for at, frame in enumerate(frames) if _is_in_project(frame.filename)), 0)
    if own >= frames_max:
        place += f", called {'indirectly ' if own > frames_max else ''}from {_place(frames[own])}"
    text = str(exception)[:chars_max]
    return type(exception).__name__ + (f": {text}" if text else "") + (f" at {place}" if place else "")


def _place(frame: traceback.FrameSummary) -> str:
    return f"{_relative(frame.filename)}:{frame.lineno} in {frame.name}"


def _is_in_project(path: str) -> bool:
    """Whether a source is neither the standard library nor a package. In a component the project is folder 0."""
    first = path.removeprefix("/").partition("/")[0]
    if first.isdecimal():
        return first == "0"
    return not path.startswith((_STANDARD_LIBRARY, "<")) and "site-packages" not in path


def _relative(path: str) -> str:
    """A source's path as its author knows it. In a component it starts with the number of a folder: `/0/app.py`."""
    first, _, rest = path.removeprefix("/").partition("/")
    return rest if first.isdecimal() else os.path.relpath(path, "/" if sys.platform == "wasi" else None)
