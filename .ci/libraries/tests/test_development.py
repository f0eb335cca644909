"""`caxton agent dev` in new projects: a change of the author's files compiles nothing."""

import os
import signal
import subprocess
import sys

import pytest
from test_libraries import HOME, caxton, run

JAVASCRIPT = """import { z } from 'zod';
import { word } from './word.js';

const name = await Promise.resolve(z.string().parse(word));

export default async function handle(message) {
  const { default: again } = await import('zod');
  if (name === 'fails') throw new Error('no answer');
  return message.reply('inform', again.string().parse(`says ${name}`));
}
"""
PYTHON = """import caxton
from jinja2 import Template

from words.word import word


@caxton.agent
async def handle(message):
    if word == "fails": raise KeyError("no answer")
    return message.reply("inform", Template(open("reply.txt").read()).render(word=word))
"""


class Session:
    def __init__(self, folder, lines):
        self.folder, self.lines, self.seen = folder, lines, []

    def until(self, text):
        for line in self.lines:
            self.seen.append(line)
            if text in line:
                return
            if line.startswith("error") and text.startswith(("says", "answers")):
                self.until("waiting for changes")
                break
        pytest.fail("".join(self.seen))

    def save(self, file, content, expected):
        (self.folder / file).write_text(content)
        self.until("changed: ")
        self.until(expected)


@pytest.fixture
def develop():
    started = []

    def start(folder):
        # `timeout` bounds the waits for its lines.
        command = ["timeout", "10m", os.environ["TEST_BINARY"], "agent", "dev", "--send", "hello"]
        variables = {"HOME": str(HOME), "PATH": os.environ["PATH"], "NO_COLOR": "1"}
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        started.append(subprocess.Popen(command, cwd=folder, env=variables, text=True, **pipes))
        return Session(folder, started[-1].stdout)

    yield start
    for process in started:
        process.send_signal(signal.SIGINT)
        process.communicate()


def test_javascript_keeps_its_packages(develop):
    caxton("agent", "new", "saved-js", "--lang", "js")
    folder = HOME / "saved-js"
    run("npm", "install", "--no-audit", "--no-fund", "--prefer-offline", "zod@4.7.4", folder=folder)
    (folder / "agent.js").write_text(JAVASCRIPT)
    (folder / "word.js").write_text("export const word = 'one';")
    session = develop(folder)
    session.until("says one")
    base = folder / "node_modules/.cache/caxton/agent.js/base.wasm"
    built = base.stat().st_mtime_ns
    session.save("word.js", "export const word = 'zwö';", "says zwö")
    session.save("word.js", "export const word = 'fails';", "Error: no answer at agent.js:8\n")
    session.save("word.js", "export const word = ;", "word.js:1")
    session.save("word.js", "\nexport const word = missing();", "missing is not defined at word.js:2")
    session.save("word.js", "export { nope as word } from 'caxton';", "`caxton` has no export `nope`")
    assert base.stat().st_mtime_ns == built
    (folder / "node_modules/small").mkdir()
    (folder / "node_modules/small/package.json").write_text("{}")
    for word in ("three", "four"):
        (folder / "node_modules/small/index.js").write_text(f"module.exports = '{word}';")
        session.save("word.js", f"export {{ default as word }} from 'small'; // {word}", f"says {word}")
    (folder / "node_modules/small/index.js").write_text("export let word = 'old'; export const set = () => word = 'new';")
    session.save("word.js", "import { set } from 'small'; export * from 'small'; set();", "says new")
    code = "import {\n  set,\n  word as now,\n} from 'small';\nset();\nexport const word = ((set) => `${set} ${now}`)('own');"
    session.save("word.js", code, "says own new")


def test_python_keeps_its_packages(develop):
    caxton("agent", "new", "saved-python", "--lang", "python")
    folder = HOME / "saved-python"
    (folder / ".venv").symlink_to(sys.prefix)
    (folder / "words").mkdir()
    (folder / "app.py").write_text(PYTHON)
    (folder / "words/word.py").write_text("word = 'one'")
    (folder / "reply.txt").write_text("says {{ word }}")
    (folder / "private.txt").write_text("not for the program")
    (folder / "pyproject.toml").write_text('[tool.caxton]\ndata = ["reply.txt"]')
    session = develop(folder)
    session.until("says one")
    base = folder / ".venv/caxton-dev/base.wasm"
    built = base.stat().st_mtime_ns
    session.save("reply.txt", "answers {{ word }}", "answers one")
    session.save("words/word.py", "\ufeffimport fractions\r\nword = str(fractions.Fraction(2, 4))\r\n", "answers 1/2")
    session.save("words/word.py", "word = 'fails'", "KeyError: 'no answer' at app.py:9")
    session.save("words/word.py", "word = = 1", "word.py, line 1")
    session.save("words/word.py", "word = open('private.txt').read()", "FileNotFoundError")
    assert base.stat().st_mtime_ns == built
