"""Builds the programs in the folders beside this file, and asks them on the node that ../check has started."""

import functools
import json
import os
import re
import shutil
import subprocess
import sys
import time
import urllib.request
import uuid
from pathlib import Path

import pytest

HERE, HOME, BASE = Path(__file__).parent, Path(os.environ["TEST_HOME"]), os.environ["TEST_PROVIDERS"]
NPM_PACKAGES = ["openai@7.83.0", "@anthropic-ai/sdk@1.25.0", "ai@7.1.27", "@ai-sdk/openai@4.0.145", "zod@4.7.4"]
TYPESCRIPT, PYTHON = "typescript", ["python-openai", "python-anthropic"]
AGENTS = [TYPESCRIPT, *PYTHON]


def attempt(*words, folder=HOME, **options):
    return subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=900, **options)


def run(*words, **options):
    ended = attempt(*words, **options)
    assert ended.returncode == 0, f"{words}\n{ended.stdout[-3000:]}{ended.stderr[-3000:]}"
    return ended.stdout.strip()


def caxton(*words, call=run, **options):
    return call(os.environ["TEST_BINARY"], *words, env={"HOME": str(HOME), "PATH": "/usr/bin:/bin"}, **options)


@functools.cache
def project(agent):
    folder = HOME / agent
    caxton("agent", "new", agent, "--lang", "ts" if agent == TYPESCRIPT else "python")
    if agent == TYPESCRIPT:
        run("npm", "install", "--no-audit", "--no-fund", "--prefer-offline", *NPM_PACKAGES, folder=folder)
        run("npm", "test", folder=folder)
        run("npx", "tsc", folder=folder)
        shutil.copytree(HERE / "ts", folder, dirs_exist_ok=True)
    else:
        (folder / ".venv").symlink_to(sys.prefix)
        shutil.copytree(HERE / "python", folder, dirs_exist_ok=True)
        shutil.copy(folder / f"client_{agent.removeprefix('python-')}.py", folder / "client.py")
        (folder / "private.txt").write_text("not for the program")
        settings = folder / "pyproject.toml"
        settings.write_text(settings.read_text().replace("data = []", 'data = ["prompts/*.txt"]'))
    return folder


@functools.cache
def deployment(agent):
    """Returns its error, so that a failed build is not repeated for each test."""
    try:
        run("./build.sh", folder=project(agent))
        limits = ["--limit", "memory_bytes=128MiB"] if agent == "python-anthropic" else []
        options = ["--right", "model default", "--env", "REGION=eu"]
        caxton("agent", "deploy", agent, "--no-build", "--entities", "--right", f"http {BASE}", *limits, *options)
        caxton("model", "add", "default", "--provider", "openai", "--model", "mock", "--url", f"{BASE}/v1")
        caxton("secret", "set", "key", "--stdin", "--host", BASE, input="example-key")
        caxton("secret", "grant", "key", "--to", agent)
    except AssertionError as error:
        return error


def send(agent, case, name, *options, **more):
    assert not deployment(agent)
    return caxton(
        "message", "send", "--to", f"default/{agent}/{name}", "--content", f"{case} {BASE} {name}", *options, **more
    )


def ask(agent, case, name, delivery="at-least-once", **more):
    return send(agent, case, name, "--delivery", delivery, "--wait", "--quiet", "--timeout", "2m", **more)


def requests_with(text):
    with urllib.request.urlopen(f"{BASE}/count?{text}") as response:
        return json.load(response)


def line_of(text):
    return (HERE / "ts/agent.ts").read_text().partition(text)[0].count("\n") + 1


@pytest.fixture
def name():
    return uuid.uuid4().hex


SHARED = {"parallel": "4,4,4,4", "many": "90", "race": "timeout", "live": "first € second", "long-stream": "1000"}
RESULTS = {
    TYPESCRIPT: {
        **SHARED,
        **dict.fromkeys(["openai", "openai-stream", "anthropic", "anthropic-stream"], "answer(NAME)"),
        **dict.fromkeys(["ai-tools", "ai-stream"], "answer(pen: 1.20)"),
        "zod": "true,false",
        "collect": "2,4",
        **dict.fromkeys(["own-responses", "own-responses-stream", "own-chat-stream"], "answer(NAME)"),
        **dict.fromkeys(["own-anthropic-stream", "own-ai-history", "own-ai-pruned"], "answer(NAME)"),
        **dict.fromkeys(["own-ai-tools", "own-ai-stream"], "answer(pen: 1.20)"),
        "own-ai-object": "pen",
        "own-sdk": "pen,pen,1,2",
        "own-embeddings": "1,2,3,0.1",
        "own-missing": "true",
        "variable": "eu",
    },
    **dict.fromkeys(
        PYTHON, dict.fromkeys(["model", "model-stream", "model-async", "model-async-stream", "own"], "answer(NAME)")
    ),
}
RESULTS[PYTHON[0]] = {
    **RESULTS[PYTHON[0]],
    **SHARED,
    "own-sdk": "(['pen', 'pen'], [1.0, 2.0])",
    "echoed": """{('POST', 'a=1', 'yes', '"ä"')}""",
    "statuses": "([404, 404, 404], ['/echo', '/echo'], [1000000, 1000000])",
    "timeouts": "ReadTimeout ReadTimeout TimeoutError",
    "zones": "13:00 CET 14:00 CEST",
    "files": r"('Be brief, 1/2.', False, b'\x82')",
}


