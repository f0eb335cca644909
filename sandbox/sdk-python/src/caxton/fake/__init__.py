"""A fake node to test agents with plain `pytest`.

    from caxton.fake import Node, message

    def test_greeter_says_hello():
        [answer] = Node().deliver(greet, message("hi"))
        assert answer.text == "hello"

- `node`: the node: keys, log, sent messages, clock and migrations. It checks no rights.
- `reaction`: the host of one reaction.
- `limits`: a node's default limits, and its checks of keys and messages.
- `messages`: messages as a node delivers them.
- `calls`: scripted replies to `ask`, and the stored replies of a durable message.
- `timers`, `topics`: timers and subscriptions.
- `external`: the HTTP requests, secrets, tools, models and parts of a reaction, and the node's methods for them.
- `http`, `secrets`, `tools`, `models`, `script`: their scripted answers and records.
- `tasks`: tasks in virtual time, scripted promises and cancellation.
- `conversations`: the interaction protocols that a node enforces.
- `authority`: records how an agent uses its authority. A test can deny such calls.
"""

from ..http import Request
from ..models import Prompt
from .authority import Call
from .calls import Diverged, Responder
from .conversations import Refused
from .http import FetchResponder, response
from .messages import message, publication, schedule
from .models import PromptResponder, completion
from .node import Node
from .tasks import Stuck
from .tools import ToolResponder, tool_result

__all__ = [
    "Call",
    "Diverged",
    "FetchResponder",
    "Node",
    "Prompt",
    "PromptResponder",
    "Refused",
    "Request",
    "Responder",
    "Stuck",
    "ToolResponder",
    "completion",
    "message",
    "publication",
    "response",
    "schedule",
    "tool_result",
]
