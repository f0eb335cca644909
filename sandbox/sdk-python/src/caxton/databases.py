"""The tenant's databases of PostgreSQL and Redis. The node holds their passwords and connections."""

import base64
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from .errors import Failed
from .mcp import call_tool

Word = str | bytes | int | float
"""The name of a command of Redis, or an argument."""


class DatabaseError(Failed):
    """The server has refused a statement, and its transaction has no effect; or a command, and those before it stand."""

    def __init__(self, code: str, message: str = "") -> None:
        super().__init__(code, message)
        self.code = code
        """An SQLSTATE such as `23505`, `unexpected-rows`, or the first word of an error of Redis."""
        self.message = message

    def __str__(self) -> str:
        return f"{self.message} ({self.code})"


@dataclass(frozen=True)
class QueryResult:
    """The result of a statement."""

    rows: list[dict[str, Any]]
    count: int
    """The rows that it has returned or changed."""


class Statement:
    """A statement of a transaction, which is rolled back unless it returns or changes `expect_rows` rows."""

    def __init__(self, sql: str, *parameters: object, expect_rows: int | None = None) -> None:
        self.sql = sql
        self.parameters = parameters
        self.expect_rows = expect_rows


class Database:
    """A database that an operator has added. Needs the right `database NAME`.

    A call stands if the reaction fails. If a repeated reaction makes the same write again, it gets the first result.
    """

    def __init__(self, name: str) -> None:
        self.name = name

    def query(self, sql: str, *parameters: object) -> QueryResult:
        """Runs one statement with the parameters `$1`, `$2` and so on. A list is an array, and a mapping is JSON."""
        return self.transaction(Statement(sql, *parameters))[0]

    def transaction(self, *statements: Statement) -> list[QueryResult]:
        """Runs the statements in this order, and commits all or none."""
        sent = [
            {"sql": one.sql, "parameters": list(map(_whole, one.parameters)), "expect_rows": one.expect_rows}
            for one in statements
        ]
        return [QueryResult(**result) for result in self._call("sql", {"statements": sent})["results"]]

    def call(self, statement: str, /, **arguments: object) -> QueryResult:
        """Runs a named statement. The right `database NAME/STATEMENT` is enough."""
        return QueryResult(**self._call(statement, {name: _whole(value) for name, value in arguments.items()}))

    def command(self, *words: Word) -> Any:
        """Sends a command to Redis. A value in the reply is `bytes` if it is not UTF-8."""
        return self.commands(words)[0]

    def commands(self, *commands: Sequence[Word]) -> list[Any]:
        """Sends commands that no other client interrupts. The first error ends them."""
        sent = [[_word(word) for word in words] for words in commands]
        return [decoded(reply) for reply in self._call("redis", {"commands": sent})["results"]]

    def _call(self, operation: str, arguments: Mapping[str, Any]) -> Any:
        result = call_tool(f"{self.name}/{operation}", arguments)
        if result.is_error:
            raise DatabaseError(result.structured["code"], result.text)
        return result.structured


def _whole(value: object) -> Any:
    """A parameter, of which the server reads the text. Inside a list or mapping a text would not be a number."""
    return str(value) if isinstance(value, float) and not math.isfinite(value) else _parameter(value)


def _word(value: object) -> Any:
    if isinstance(value, Mapping):
        raise TypeError("a word of Redis is a text, a number or bytes: pass a mapping as json.dumps(value)")
    return encoded(value)


def _parameter(value: object) -> Any:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return "\\x" + value.hex()
    if isinstance(value, (list, tuple)):
        return [_parameter(element) for element in value]
    if isinstance(value, Mapping):
        return {name: _parameter(member) for name, member in value.items()}
    if isinstance(value, float) and not math.isfinite(value):
        raise TypeError(f"a parameter cannot be {value} inside a list or mapping: pass a text")
    if value is None or isinstance(value, (str, int, float)):
        return value
    # By name, so that a program need not contain these modules.
    kinds = {kind.__name__ for kind in type(value).__mro__}
    if "datetime" in kinds:
        from datetime import UTC, datetime

        # A column without a time zone would drop the offset.
        if isinstance(value, datetime) and value.utcoffset() is not None:
            return str(value.astimezone(UTC))
    if kinds & {"date", "time", "Decimal", "UUID"}:
        return str(value)
    raise TypeError(f"a parameter cannot be a {type(value).__name__}")


def encoded(value: object) -> Any:
    """A word or a reply of Redis as JSON."""
    if isinstance(value, list):
        return [encoded(element) for element in value]
    return {"base64": base64.b64encode(value).decode()} if isinstance(value, bytes) else value


def decoded(value: Any) -> Any:
    """The reverse of `encoded`."""
    if isinstance(value, list):
        return [decoded(element) for element in value]
    return base64.b64decode(value["base64"]) if isinstance(value, dict) else value
