"""An agent uses the tools of sdk_server.py, over HTTP and as a confined command.

    sdk_agent.py REVISION PYTHON      with CAXTON (the binary) in the environment

PYTHON has the version of `mcp` for that revision. The node's configuration has the command `sample-REVISION`.
"""

import contextlib
import hashlib
import json
import os
import secrets
import subprocess
import sys
from pathlib import Path

SERVER = Path(__file__).with_name("sdk_server.py")
TOKEN = secrets.token_hex(16)


def run(*words, text=""):
    return subprocess.run([os.environ["CAXTON"], "--no-input", "-o", "json", *words], input=text, capture_output=True, text=True)


def caxton(*words, text=""):
    ran = run(*words, text=text)
    assert ran.returncode == 0, ran
    return json.loads(ran.stdout)


def script(agent, line):
    return caxton("message", "send", "--to", agent, "--wait", "--content", line)["answer"]["content"]


def call(name, tool, /, **arguments):
    output = script(name, f"tool {name}/{tool} {json.dumps(arguments)}")
    assert not output.startswith("error "), output
    return json.loads(output)


def use_tools(name, revision):
    """Deploys an agent with the name of the server."""
    caxton("agent", "deploy", "demo:script", "--name", name, "--right", f"tool {name}/*", "--grant")
    listed = dict(line.split(": ", 1) for line in script(name, "tools").splitlines())
    assert sorted(listed) == [f"{name}/{tool}" for tool in ("describe", "divide", "greet", "read")], listed
    assert listed[f"{name}/greet"] == "Greets a person.", listed

    result = call(name, "describe")
    assert result["structuredContent"] == {"revision": revision, "token": hashlib.sha256(TOKEN.encode()).hexdigest()}, result
    result = call(name, "greet", name="Zoë")
    assert result == {"content": [{"type": "text", "text": "Hello, Zoë"}], "isError": False}, result
    result = call(name, "divide", dividend=17, divisor=5)
    assert result["structuredContent"] == {"quotient": 3, "remainder": 2} and not result["isError"], result
    result = call(name, "divide", dividend=17, divisor=0)
    assert result["isError"] and "the divisor is zero" in result["content"][0]["text"], result
    for arguments in ('{"dividend": 17}', '{"dividend": 17, "divisor": "five"}'):
        output = script(name, f"tool {name}/divide {arguments}")
        assert output.startswith("error invalid: ") and "divisor" in output, output


@contextlib.contextmanager
def http_server(python):
    command = [python, SERVER, "http"]
    with subprocess.Popen(command, env={**os.environ, "TOKEN": TOKEN}, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def over_http(revision, python):
    name = f"http-{revision}"
    with http_server(python) as url:
        refused = run("tool", "add", name, "--url", url)
        assert refused.returncode != 0 and "401 Unauthorized" in refused.stderr, refused
        caxton("secret", "set", name, "--stdin", "--host", url.removesuffix("/mcp"), text=TOKEN)
        caxton("tool", "add", name, "--url", url, "--secret", name)
        use_tools(name, revision)


def as_command(revision):
    name = f"sample-{revision}"
    caxton("secret", "set", name, "--stdin", "--command", name, text=TOKEN)
    caxton("tool", "add", name, "--command", name, "--secret", name)
    use_tools(name, revision)
    result = call(name, "read", path=str(SERVER))
    assert result["content"][0]["text"] == SERVER.read_text(), result
    outside = Path.home() / "outside.txt"
    outside.write_text("outside the command's folders")
    result = call(name, "read", path=str(outside))
    assert result["isError"] and "Permission denied" in result["content"][0]["text"], result


def main():
    revision, python = sys.argv[1:]
    over_http(revision, python)
    print(f"server over HTTP, {revision}: passed")
    as_command(revision)
    print(f"server as a command, {revision}: passed")


main()
