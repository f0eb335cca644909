"""Devices of the node that .ci/remote/check has started, each with its `caxton agent connect`."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import caxton_remote

BINARY, HOME = os.environ["CAXTON_TEST_BINARY"], os.environ["CAXTON_TEST_HOME"]


def caxton(*arguments: str | Path) -> Any:
    """Runs a command as the node's operator."""
    return json.loads(subprocess.check_output([BINARY, *arguments, "-o", "json"], env={"HOME": HOME}))


class Device:
    def __init__(self) -> None:
        self.name = f"python-{secrets.token_hex(4)}"
        self.folder = Path(HOME, self.name)
        self.socket = self.folder / "agent.sock"
        created = caxton("enroll-token", "create", "--name", self.name)
        file = self.folder.with_suffix(".token")
        file.write_text(created["token"])
        options = ["--gateway", created["gateway"], "--token-file", file, "--name", self.name, "--dir", self.folder]
        caxton("agent", "enroll", *options)
        self.daemon = subprocess.Popen([BINARY, "agent", "connect", "--dir", self.folder], env={"HOME": HOME})

    def await_session(self) -> None:
        while self.daemon.poll() is None:
            with contextlib.suppress(caxton_remote.NotRunning), caxton_remote.connect(self.socket) as agent:
                if agent.status()["state"] == "connected":
                    self.agent = caxton_remote.connect(self.socket)
                    return
            time.sleep(0.02)
        pytest.fail("the daemon has ended")


def running_device() -> Iterator[Device]:
    device = Device()
    try:
        device.await_session()
        with device.agent:
            yield device
    finally:
        device.daemon.kill()
        device.daemon.wait()


alice = pytest.fixture(running_device, name="alice")
bob = pytest.fixture(running_device, name="bob")
