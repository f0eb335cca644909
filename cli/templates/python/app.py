"""The agent {{name}}: replies to each request with its text, and counts the requests."""

import caxton
from caxton import Message, kv, log


@caxton.agent
def handle(message: Message):
    """Handles one message. An exception rolls the reaction back."""
    # A timer, a schedule or a publication is an `inform`: handle it before this line.
    if message.performative != "request":
        return message.not_understood("{{name}} takes requests")
    asked = int(kv.get("asked") or 0) + 1  # Memory may be discarded between two messages; kv is persistent.
    kv.set("asked", str(asked))
    log.info(f"request {asked} from {message.sender}")
    return message.reply("inform", f"{{name}} heard: {message.text}")
