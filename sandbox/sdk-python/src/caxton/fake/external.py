"""HTTP, secrets, tools, models and parts on the fake node. These calls take effect at once, so they change no draft."""

from collections.abc import Callable, Iterable
from itertools import count
from typing import Any

from ..errors import Denied, FetchError, ModelError, Quota
from ..http import Request, Response
from ..mcp import Tool
from ..messages import Message, Outgoing, to_bytes
from ..models import Completion, Prompt
from .databases import Rows, redis_tool, sql_tool, statement_tool
from .http import FetchResponder, Servers
from .limits import MESSAGE_BYTES_MAX, check_content_type, check_limit
from .models import Models, PromptResponder
from .secrets import HEADERS, Secrets
from .tools import ToolResponder, Tools

_OPEN_MAX = 16
"""Streams and requests that are open at a time, as in the contract."""


class Outside:
    """The part of `Node` that scripts and records external calls. The records span all reactions, and include failed
    reactions and denied calls."""

    def __init__(self) -> None:
        self._secrets = Secrets()
        self._servers = Servers(self._secrets)
        self._tools = Tools()
        self._models = Models()
        self.fetched = self._servers.fetched
        """The requests of `fetch`. They have placeholders, and omit redirects."""
        self.called_tools = self._tools.calls
        """The name and arguments of each call of a tool. The arguments are text unless they are a JSON object."""
        self.prompted = self._models.prompts
        """The prompts of `complete` and `stream`."""
        self.sent_parts: list[Outgoing] = []
        """The parts of `send_part`. As on a node, they are dropped unless the sender is `operator:NAME`."""

    def on_fetch(self, pattern: str, *responders: FetchResponder) -> None:
        """Scripts the responses to the requests that match a pattern such as `GET,POST https://api.example.com/v1/*`.

        It is written as in a right: without methods or a path it matches all, and it ignores the query. The responders
        answer in order, and the last one repeats. The latest matching pattern wins; a request that matches none is
        `denied`.
        """
        self._servers.add(pattern, responders)

    def set_secret(
        self,
        name: str,
        value: str | bytes,
        *,
        hosts: Iterable[str] = (),
        headers: Iterable[str] = HEADERS,
        body: bool = False,
        allow_raw: bool = False,
    ) -> None:
        """Grants a secret; any other is `Denied`. Its placeholder is replaced only in requests to `hosts`, and there
        only in `headers`, and with `body` in the body. A request with it anywhere else is `denied`.

        A host is a name or `*.name`, with `https://` and the scheme's port unless it has others. In its responses, a
        value of 8 bytes or more becomes `[masked]`. `allow_raw` is the right `secret NAME`.
        """
        self._secrets.add(name, to_bytes(value), hosts, headers, body=body, allow_raw=allow_raw)

    def on_tool(
        self, name: str, responder: ToolResponder, *, description: str = "", input_schema: dict[str, Any] | None = None
    ) -> None:
        """Scripts the tool `SERVER/TOOL`; any other is `Denied`. Of the schema, only `required` is enforced."""
        tool = Tool(name, description) if input_schema is None else Tool(name, description, input_schema)
        self._tools.add(tool, responder)

    def on_sql(self, database: str, responder: Callable[[str, list[Any]], Rows]) -> None:
        """Scripts a database with a function of each statement and its parameters. It can raise `DatabaseError`."""
        self._tools.add(Tool(f"{database}/sql"), sql_tool(responder), is_listed=False)

    def on_statement(self, name: str, responder: Callable[[dict[str, Any]], Rows]) -> None:
        """Scripts the named statement `DATABASE/STATEMENT` with a function of its arguments."""
        self._tools.add(Tool(name), statement_tool(responder))

    def on_redis(self, database: str, responder: Callable[[list[Any]], object]) -> None:
        """Scripts a database with a function of each command's words."""
        self._tools.add(Tool(f"{database}/redis"), redis_tool(responder), is_listed=False)

    def on_prompt(self, model: str, *responders: PromptResponder) -> None:
        """Scripts a model; any other is `denied`. The responders answer in order, and the last one repeats."""
        self._models.add(model, responders)

    def on_embed(self, model: str, embed: Callable[[str], Iterable[float]]) -> None:
        """Gives a model a vector for each text."""
        self._models.embedders[model] = embed


class External:
    """The external calls of one reaction. `count_call` raises if the reaction may not make a call."""

    def __init__(self, outside: Outside, received: Message, count_call: Callable[[], None], calls_max: int) -> None:
        self._calls_max = calls_max
        self._outside = outside
        self._received = received
        self._count = count_call
        self._streams: dict[int, tuple[list[str | ModelError], Completion]] = {}
        self._stream_ids = count()
        self._external_calls = 0

    def _count_external(self) -> None:
        self._count()
        check_limit("external_calls", self._external_calls + 1, self._calls_max)
        self._external_calls += 1

    def _admit(self, refusal: type[FetchError | ModelError]) -> None:
        """Admits a request or a stream, or raises the error of its interface."""
        try:
            self._count_external()
        except (Denied, Quota) as error:
            raise refusal("denied" if isinstance(error, Denied) else "quota", str(error)) from None
        if len(self._streams) >= _OPEN_MAX:
            raise refusal("quota", f"{_OPEN_MAX} streams and requests are open")

    def fetch(self, request: Request) -> Response:
        self._admit(FetchError)
        return self._outside._servers.fetch(request)

    def secret(self, name: str) -> bytes:
        self._count_external()
        return self._outside._secrets.raw_value(name)

    def placeholder(self, name: str) -> str:
        self._count()
        return self._outside._secrets.get(name).placeholder

    def list_tools(self) -> list[Tool]:
        self._count_external()
        return self._outside._tools.listed()

    def call_tool(self, name: str, arguments: str) -> str:
        self._count_external()
        return self._outside._tools.call(name, arguments)

    def complete(self, prompt: Prompt) -> Completion:
        self._admit(ModelError)
        pieces, completion = self._outside._models.answer(prompt)
        for piece in pieces:
            if isinstance(piece, ModelError):
                raise piece
        return completion

    def start(self, prompt: Prompt) -> int:
        self._admit(ModelError)
        stream_id = next(self._stream_ids)
        self._streams[stream_id] = self._outside._models.answer(prompt)
        return stream_id

    def embed(self, model: str, texts: list[str], dimensions: int | None) -> list[list[float]]:
        self._admit(ModelError)
        return self._outside._models.embed(model, texts, dimensions)

    def next_piece(self, stream_id: int) -> str | Completion:
        self._count()
        pieces, completion = self._streams[stream_id]
        piece = pieces.pop(0) if pieces else completion
        if not isinstance(piece, str):
            del self._streams[stream_id]
        if isinstance(piece, ModelError):
            raise piece
        return piece

    def close(self, stream_id: int) -> None:
        # Not counted: a finalizer calls it, and cannot raise.
        self._streams.pop(stream_id, None)

    def send_part(self, content_type: str, content: bytes) -> None:
        self._count()
        check_content_type(content_type)
        if len(content) > MESSAGE_BYTES_MAX:
            raise Quota(f"content: larger than {MESSAGE_BYTES_MAX} bytes")
        if self._received.sender.startswith("operator:"):
            self._outside.sent_parts.append(self._received.part(content, content_type=content_type))
