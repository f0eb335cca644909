"""The node that runs a compiled program: the imports of the contract.

`wit_world` and `componentize_py_types` are made by componentize-py from wit/agent.wit. They exist only in a component.
"""

import importlib
import json
import os
import sys
import time
from collections.abc import Callable
from typing import Any

from componentize_py_types import Err
from wit_world.imports import kv, log, messaging, secrets, tools, types

from . import errors
from .authority import Narrowing
from .host import Due, Event, Timer, Work, time_of
from .http import Headers, Request, Response
from .libraries.program import prepare
from .mcp import Tool
from .messages import Delivery, Message, Outgoing, Performative, to_bytes, to_json, well_formed
from .models import Completion, Prompt, ToolCall
from .program import Instance, UnseededGenerators, react

try:
    from wit_world.imports import authority
except ImportError:
    authority = None  # The world `agent` has no such import.

try:
    from wit_world.imports import calls, timers, topics
except ImportError:
    calls = timers = topics = None  # They need at least the world `calling-agent`.

try:
    from wit_world.imports import http, models, parts
except ImportError:
    http = models = parts = None  # They need at least the world `connected-agent`.

try:
    from wit_world.imports import tasks
except ImportError:
    tasks = None  # Only the world `durable-agent` has it.

# The standard library imports these modules at their first use, when a program has no files.
_ENCODINGS = "ascii latin_1 iso8859_15 cp1252 utf_8_sig utf_16 utf_16_be utf_16_le utf_32 utf_32_be utf_32_le"
for _module in ("_strptime", *(f"encodings.{name}" for name in _ENCODINGS.split())):
    importlib.import_module(_module)

_GENERATORS = UnseededGenerators()

prepare()

_ERRORS = {
    errors.Denied: types.AgentError_Denied,
    errors.NotFound: types.AgentError_NotFound,
    errors.Quota: types.AgentError_Quota,
    errors.Invalid: types.AgentError_Invalid,
    errors.Failed: types.AgentError_Failed,
}
_PERFORMATIVES = {act: types.Performative[act.name] for act in Performative}
_DELIVERIES = {delivery: types.Delivery[delivery.name] for delivery in Delivery}
_LEVELS = {level.name.lower(): level for level in log.Level}


def handler(program: Instance) -> type:
    """The class that componentize-py exports."""

    class Handler:
        """The export of the contract."""

        def handle_message(self, message: Any) -> list[Any]:
            """Handles one message."""
            return _handle(program, message)

    return Handler


def _handle(program: Instance, received: Any) -> list[Any]:
    _GENERATORS.reseed()
    message = _message(received)
    try:
        answers = react(program, message, NODE)
    except errors.Error as error:
        kind = next((made for kind, made in _ERRORS.items() if isinstance(error, kind)), types.AgentError_Failed)
        raise Err(kind(well_formed(str(error)))) from None
    except BaseException:
        # `react` has reported it. If it left this function, the runtime would add the lines of a panic of its own.
        os._exit(1)
    return [_outgoing(answer) for answer in answers]


def _message(received: Any) -> Message:
    fields = {**vars(received), "performative": Performative[received.performative.name]}
    return Message(**{**fields, "delivery": Delivery[received.delivery.name]})


def _outgoing(message: Outgoing) -> Any:
    return types.Outgoing(
        performative=_PERFORMATIVES[Performative(message.performative)],
        receiver=message.receiver,
        conversation_id=message.conversation_id,
        protocol=message.protocol,
        reply_with=message.reply_with,
        in_reply_to=message.in_reply_to,
        reply_by=message.reply_by,
        content_type=message.content_type,
        content=to_bytes(message.content),
        delivery=None if message.delivery is None else _DELIVERIES[Delivery(message.delivery)],
    )