@pytest.mark.parametrize("agent", AGENTS)
def test_project_passes_its_tests_on_the_fake_node(agent):
    run(*(["npm", "test"] if agent == TYPESCRIPT else ["pytest", "-q"]), folder=project(agent))


@pytest.mark.parametrize("delivery", ["at-least-once", "at-most-once"])
@pytest.mark.parametrize(("agent", "case"), [(agent, case) for agent in AGENTS for case in RESULTS[agent]])
def test_case_has_its_result_in_a_run_and_outside_one(agent, case, delivery, name):
    assert ask(agent, case, name, delivery) == RESULTS[agent][case].replace("NAME", name)


def test_web_platform_of_typescript_behaves_as_in_node_js(name):
    script = f"console.log(await (await import('./web.js')).resultsOf('{BASE}'))"
    expected = run("node", "--input-type=module", "--eval", script, folder=project(TYPESCRIPT))
    assert json.loads(ask(TYPESCRIPT, "web", name)) == json.loads(expected)


@pytest.mark.parametrize("agent", AGENTS)
def test_run_that_wakes_makes_no_request_again(agent, name):
    started = send(agent, "journal", name, "--delivery", "at-least-once", "--jq", ".message")
    caxton("run", "wait", started, "--until", "waiting", "--timeout", "2m")
    caxton("run", "resolve", started, "go", "--content", "now")
    answer = caxton("run", "wait", started, "--quiet", "--timeout", "2m")
    assert answer == " ".join(f"answer({name}-{step})" for step in ("one", "two", "three"))
    assert [requests_with(f"{name}-{step}") for step in ("unread", "closed", "one", "two", "three")] == [1] * 5


@pytest.mark.parametrize("agent", AGENTS)
def test_cancelled_run_is_not_continued_by_the_retries_of_a_client(agent, name):
    started = send(agent, "cancel", name, "--delivery", "at-least-once", "--jq", ".message")
    deadline = time.monotonic() + 120
    while not requests_with(f"gate={name}"):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    caxton("run", "cancel", started)
    caxton("run", "wait", started, "--timeout", "2m", call=attempt)
    assert caxton("run", "show", started, "--jq", ".state") == "cancelled"
    assert [requests_with(f"gate={name}"), requests_with(f"{name}-compensated")] == [1, 1]


@pytest.mark.parametrize(
    ("agent", "case", "logged"),
    [
        (TYPESCRIPT, "denied", r"TypeError: fetch failed at agent\.ts:\d+.*caused by FetchError: denied"),
        (TYPESCRIPT, "line", rf"TypeError: .*address.* at agent\.ts:{line_of('user.address')}\b"),
        (TYPESCRIPT, "stuck", r"nothing can settle"),
        (TYPESCRIPT, "subtle", r"has no `crypto\.subtle`.* agent\.ts:\d+"),
        (PYTHON[0], "denied", r"ConnectError: denied.* app\.py:\d+"),
        (PYTHON[0], "stuck", r"nothing can complete"),
        (PYTHON[0], "thread", r"no threads.*asyncio.* app\.py:\d+"),
        (PYTHON[0], "socket", r"no sockets.*httpx.* app\.py:\d+"),
        (PYTHON[0], "private", r"FileNotFoundError.*tool\.caxton.*private\.txt.* app\.py:\d+"),
        (PYTHON[0], "native", r"`markupsafe` has native code.* app\.py:\d+"),
    ],
)
def test_failure_is_logged_with_its_cause(agent, case, logged, name):
    assert ask(agent, case, name, "at-most-once", call=attempt).returncode != 0
    assert re.search(logged, caxton("agent", "logs", agent))


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("import 'node:fs';", "the package `faulty` needs `node:fs`.*remote agent"),
        ("require('./addon.node');", "the package `faulty` has native code.*remote agent"),
        ("import 'absent';", "the package `faulty` imports `absent`, which is missing"),
    ],
)
def test_build_of_typescript_names_a_package_that_cannot_run(source, text):
    package = project(TYPESCRIPT) / "node_modules/faulty"
    package.mkdir(exist_ok=True)
    (package / "index.js").write_text(source)
    (package / "addon.node").touch()
    (project(TYPESCRIPT) / "faulty.js").write_text("import 'faulty'; export default () => {};")
    ended = attempt("node", "sdk/build.js", "faulty.js", "-o", "faulty.wasm", folder=project(TYPESCRIPT))
    assert ended.returncode != 0 and re.search(text, ended.stderr), ended.stderr
