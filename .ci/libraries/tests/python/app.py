"""Each message is `CASE BASE_URL NAME`. The name keeps the requests of one test apart at the mock."""

import asyncio
import inspect
import json
import socket
import threading
import urllib.request
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import caxton
import httpx
import httpx2
import requests
from caxton import tasks
from client import complete, complete_async, own, stream, stream_async


async def text(url):
    async with httpx2.AsyncClient() as client:
        return (await client.get(url)).text


def echoed(base, _):
    url, headers = f"{base}/echo?a=1#top", {"x-test": "yes", "content-type": "application/json"}
    responses = [
        httpx.post(url, content='"ä"', headers=headers).json(),
        requests.post(url, data='"ä"'.encode(), headers=headers, timeout=600).json(),
        json.load(urllib.request.urlopen(urllib.request.Request(url, '"ä"'.encode(), headers))),
    ]
    return {(one["method"], one["query"], one["headers"]["x-test"], one["body"]) for one in responses}


async def own_sdk(_, text):
    turns = [caxton.Turn("user", text, images=["data:image/png;base64,AA=="])]
    options = {"schema": {"type": "object"}, "tool_choice": "none"}
    answers = [caxton.complete("default", turns, **options), await tasks.complete("default", turns, **options)]
    return [json.loads(one.text)["item"] for one in answers], [one[0] for one in caxton.embed("default", ["a", "bc"])]


def statuses(base, _):
    try:
        urllib.request.urlopen(f"{base}/status/404")
    except urllib.error.HTTPError as error:
        missing = [
            error.code,
            requests.get(f"{base}/status/404").status_code,
            httpx.get(f"{base}/status/404").status_code,
        ]
    moved = [urllib.request.urlopen(f"{base}/redirect").url, requests.get(f"{base}/redirect").url]
    sizes = [len(requests.get(f"{base}/bytes/1000000").content), len(httpx.get(f"{base}/bytes/1000000").content)]
    return missing, [url.removeprefix(base) for url in moved], sizes


def timeouts(base, name):
    names = []
    for get in (httpx.get, requests.get, urllib.request.urlopen):
        try:
            get(f"{base}/gate/{name}", timeout=0.1)
        except Exception as error:
            names.append(type(error).__name__)
    return " ".join(names)


def live(base, name):
    received = b""
    for chunk in requests.get(f"{base}/live/{name}", stream=True).iter_content(1024):
        if not received:
            httpx.get(f"{base}/open/{name}")
        received += chunk
    return received.decode()


async def parallel(base, name):
    return ",".join(await asyncio.gather(*(text(f"{base}/together/{name}/4") for _ in range(4))))


async def many(base, _):
    return len("".join(await asyncio.gather(*(text(f"{base}/bytes/1") for _ in range(90)))))


async def race(base, name):
    try:
        return await asyncio.wait_for(text(f"{base}/gate/{name}"), 0.02)
    except TimeoutError:
        return "timeout"


async def journal(base, name):
    # One response is not read, and one is closed before its end.
    urllib.request.urlopen(f"{base}/together/{name}-unread/1")
    requests.get(f"{base}/live/{name}-closed", stream=True).close()
    answers = await asyncio.gather(complete_async(base, f"{name}-one"), stream_async(base, f"{name}-two"))
    await asyncio.wait_for(tasks.promise("go"), 86_400)
    return " ".join([*answers, complete(base, f"{name}-three")])


async def cancel(base, name):
    try:
        return await complete_async(base, f"tokens=2 gate={name}")
    except Exception as error:
        if tasks.is_cancelled(error):
            tasks.begin_compensation()
            await text(f"{base}/open/{name}-compensated")
        raise


def files(*_):
    import fractions

    import jinja2

    with open("prompts/system.txt") as file:
        template = file.read()
    found = [path.name for path in Path(__file__).parent.glob("prompts/*.txt") if path.read_text() == template]
    loaded = jinja2.Environment(loader=jinja2.FileSystemLoader("prompts")).get_template(found[0])
    return loaded.render(name=fractions.Fraction(1, 2)), Path("private.txt").exists(), "é".encode("cp437")


def zones(*_):
    # The build embeds only the packages that are imported.
    import tzdata  # noqa: F401

    noons = [datetime(2030, month, 1, 12, tzinfo=UTC) for month in (1, 7)]
    return " ".join(f"{noon.astimezone(ZoneInfo('Europe/Vienna')):%H:%M %Z}" for noon in noons)


def native(*_):
    import markupsafe._speedups  # noqa: F401


CASES = {
    **{
        case.__name__: case
        for case in (echoed, statuses, timeouts, live, parallel, many, race, journal, cancel, files, zones, native)
    },
    "model": complete,
    "own": own,
    "own-sdk": own_sdk,
    "model-stream": stream,
    "model-async": complete_async,
    "model-async-stream": stream_async,
    "long-stream": lambda base, name: len(stream(base, f"{name} tokens=1000").split()),
    "denied": lambda *_: httpx.get("https://example.invalid/"),
    "stuck": lambda *_: asyncio.Event().wait(),
    "socket": lambda base, _: socket.create_connection(("127.0.0.1", httpx.URL(base).port)),
    "thread": lambda *_: threading.Thread(target=print).start(),
    "private": lambda *_: Path("private.txt").read_text(),
}


@caxton.agent
async def handle(message):
    name, *values = message.text.split(" ")
    result = CASES[name](*values)
    return message.reply("inform", str(await result if inspect.iscoroutine(result) else result))
