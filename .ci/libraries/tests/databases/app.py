"""Stores the value that a message names, and replies with what comes back."""

import json
from datetime import datetime, timedelta, timezone
from decimal import Decimal

import caxton
from caxton import Database, DatabaseError

VALUES = {
    "text": "Zoë '\";\\",
    "empty": "",
    "zero": "a\0b",
    "euro": "€",
    "null": None,
    "false": False,
    "integer": -7,
    "large": 2**63 - 1,
    "least": -(2**63),
    "float": 0.1 + 0.2,
    "tiny": 5e-324,
    "huge": 1.7976931348623157e308,
    "infinite": float("-inf"),
    "nan": float("nan"),
    "decimal": Decimal("0.100000000000000000001"),
    "bytes": bytes([0, 255, 65]),
    "time": datetime(2030, 3, 4, 14, 0, 0, 250_000, timezone(timedelta(hours=2))),
    "empty-list": [],
    "list": ["a,b", None, '"'],
    "nested": [[1], [2]],
    "object": {"a": [], "b": {"c": None}},
    "json": '{"id": 1234567890123456789, "price": 0.12345678901234567890123}',
    "set": {1},
    "set-inside": {"a": {1}},
    "foreign": timedelta(1),
    "invalid": 1j,
}


@caxton.agent
def handle(message):
    database, name, target = message.text.split(" ")
    shop, value = Database(database), VALUES[name]
    try:
        if database == "cache":
            returned = shop.commands(["SET", target, value], ["GET", target])[1]
        else:
            returned = shop.query(f"INSERT INTO cells ({target}) VALUES ($1) RETURNING {target}", value).rows[0][target]
    except DatabaseError as error:
        returned = f"refused {error.code}"
    except TypeError:
        returned = "refused TypeError"
    return message.reply("inform", json.dumps(list(returned) if isinstance(returned, bytes) else returned))
