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
- `host`: what a node offers to a program (`kv`, `send`, `find`, `ask`, timers, topics, secrets).
- `http`, `mcp`, `models`, `databases`: HTTP requests, tools, language models, PostgreSQL and Redis.
- `tasks`: calls in parallel, sleeps and promises.
- `event_loop`, `libraries`: `asyncio`, HTTP libraries and files in a program.
- `logs`: the agent's log.
- `authority`: narrowing and delegating the agent's authority.
- `component`: the node that runs a compiled program. `fake` replaces it in tests.
"""

from os import environ as env

from . import authority, tasks
from .databases import Database, DatabaseError, QueryResult, Statement
from .errors import CallError, Denied, Error, Failed, FetchError, Invalid, ModelError, NotFound, Quota
from .host import (
    Timer,
    after,
    ask,
    at,
    cancel_timer,
    delete_entity,
    find,
    kv,
    publish,
    secret,
    secret_placeholder,
    send,
    send_part,
    subscribe,
    timers,
    unsubscribe,
)
from .http import Headers, Response, fetch
from .libraries import install as _adapt_libraries
from .logs import log
from .mcp import Tool, ToolResult, call_tool, tools
from .messages import HEALTH_CONTENT_TYPE, Delivery, Message, Outgoing, Performative, sub_conversation
from .models import Completion, Stream, ToolCall, Turn, complete, embed, run_tool_call, stream, tool_turn
from .program import agent
from .program import import_component as _import_component

# In a build it must see how the importing module seeds its generators of random numbers.
_import_component()
_adapt_libraries()

__all__ = [
    "HEALTH_CONTENT_TYPE",
    "CallError",
    "Completion",
    "Database",
    "DatabaseError",
    "Delivery",
    "Denied",
    "Error",
    "Failed",
    "FetchError",
    "Headers",
    "Invalid",
    "Message",
    "ModelError",
    "NotFound",
    "Outgoing",
    "Performative",
    "QueryResult",
    "Quota",
    "Response",
    "Statement",
    "Stream",
    "Timer",
    "Tool",
    "ToolCall",
    "ToolResult",
    "Turn",
    "after",
    "agent",
    "ask",
    "at",
    "authority",
    "call_tool",
    "cancel_timer",
    "complete",
    "delete_entity",
    "embed",
    "env",
    "fetch",
    "find",
    "kv",
    "log",
    "publish",
    "run_tool_call",
    "secret",
    "secret_placeholder",
    "send",
    "send_part",
    "stream",
    "sub_conversation",
    "subscribe",
    "tasks",
    "timers",
    "tool_turn",
    "tools",
    "unsubscribe",
]
