"""How the official clients reach the cluster."""

import os
import ssl
import time
import urllib.request

KEY, TLS = os.environ["CAXTON_API_KEY"], ssl.create_default_context(cafile=os.environ["CAXTON_CA_FILE"])
HTTP = {"verify": TLS, "headers": {"authorization": f"Bearer {KEY}"}, "timeout": 300}


def open_gate(name):
    urllib.request.urlopen(f"{os.environ['TEST_PROVIDERS']}/open/{name}").close()


def until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def apart(cluster, entity):
    """The node that runs a new entity, and the URL of another one."""
    cluster.run("message", "send", "--to", entity, "--content", "add visits", "--wait", "--delivery", "at-least-once")
    node = cluster.node_of(entity)
    return node, next(url for url in cluster.urls if url != cluster.url_of(node))


def words(letter, count):
    return "".join(f" {letter}{number}" for number in range(count))
