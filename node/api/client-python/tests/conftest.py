"""The cluster, the model and the faulty proxy that .ci/clients/check has started."""

import json
import os
import signal
import socket
import subprocess
import urllib.request
import uuid
from pathlib import Path

import pytest
from caxton_client import Client


class Cluster:
    def __init__(self):
        self.urls = os.environ["CAXTON_SERVER"].split(",")

    def run(self, *words):
        return subprocess.run([os.environ["TEST_CAXTON"], *words], check=True, stdout=subprocess.PIPE, text=True).stdout

    def kill(self, node):
        os.kill(int(Path(os.environ["TEST_PIDS"], f"{node}.pid").read_text()), signal.SIGKILL)

    def url_of(self, node):
        return self.urls[int(node.removeprefix("node-")) - 1]

    def node_of(self, entity):
        return self.run("entity", "show", entity, "--jq", ".node").strip()

    def faulty(self, fault):
        return f"{os.environ['TEST_PROXY']}/{fault}"

    def model_calls(self, text):
        with urllib.request.urlopen(f"{os.environ['TEST_PROVIDERS']}/count?{text}") as response:
            return json.load(response)


@pytest.fixture
def cluster():
    return Cluster()


@pytest.fixture
def restarting(cluster):
    yield cluster
    cluster.run("dev", "up")
    cluster.run("cluster", "status", "--wait", "healthy", "--timeout", "4m")


@pytest.fixture
def caxton():
    with Client(timeout=120) as client:
        yield client


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture
def job(name):
    """A new entity of demo:script, with a journal."""
    return f"default/jobs/{name}"


@pytest.fixture
def refusing():
    """The URL of a port that is reserved, and on which nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"https://127.0.0.1:{reserved.getsockname()[1]}"
