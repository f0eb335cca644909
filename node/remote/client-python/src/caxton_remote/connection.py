"""The socket. One thread reads it, and passes each line to the request or the loop that waits for it."""

from __future__ import annotations

import contextlib
import itertools
import json
import socket
import threading
from collections import deque
from pathlib import Path

from .errors import Disconnected, Error, NoReply, NotRunning
from .message import Line, Message

# The protocol's limit. Further requests wait here.
OPEN_REQUESTS_MAX = 64
# In addition to a request's own timeout: the daemon waits up to 10 s for a gateway, and repeats durable sends.
ANSWER_TIMEOUT_S = 60.0


class Connection:
    def __init__(self, path: Path) -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.settimeout(None)
            self._socket.connect(str(path))
        except OSError as error:
            self._socket.close()
            hint = "run `caxton agent connect` as this user, or set CAXTON_AGENT_SOCKET to its socket"
            raise NotRunning("not-running", f"cannot open `{path}` ({error.strerror or error}): {hint}") from error
        self._writing = threading.RLock()
        self._slots = threading.Semaphore(OPEN_REQUESTS_MAX)
        self._refs = itertools.count(1)
        # Guards the five fields below.
        self._changed = threading.Condition()
        self._answers: dict[int, Line | None] = {}
        self._inbox: deque[Line] = deque()
        self._is_listening = False
        self._withdrawal: str | None = None
        self._end_reason: str | None = None
        self.is_closed = False
        threading.Thread(target=self._read, name="caxton-remote", daemon=True).start()

    def close(self) -> None:
        self.is_closed = True
        self._end("the connection was closed by this program")

    def write(self, *lines: Line) -> None:
        data = "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines).encode()
        with self._writing:
            try:
                self._socket.sendall(data)
            except OSError as error:
                self._end("`caxton agent connect` has stopped or closed the connection")
                raise self._disconnected() from error
            except BaseException:
                # After a signal, a part of the line may have been written.
                self._end("a write was interrupted")
                raise

    def request(self, line: Line, timeout: float = 0.0) -> Line:
        with self._slots:
            return self.answer(self.begin(line), timeout)

    def begin(self, line: Line) -> int:
        """Sends a request, and returns the `ref` with which `answer` must be called."""
        with self._changed:
            ref = next(self._refs)
            self._answers[ref] = None
        self.write({**line, "ref": ref})
        return ref

    def answer(self, ref: int, timeout: float = 0.0) -> Line:
        timeout += ANSWER_TIMEOUT_S
        with self._changed:
            try:
                self._changed.wait_for(lambda: self._answers[ref] or self._end_reason, timeout)
            finally:
                answer = self._answers.pop(ref)
        if answer:
            return _unless_error(answer)
        if self._end_reason:
            raise self._disconnected()
        raise Error("interrupted", f"`caxton agent connect` has not answered within {timeout:g} s")

    def withdrawal(self) -> str | None:
        """Why the last message was withdrawn, if it was."""
        # An HTTP error can overtake the line that explains it, but this answer cannot.
        self.request({"type": "status"})
        return self._withdrawal

    def ask(self, message: Line, timeout: float) -> Message:
        line = {"type": "ask", "message": message, "timeout_ms": max(1, round(timeout * 1000))}
        return Message.parse(self.request(line, timeout)["message"])

    def listen(self) -> None:
        with self._writing:
            with self._changed:
                self._is_listening = True
            self.write({"type": "listen"})

    def pause(self) -> None:
        with self._writing:
            with self._changed:
                self._is_listening = False
            self.write({"type": "pause"})
            self._return_messages()

    def _return_messages(self) -> None:
        """Returns the messages that have crossed a `pause`. `return` pauses too, so it must not follow a `listen`."""
        with self._writing:
            with self._changed:
                lines = [line for line in self._inbox if line["type"] == "message" and not self._is_listening]
                for line in lines:
                    self._inbox.remove(line)
            self.write(*({"type": "return", "id": line["message"]["id"]} for line in lines))

    def receive(self, timeout: float | None) -> Line | None:
        """The next message, or `None` after the timeout. Raises errors that belong to no request."""
        with self._changed:
            self._changed.wait_for(lambda: self._inbox or self._end_reason, timeout)
            if self._end_reason:
                raise self._disconnected()
            return _unless_error(self._inbox.popleft())["message"] if self._inbox else None

    def _read(self) -> None:
        reason = "`caxton agent connect` has stopped or closed the connection"
        try:
            with self._socket.makefile("rb") as lines:
                for line in lines:
                    if line.endswith(b"\n"):
                        self._dispatch(json.loads(line))
        except (OSError, Disconnected):
            pass
        except (ValueError, AttributeError, KeyError):
            reason = "the socket does not belong to `caxton agent connect`: it sent an invalid line"
        finally:
            self._end(reason)
            with self._writing:
                self._socket.close()

    def _dispatch(self, line: Line) -> None:
        ref = line.get("ref")
        with self._changed:
            if ref in self._answers:
                self._answers[ref] = line
            elif ref is None and line["type"] in ("message", "error"):
                self._inbox.append(line)
            if line["type"] in ("message", "withdrawn"):
                self._withdrawal = line.get("reason")
            self._changed.notify_all()
            is_unwanted = line["type"] == "message" and not self._is_listening
        if is_unwanted:
            self._return_messages()

    def _end(self, reason: str) -> None:
        with self._changed:
            self._end_reason = self._end_reason or reason
            self._changed.notify_all()
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _disconnected(self) -> Disconnected:
        return Disconnected("disconnected", self._end_reason or "")


def _unless_error(line: Line) -> Line:
    if line["type"] == "error":
        raise (NoReply if line["kind"] == "no-reply" else Error)(line["kind"], line["reason"])
    return line
