"""What an agent gets from its node, for `check.sh`: time, random numbers, a variable, a logged exception, calls,
timers, topics, tasks and a migration."""

import random
import time
from datetime import UTC, datetime

# Before the import of the SDK, as in a package that is imported first.
UNSEEDED, SEEDED = random.Random(), random.Random(7)

import caxton
from caxton import tasks


def price_of(item: str) -> int:
    return {"book": 12}[item]


def result_of(receiver: str) -> str:
    try:
        return caxton.ask(receiver, "ping").text
    except caxton.CallError as error:
        return error.kind


def results_of_tasks() -> str:
    paid = tasks.promise("paid")
    url = paid.url
    one, two, _ = tasks.all(tasks.ask("echo", "one"), tasks.ask("echo", "two"), tasks.sleep(0.01))
    try:
        unknown = tasks.ask("nobody", "ping").wait().text
    except caxton.CallError as error:
        unknown = error.kind
    timeout = tasks.sleep(3600)
    if tasks.first(timeout, paid) is not paid:
        return "timeout"
    timeout.cancel()
    return f"{one.text} {two.text} {paid.wait().decode()} {unknown} {url}"


def record(event: str) -> None:
    caxton.kv.set(f"event/{event}", "")


def migrate(from_format: int, cursor: str | None) -> str | None:
    if cursor is None:
        return "second-step"
    return record(f"format:{from_format}:{cursor}:{int(caxton.kv.get(caxton.kv.page('a', None, 1)[0]) or 0)}")


@caxton.agent(state_format=2, migrate=migrate)
def handle(message: caxton.Message):
    if message.timer:
        return record(f"timer:{message.timer}:{message.text}")
    if message.topic:
        return record(f"topic:{message.topic}:{message.text}")
    match message.text:
        case "calls":
            return message.reply("inform", " ".join(map(result_of, ["echo", "nobody", message.receiver])))
        case "tasks":
            return message.reply("inform", results_of_tasks())
        case "timers":
            caxton.at(datetime(2100, 1, 1, tzinfo=UTC), "far")
            [far] = caxton.timers("far")
            caxton.after(0.1, "near", "rang")
            caxton.subscribe("news-python")
            return message.reply("inform", "ok" if far.due.year == 2100 and caxton.cancel_timer("far") else "wrong")
        case "publish":
            caxton.publish("news-python", "read")
            return [message.part("one"), message.part("two"), message.reply("inform", "three")]
        case "events":
            return message.reply("inform", " ".join(caxton.kv.keys("event/")).replace("event/", ""))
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
