"""What an agent gets from its node, for `check.sh`: time, random numbers, a variable, and a logged exception."""

import random
import time
from datetime import datetime

# Before the import of the SDK, as in a package that is imported first.
UNSEEDED, SEEDED = random.Random(), random.Random(7)

import caxton


def price_of(item: str) -> int:
    return {"book": 12}[item]


@caxton.agent
def handle(message: caxton.Message):
    match message.text:
        case "time":
            return message.reply("inform", str(int(time.time())))
        case "random":
            return message.reply("inform", str(random.getrandbits(64)))
        case "generator":
            return message.reply("inform", str(UNSEEDED.getrandbits(64)))
        case "library":
            assert SEEDED.random() == random.Random(7).random()
            assert datetime.strptime("29 Feb 2024", "%d %b %Y") == datetime(2024, 2, 29)
            for encoding in ("cp1252", "utf-8-sig", "latin-1", "utf-16", "utf-16-le"):
                assert "é".encode(encoding).decode(encoding) == "é"
            return message.reply("inform", "ok")
        case "variable":
            return message.reply("inform", caxton.env["GREETING"])
        case item:
            return message.reply("inform", str(price_of(item)))