def _call(function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls an import. An error of the contract becomes one of `errors`."""
    try:
        return function(*arguments)
    except Err as error:
        kind = next((kind for kind, made in _ERRORS.items() if isinstance(error.value, made)), errors.Failed)
        raise kind(error.value.value) from None


def _call_with(kind: Callable[[str, str], errors.Error], function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls an import whose error is a record of a kind and a reason."""
    try:
        return function(*arguments)
    except Err as error:
        raise kind(error.value.kind, error.value.reason) from None


class External:
    """The imports of the contract as an `ExternalHost`."""

    def fetch(self, request: Request) -> Response:
        return _response(_call_with(errors.FetchError, _connected(http, "http").fetch, _request(request)))

    def secret(self, name: str) -> bytes:
        return _call(secrets.get, name)

    def placeholder(self, name: str) -> str:
        return _call(secrets.placeholder, name)

    def list_tools(self) -> list[Tool]:
        return [Tool(tool.name, tool.description, json.loads(tool.input_schema)) for tool in _call(tools.list_tools)]

    def call_tool(self, name: str, arguments: str) -> str:
        return _call(tools.call, name, arguments)

    def complete(self, prompt: Prompt) -> Completion:
        return _completion(_call_with(errors.ModelError, _connected(models, "models").complete, _prompt(prompt)))

    def start(self, prompt: Prompt) -> int:
        return _call_with(errors.ModelError, _connected(models, "models").start, _prompt(prompt))

    def next_piece(self, stream_id: int) -> str | Completion:
        piece = _call_with(errors.ModelError, models.next_piece, stream_id)
        return piece.value if isinstance(piece, models.Piece_Text) else _completion(piece.value)

    def embed(self, model: str, texts: list[str], dimensions: int | None) -> list[list[float]]:
        return _call_with(errors.ModelError, _connected(models, "models").embed, model, texts, dimensions)

    def close(self, stream_id: int) -> None:
        models.close(stream_id)

    def send_part(self, content_type: str, content: bytes) -> None:
        _call(_connected(parts, "parts").send_now, content_type, content)


class Tasks:
    """The imports of the contract as a `TasksHost`."""

    def start(self, work: Work) -> int:
        interface = _imported(tasks, "tasks", "durable-agent")
        case, value = work
        name, convert = _WORK[case]
        return _call_with(errors.CallError, interface.start, getattr(interface, name)(convert(value)))

    def wait_any(self, ids: list[int]) -> tuple[int, Event]:
        task_id, event = _call_with(errors.CallError, tasks.wait_any, ids)
        return task_id, _EVENTS[type(event).__name__](getattr(event, "value", None))

    def cancel(self, task_id: int) -> None:
        tasks.cancel(task_id)

    def promise_url(self, name: str) -> str:
        return _call_with(errors.CallError, tasks.promise_url, name)

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000


class Node:
    """The imports of the contract as a `Host`."""

    external = External()
    tasks = Tasks()

    def send(self, message: Outgoing) -> str:
        return _call(messaging.send, _outgoing(message))

    def find(self, service: str) -> list[str]:
        return messaging.find(service)

    def get(self, key: str) -> bytes | None:
        return _call(kv.get, key)

    def set(self, key: str, value: bytes) -> None:
        _call(kv.set, key, value)

    def delete(self, key: str) -> None:
        _call(kv.delete, key)

    def list_keys(self, prefix: str, start_after: str | None, limit: int) -> list[str]:
        return _call(kv.list_keys, prefix, start_after, limit)

    def write_log(self, level: str, text: str) -> None:
        log.write(_LEVELS[level], text)

    def report(self, exception: str) -> None:
        # A node logs standard error at `error`, also above the rate limit of the log, and repeats it in the error of a
        # deployment.
        sys.stdout.flush()
        print(exception, file=sys.stderr, flush=True)

    def narrow(self, limits: Narrowing) -> None:
        _call(_authority().narrow, _narrowing(limits))

    def delegate(self, receiver: str, limits: Narrowing) -> None:
        _call(_authority().delegate, receiver, _narrowing(limits))

    def act_for_sender(self) -> None:
        _call(_authority().act_for_sender)

    def ask(self, request: Outgoing) -> Message:
        return _message(_call_with(errors.CallError, _imported(calls, "calls").ask, _outgoing(request)))

    def set_timer(self, name: str, due: Due, content_type: str, content: bytes) -> None:
        _call(_imported(timers, "timers").set, name, _due(due), content_type, content)

    def cancel_timer(self, name: str) -> bool:
        return _call(_imported(timers, "timers").cancel, name)

    def list_timers(self, prefix: str, start_after: str | None, limit: int) -> list[Timer]:
        page = _call(_imported(timers, "timers").list_timers, prefix, start_after, limit)
        return [Timer(timer.name, time_of(timer.due_ms)) for timer in page]

    def subscribe(self, topic: str) -> None:
        _call(_imported(topics, "topics").subscribe, topic)

    def unsubscribe(self, topic: str) -> None:
        _call(_imported(topics, "topics").unsubscribe, topic)


def _imported(interface: Any, name: str, world: str = "calling-agent") -> Any:
    """An interface that not every world has."""
    if interface is None:
        raise errors.Denied(f"this program was built without `{name}`: build it for the world `{world}`")
    return interface


def _authority() -> Any:
    return _imported(authority, "authority", "delegating-agent")


def _narrowing(limits: Narrowing) -> Any:
    acts = limits.performatives
    return _authority().Narrowing(
        rights=None if limits.rights is None else list(limits.rights),
        expires_in_ms=limits.expires_in_ms,
        performatives=None if acts is None else [_PERFORMATIVES[Performative(act)] for act in acts],
        max_message_bytes=limits.max_message_bytes,
        conversation_only=limits.conversation_only,
    )


def _connected(interface: Any, name: str) -> Any:
    return _imported(interface, name, "connected-agent")


def _due(due: Due) -> Any:
    case, ms = due
    return timers.Due_AfterMs(ms) if case == "after-ms" else timers.Due_AtMs(ms)


def _request(request: Request) -> Any:
    return http.Request(**{**vars(request), "headers": list(request.headers.pairs)})


def _response(response: Any) -> Response:
    return Response(status=response.status, headers=Headers(response.headers), body=response.body)


def _prompt(prompt: Prompt) -> Any:
    """Also sets its options, so the result must be sent next."""
    turns = [
        models.Turn(
            role=models.Role[turn.role.upper()],
            text=turn.text,
            tool_calls=[models.ToolCall(call.id, call.name, call.arguments) for call in turn.tool_calls],
            tool_call_id=turn.tool_call_id,
        )
        for turn in prompt.turns
    ]
    offered = [tools.Tool(tool.name, tool.description, to_json(tool.input_schema)) for tool in prompt.tools]
    images = [(index, url) for index, turn in enumerate(prompt.turns) for url in turn.images]
    schema = None if prompt.schema is None else to_json(prompt.schema)
    if images or prompt.tool_choice is not None or schema is not None:
        models.set_options(models.PromptOptions(images, prompt.tool_choice, schema))
    return models.Prompt(prompt.model, turns, offered, prompt.max_tokens, prompt.temperature)


def _completion(completion: Any) -> Completion:
    tool_calls = [ToolCall(**vars(call)) for call in completion.tool_calls]
    return Completion(**{**vars(completion), "tool_calls": tool_calls})


# The classes are named, because only one world has them.
_WORK: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "ask": ("Work_Ask", _outgoing),
    "fetch": ("Work_Fetch", _request),
    "fetch-stream": ("Work_FetchStream", _request),
    "complete": ("Work_Complete", _prompt),
    "complete-stream": ("Work_CompleteStream", _prompt),
    "call-tool": ("Work_CallTool", tuple),
    "sleep": ("Work_Sleep", _due),
    "promise": ("Work_Promise", str),
}
_EVENTS: dict[str, Callable[[Any], Event]] = {
    "Event_Reply": lambda value: ("reply", _message(value)),
    "Event_Response": lambda value: ("response", _response(value)),
    "Event_Head": lambda value: ("head", _response(value)),
    "Event_Data": lambda value: ("data", value),
    "Event_Text": lambda value: ("text", value),
    "Event_Completion": lambda value: ("completion", _completion(value)),
    "Event_ToolResult": lambda value: ("tool-result", value),
    "Event_Resolved": lambda value: ("resolved", value),
    "Event_End": lambda _: ("end", None),
    "Event_Failed": lambda value: ("failed", (value.kind, value.reason)),
}

NODE = Node()
