import json

from app import handle
from caxton.fake import Node, message

BOTH_PROTOCOLS = {"choices": [{"message": {"content": "scripted"}}], "content": [{"type": "text", "text": "scripted"}]}


def test_client_reaches_the_fake_node():
    node = Node()
    node.set_secret("key", "example-key", hosts=["model.invalid"])
    node.on_fetch("https://model.invalid/v1/*", json.dumps(BOTH_PROTOCOLS))
    for case in ("model", "model-async"):
        assert node.deliver(handle, message(f"{case} https://model.invalid hi"))[0].text == "scripted"
