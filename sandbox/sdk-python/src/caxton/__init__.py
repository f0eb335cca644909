"""A Caxton agent in a few lines of Python: decorate a function with `agent`.

    import caxton

    @caxton.agent
    def greet(message):
        caxton.log.info(f"asked by {message.sender}")
        return message.reply("inform", "hello")

One call is one reaction: its messages and writes take effect together if it returns, and not at all if it raises. A
program's memory may be discarded between two messages: store durable state in `kv`.

- `messages`: the messages that an agent receives and sends.
- `errors`: the errors of the contract.
- `program`: `agent`, and how a message reaches the decorated function, and a migration its `migrate`.
- `host`: what a node offers to a program (`kv`, `send`, `find`, `ask`, timers, topics).
- `logs`: the agent's log.
- `authority`: narrowing and delegating the agent's authority.
- `component`: the node that runs a compiled program. `fake` replaces it in tests.
"""

from os import environ as env

from . import authority
from .errors import CallError, Denied, Error, Failed, Invalid, NotFound, Quota
from .host import Timer, after, ask, at, cancel_timer, find, kv, publish, send, subscribe, timers, unsubscribe
from .logs import log
from .messages import HEALTH_CONTENT_TYPE, Delivery, Message, Outgoing, Performative, sub_conversation
from .program import agent
from .program import import_component as _import_component

# In a build it must see how the importing module seeds its generators of random numbers.
_import_component()

__all__ = [
    "HEALTH_CONTENT_TYPE",
    "CallError",
    "Delivery",
    "Denied",
    "Error",
    "Failed",
    "Invalid",
    "Message",
    "NotFound",
    "Outgoing",
    "Performative",
    "Quota",
    "Timer",
    "after",
    "agent",
    "ask",
    "at",
    "authority",
    "cancel_timer",
    "env",
    "find",
    "kv",
    "log",
    "publish",
    "send",
    "sub_conversation",
    "subscribe",
    "timers",
    "unsubscribe",
]
