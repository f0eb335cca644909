"""The examples of the manual, which ../check has written to the current folder, as remote agents."""

import json
import os
import subprocess
import sys
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

EXAMPLES = ["shopper.py", "graph.py"]


class Device:
    def __init__(self, cluster, name):
        self.name, self.cluster, self.processes = f"worker-{name[:8]}", cluster, []
        self.log = Path(f"{self.name}.log")
        rights = ["--right", "model default", "--right", "tool shop/*"]
        created = json.loads(cluster.run("enroll-token", "create", "--name", self.name, "--entities", *rights, "-o", "json"))
        Path("token").write_text(created["token"])
        options = ["--gateway", created["gateway"], "--token-file", "token", "--name", self.name]
        cluster.run("agent", "enroll", "--dir", self.name, *options)
        daemon = self.start(os.environ["TEST_CAXTON"], "agent", "connect", "--dir", self.name, stderr=subprocess.PIPE)
        assert any(b"programs connect to" in line for line in daemon.stderr)

    def start(self, *command, **options):
        self.processes.append(subprocess.Popen(command, **options))
        return self.processes[-1]

    def worker(self, example):
        # Nothing listens at this proxy, and the process has no key of a provider.
        variables = {"CAXTON_DEVICE_DIR": self.name, "http_proxy": "http://127.0.0.1:0"}
        with self.log.open("a") as log:
            variables |= {name: os.environ[name] for name in ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE")}
            return self.start(sys.executable, example, env=variables, stderr=log)


@pytest.fixture
def device(cluster, name):
    device = Device(cluster, name)
    yield device
    for process in device.processes:
        process.kill()
        process.communicate()
    assert "has failed" not in device.log.read_text()


def count(cluster, text):
    return cluster.model_calls(urllib.parse.quote(text))


def open_gate(name):
    urllib.request.urlopen(f"{os.environ['TEST_PROVIDERS']}/open/{name}").close()


@pytest.mark.parametrize("example", EXAMPLES)
def test_tool_loop_waits_for_an_approval_and_makes_each_call_once(caxton, cluster, device, name, example):
    first = device.worker(example)
    assert caxton.ask(device.name, f"item=pen {name}", idempotency_key=name).text == f"answer(bought pen {name})"
    sent = caxton.send(device.name, f"item=gold {name}")
    (approval,) = caxton.wait_run(sent.id, until="waiting").approvals
    assert count(cluster, f"order of gold {name}") == 0
    first.kill()
    caxton.approve(caxton.get_approval(approval.id))
    device.worker(example)
    assert caxton.wait_run(sent.id).result.text == f"answer(bought gold {name})"
    assert [count(cluster, f"{step}gold {name}") for step in ("item=", "order of ", "bought ")] == [1, 1, 1]


def test_processes_stream_at_the_same_time_and_a_waiting_run_delays_no_other(caxton, device, name):
    for _ in range(2):
        device.worker("shopper.py")
    waiting = caxton.send(f"default/{device.name}/ada", f"item=gold {name}")
    caxton.wait_run(waiting.id, until="waiting")
    users = ["bob", "eve"]
    streams = [caxton.stream(f"default/{device.name}/{user}", f"item={user} tokens=4 gate={name}") for user in users]
    # Both are in the middle of their answers before either can end.
    begun = [(parts, next(parts)) for parts in map(iter, streams)]
    open_gate(name)
    for stream, (parts, _) in zip(streams, begun, strict=True):
        list(parts)
        assert stream.reply.text == " w0 w1 w2 w3"


def test_stream_continues_after_its_process_is_killed(caxton, cluster, device, name):
    first = device.worker("shopper.py")
    stream, is_killed = caxton.stream(device.name, f"item=tokens=2000 gate={name}"), False
    for _ in stream:
        if not is_killed:
            first.kill()
            is_killed = True
            open_gate(name)
            device.worker("shopper.py")
    assert stream.text == stream.reply.text == "".join(f" w{number}" for number in range(2000))
    assert count(cluster, f"bought tokens=2000 gate={name}") == 1


@pytest.mark.parametrize("role", ["home", "gateway"])
def test_stream_continues_after_a_node_is_killed(caxton, restarting, device, name, role):
    device.worker("shopper.py")
    stream, is_killed = caxton.stream(device.name, f"item=same tokens=20 gate={name}"), False
    for _ in stream:
        if not is_killed:
            shown = ["agent", "show", device.name] if role == "home" else ["agent", "status", "--dir", device.name]
            restarting.kill(restarting.run(*shown, "--jq", ".node").strip())
            is_killed = True
            open_gate(name)
    assert stream.text == stream.reply.text == "".join(f" w{number}" for number in range(20))
    assert count(restarting, f"order of same tokens=20 gate={name}") == 1
