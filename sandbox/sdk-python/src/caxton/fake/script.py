"""The scripted answers of a server, a model or a tool."""

from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

from ..errors import Error

Q = TypeVar("Q")
A = TypeVar("A")


class Script(Generic[Q, A]):
    """Gives the answers in order, and then the last one again."""

    def __init__(self, answers: Sequence[A | Error | Callable[[Q], A | Error]]) -> None:
        if not answers:
            raise TypeError("expected at least one answer")
        self._answers = list(answers)

    def answer(self, request: Q) -> A:
        """The next answer. A function is called with the request, and an error is raised."""
        following = self._answers.pop(0) if len(self._answers) > 1 else self._answers[0]
        answer = following(request) if callable(following) else following
        if isinstance(answer, Error):
            raise answer.with_traceback(None)
        return answer
