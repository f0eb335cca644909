"""Databases on the fake node."""

from datetime import date, datetime
from decimal import Decimal

import pytest
from caxton import Database, DatabaseError, QueryResult, Statement, tools
from caxton.fake import Node
from caxton.mcp import result_of
from test_http import in_reaction

shop = Database("shop")


def test_parameters_reach_the_database_as_values() -> None:
    node = Node()
    node.on_sql("shop", lambda sql, parameters: [{"sql": sql, "parameters": parameters}])
    given = ("';--", None, b"\0\xff", date(2027, 1, 4), Decimal("0.10"), (1, 2), {"a": True})
    sent = ["';--", None, "\\x00ff", "2027-01-04", "0.10", [1, 2], {"a": True}]
    result = in_reaction(node, lambda: shop.query("SELECT", *given))
    assert result == QueryResult([{"sql": "SELECT", "parameters": sent}], 1)
    in_reaction(node, lambda: pytest.raises(TypeError, shop.query, "SELECT", object()))


def test_time_with_an_offset_is_sent_in_utc() -> None:
    node = Node()
    node.on_sql("shop", lambda sql, parameters: [{"sent": parameters}])
    times = [datetime.fromisoformat(text) for text in ("2026-03-05T12:00+02:00", "2026-03-05T12:00")]
    result = in_reaction(node, lambda: shop.query("SELECT", *times))
    assert result.rows == [{"sent": ["2026-03-05 10:00:00+00:00", "2026-03-05 12:00:00"]}]


def test_number_that_would_be_rounded_arrives_as_its_text() -> None:
    numbers = "1234567890123456789, 0.30000000000000004, 1.5000000000000000000, 1.0, 0.12345678901234567890123"
    structured = result_of(f'{{"structuredContent": [{numbers}]}}').structured
    assert structured == [1234567890123456789, 0.30000000000000004, 1.5, 1.0, "0.12345678901234567890123"]


def test_unexpected_number_of_rows_is_an_error_with_a_code() -> None:
    node = Node()
    node.on_sql("shop", lambda sql, parameters: 0)
    update = Statement("UPDATE", expect_rows=1)
    raised = in_reaction(node, lambda: pytest.raises(DatabaseError, shop.transaction, update))
    assert raised.value.code == "unexpected-rows"


def test_only_named_statements_are_tools() -> None:
    node = Node()
    node.on_sql("shop", lambda sql, parameters: 0)
    node.on_statement("shop/open", lambda arguments: [arguments])
    assert [tool.name for tool in in_reaction(node, tools)] == ["shop/open"]
    assert in_reaction(node, lambda: shop.call("open", statement=7)).rows == [{"statement": 7}]


def test_words_and_replies_of_redis_can_be_bytes() -> None:
    node = Node()
    node.on_redis("shop", lambda words: words[1:])
    assert in_reaction(node, lambda: shop.command("ECHO", b"\xff", 7, "é")) == [b"\xff", 7, "é"]


def test_float_is_a_number_with_the_digits_that_postgresql_prints() -> None:
    result = result_of('{"structuredContent": [9.655930250832659e+16, 1.0000000000000001e+16, 0.10000000000000001]}')
    assert result.structured == [96559302508326592.0, "1.0000000000000001e+16", "0.10000000000000001"]


def test_value_that_would_become_another_one_is_refused() -> None:
    for inside in [[float("nan")], {"a": float("inf")}]:
        pytest.raises(TypeError, shop.query, "SELECT", inside)
    pytest.raises(TypeError, shop.command, "SET", "key", {"base64": "aGk="})
