"""Scripted databases, as the tools that a node makes of them. No statement is parsed, and nothing is rolled back."""

from collections.abc import Callable
from typing import Any

from ..databases import DatabaseError, QueryResult, decoded, encoded
from ..mcp import ToolResult
from ..messages import to_json
from .tools import tool_result

Rows = list[dict[str, Any]] | int | QueryResult
"""The rows of a statement, the number of those that it has changed, or both."""

_Arguments = dict[str, Any]
_Tool = Callable[[_Arguments], ToolResult]


def _result(rows: Rows) -> dict[str, Any]:
    if isinstance(rows, QueryResult):
        return {"rows": rows.rows, "count": rows.count}
    return {"rows": [], "count": rows} if isinstance(rows, int) else {"rows": rows, "count": len(rows)}


def _tool(run: Callable[[_Arguments], object]) -> _Tool:
    def respond(arguments: _Arguments) -> ToolResult:
        try:
            result = run(arguments)
        except DatabaseError as error:
            return tool_result(error.message, structured={"code": error.code}, is_error=True)
        return tool_result(to_json(result), structured=result)

    return respond


def sql_tool(responder: Callable[[str, list[Any]], Rows]) -> _Tool:
    def run(statement: _Arguments) -> dict[str, Any]:
        result, expected = _result(responder(statement["sql"], statement["parameters"])), statement["expect_rows"]
        if expected not in (None, result["count"]):
            raise DatabaseError("unexpected-rows", f"the number of rows is {result['count']}, not {expected}")
        return result

    return _tool(lambda call: {"results": [run(statement) for statement in call["statements"]]})


def statement_tool(responder: Callable[[_Arguments], Rows]) -> _Tool:
    return _tool(lambda arguments: _result(responder(arguments)))


def redis_tool(responder: Callable[[list[Any]], object]) -> _Tool:
    return _tool(lambda call: {"results": [encoded(responder(decoded(words))) for words in call["commands"]]})
