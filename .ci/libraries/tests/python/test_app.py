import json

import requests
from app import handle
from caxton import FetchError
from caxton.fake import Node, message

BOTH_PROTOCOLS = {"choices": [{"message": {"content": "scripted"}}], "content": [{"type": "text", "text": "scripted"}]}


def test_client_reaches_the_fake_node():
    node = Node()
    node.set_secret("key", "example-key", hosts=["model.invalid"])
    node.on_fetch("https://model.invalid/v1/*", json.dumps(BOTH_PROTOCOLS))
    for case in ("model", "model-async"):
        assert node.deliver(handle, message(f"{case} https://model.invalid hi"))[0].text == "scripted"


def test_requests_retries_as_its_adapter_says():
    def fetch(received):
        session = requests.Session()
        session.mount("https://", requests.adapters.HTTPAdapter(max_retries=1))
        return received.reply("inform", session.get("https://shop.invalid/").text)

    node = Node()
    node.on_fetch("https://shop.invalid/", FetchError("unreachable"), "second")
    assert node.deliver(fetch, message())[0].text == "second"
