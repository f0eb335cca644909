"""Call Caxton agents from an application.

- `client`: the operations, as coroutines. `blocking` runs the same coroutines without an event loop.
- `settings`: the addresses of the nodes, the API key and the root certificate.
- `attempts`: which request is repeated, on which node, and when.
- `streams`, `events`: replies in parts, over reconnections; the format of server-sent events.
- `transport`: HTTPS.
- `records`, `errors`: the results.
"""

from .blocking import Client, Stream
from .client import AsyncClient
from .errors import (
    AgentError,
    ApiError,
    CaxtonError,
    NoResponse,
    PartsLost,
    ReplyExpired,
    Timeout,
)
from .records import Approval, Decision, Message, Page, Part, Reset, Run, Sent
from .streams import AsyncStream

__all__ = [
    "AgentError",
    "ApiError",
    "Approval",
    "AsyncClient",
    "AsyncStream",
    "CaxtonError",
    "Client",
    "Decision",
    "Message",
    "NoResponse",
    "Page",
    "Part",
    "PartsLost",
    "ReplyExpired",
    "Reset",
    "Run",
    "Sent",
    "Stream",
    "Timeout",
]
