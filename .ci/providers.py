"""A server on loopback that plays OpenAI, Anthropic and an ordinary HTTP service. Prints its URL, and serves until it is killed.

Tests decide the order of events with gates instead of times. A gate is closed until `/open/NAME`.

| request | response |
|---|---|
| `/v1/chat/completions`, `/v1/messages` | `answer(TEXT)` for the last turn. If tools are offered to a user's turn, a call of the first |
| the same with `tokens=N` in that turn | N pieces ` w0`, ` w1`, …; in a repeated request ` r0`, ` r1`, …, unless the turn has `same` |
| the same with `gate=NAME` | a stream stops in its middle, the first time, until the gate opens |
| the same with `item=TEXT` | a call has that item instead of `pen` |
| the same with a `response_format` | `{"item": "pen"}` |
| `/v1/embeddings` | for each text the vector `[LENGTH, 0.1]` |
| `/mcp` | a server of tools, whose `buy` answers `bought ITEM` |
| `/echo` | the method, the headers and the body of the request |
| `/status/N`, `/bytes/N`, `/redirect` | that status; that many bytes; a redirect to `/echo` |
| `/live/NAME` | `first €` but for its last byte, and when the gate opens that byte and ` second` |
| `/together/NAME/N` | `N`, when N such requests are open |
| `/gate/NAME` | `open`, when the gate opens |
| `/count?TEXT` | the number of earlier requests whose path or last turn contains the text |
"""

import json
import re
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote

WAIT_SECONDS_MAX = 240

changed = threading.Condition()
seen: list[str] = []


def record(text: str) -> int:
    """Returns how often the same text was recorded before."""
    with changed:
        seen.append(text)
        changed.notify_all()
        return seen.count(text) - 1


def wait_for(text: str, count: int = 1) -> None:
    with changed:
        if not changed.wait_for(lambda: seen.count(text) >= count, WAIT_SECONDS_MAX):
            raise TimeoutError(text)


def text_of(content: Any) -> str:
    if isinstance(content, list):
        return "".join(text_of(block.get("text") or block.get("content")) for block in content)
    return str(content or "")


class Prompt:
    def __init__(self, request: dict[str, Any]) -> None:
        last = request["messages"][-1]
        self.text = text_of(last["content"])
        self.is_repeated = record(self.text) > 0
        is_result = last["role"] == "tool" or "tool_result" in json.dumps(last)
        tool = (request.get("tools") or [{}])[0]
        self.tool: str | None = None if is_result else tool.get("function", tool).get("name")
        self.arguments = {"item": self.text.partition("item=")[2] or "pen"}
        self.is_structured = "response_format" in request

    def pieces(self) -> Iterator[str]:
        tokens, gate = re.search(r"tokens=(\d+)", self.text), re.search(r"gate=([\w-]+)", self.text)
        letter = "r" if self.is_repeated and "same" not in self.text else "w"
        pieces = [f" {letter}{n}" for n in range(int(tokens[1]))] if tokens else ["answer(", f"{self.text})"]
        if self.is_structured:
            pieces = [json.dumps(self.arguments)]
        for number, piece in enumerate(pieces):
            if gate and not self.is_repeated and number == len(pieces) // 2:
                wait_for(f"/open/{gate[1]}")
            yield piece


def openai_head(kind: str) -> dict[str, Any]:
    return {"id": "chatcmpl-1", "object": kind, "created": 1, "model": "mock"}


OPENAI_USAGE = {"prompt_tokens": 3, "completion_tokens": 2, "total_tokens": 5}


def openai_calls(prompt: Prompt) -> list[dict[str, Any]]:
    function = {"name": prompt.tool, "arguments": json.dumps(prompt.arguments)}
    return [{"index": 0, "id": "call_1", "type": "function", "function": function}]


def openai_completion(prompt: Prompt) -> dict[str, Any]:
    fields = (
        {"content": None, "tool_calls": openai_calls(prompt)} if prompt.tool else {"content": "".join(prompt.pieces())}
    )
    choice = {
        "index": 0,
        "message": {"role": "assistant", **fields},
        "finish_reason": "tool_calls" if prompt.tool else "stop",
    }
    return {**openai_head("chat.completion"), "choices": [choice], "usage": OPENAI_USAGE}


def openai_events(prompt: Prompt) -> Iterator[str]:
    def event(delta: dict[str, Any], reason: str | None = None) -> str:
        choices = [{"index": 0, "delta": delta, "finish_reason": reason}]
        chunk = {**openai_head("chat.completion.chunk"), "choices": choices, "usage": OPENAI_USAGE if reason else None}
        return f"data: {json.dumps(chunk, ensure_ascii=False)}\n\n"

    yield event({"role": "assistant"})
    if prompt.tool:
        yield event({"tool_calls": openai_calls(prompt)})
    else:
        yield from (event({"content": piece}) for piece in prompt.pieces())
    yield event({}, "tool_calls" if prompt.tool else "stop")
    yield "data: [DONE]\n\n"


def anthropic_head() -> dict[str, Any]:
    return {
        "id": "msg_1",
        "type": "message",
        "role": "assistant",
        "model": "mock",
        "usage": {"input_tokens": 3, "output_tokens": 2},
    }


def anthropic_message(prompt: Prompt) -> dict[str, Any]:
    if prompt.tool:
        call = {"type": "tool_use", "id": "toolu_1", "name": prompt.tool, "input": prompt.arguments}
        return {**anthropic_head(), "content": [call], "stop_reason": "tool_use"}
    return {
        **anthropic_head(),
        "content": [{"type": "text", "text": "".join(prompt.pieces())}],
        "stop_reason": "end_turn",
    }


def anthropic_events(prompt: Prompt) -> Iterator[str]:
    def event(kind: str, **fields: Any) -> str:
        return f"event: {kind}\ndata: {json.dumps({'type': kind, **fields}, ensure_ascii=False)}\n\n"

    if prompt.tool:
        block: dict[str, Any] = {"type": "tool_use", "id": "toolu_1", "name": prompt.tool, "input": {}}
        deltas = ({"type": "input_json_delta", "partial_json": letter} for letter in json.dumps(prompt.arguments))
    else:
        block = {"type": "text", "text": ""}
        deltas = ({"type": "text_delta", "text": piece} for piece in prompt.pieces())
    yield event("message_start", message={**anthropic_head(), "content": [], "stop_reason": None})
    yield event("content_block_start", index=0, content_block=block)
    yield from (event("content_block_delta", index=0, delta=delta) for delta in deltas)
    yield event("content_block_stop", index=0)
    reason = "tool_use" if prompt.tool else "end_turn"
    yield event("message_delta", delta={"stop_reason": reason, "stop_sequence": None}, usage={"output_tokens": 2})
    yield event("message_stop")


def mcp_result(call: dict[str, Any]) -> dict[str, Any] | None:
    match call["method"]:
        case "initialize":
            server = {"name": "shop", "version": "1"}
            return {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": server}
        case "tools/list":
            schema = {"type": "object", "properties": {"item": {"type": "string"}}, "required": ["item"]}
            return {"tools": [{"name": "buy", "description": "Buys an item", "inputSchema": schema}]}
        case "tools/call":
            item = call["params"]["arguments"]["item"]
            record(f"order of {item}")
            return {"content": [{"type": "text", "text": f"bought {item}"}]}
    return None


def live(name: str) -> Iterator[bytes]:
    text = "first € second".encode()
    yield text[:8]
    wait_for(f"/open/{name}")
    yield text[8:]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def respond(self, body: bytes | str, status: int = 200, **headers: str) -> None:
        data = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in {"content_length": str(len(data)), **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(data)

    def respond_json(self, value: Any) -> None:
        self.respond(json.dumps(value), content_type="application/json")

    def respond_in_chunks(self, chunks: Iterable[bytes]) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        for chunk in chunks:
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
        self.wfile.write(b"0\r\n\r\n")

    def complete(self, request: dict[str, Any], is_openai: bool) -> None:
        prompt = Prompt(request)
        if request.get("stream"):
            self.respond_in_chunks(map(str.encode, (openai_events if is_openai else anthropic_events)(prompt)))
        else:
            self.respond_json((openai_completion if is_openai else anthropic_message)(prompt))

    def route(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        path, _, query = self.path.partition("?")
        if path == "/count":
            return self.respond_json(sum(unquote(query) in text for text in seen))
        record(path)
        match path.split("/")[1:]:
            case ["v1", "chat", "completions"] | ["v1", "messages"]:
                self.complete(json.loads(body), is_openai="chat" in path)
            case ["v1", "embeddings"]:
                texts = enumerate(json.loads(body)["input"])
                self.respond_json({"data": [{"index": index, "embedding": [len(text), 0.1]} for index, text in texts]})
            case ["mcp"]:
                call = json.loads(body) if body else {"method": ""}
                if (result := mcp_result(call)) is None:
                    return self.respond("", 202 if call["method"].startswith("notifications/") else 400)
                self.respond_json({"jsonrpc": "2.0", "id": call["id"], "result": result})
            case ["echo"]:
                headers = {name.lower(): value for name, value in self.headers.items()}
                self.respond_json(
                    {"method": self.command, "query": query, "headers": headers, "body": body.decode(errors="replace")}
                )
            case ["status", status]:
                self.respond("" if status == "204" else status, int(status))
            case ["bytes", count]:
                self.respond(b"x" * int(count))
            case ["redirect"]:
                self.respond("", 302, location="/echo")
            case ["live", name]:
                self.respond_in_chunks(live(name))
            case ["together", _, count]:
                wait_for(path, int(count))
                self.respond(count)
            case ["gate", name]:
                wait_for(f"/open/{name}")
                self.respond("open")
            case _:
                self.respond("", 200 if path.startswith("/open/") else 404)

    def handle(self) -> None:
        # Tests kill nodes and cancel requests.
        with suppress(ConnectionError, TimeoutError):
            super().handle()

    do_GET = do_POST = do_PUT = do_DELETE = route


class Server(ThreadingHTTPServer):
    request_queue_size = 128


if __name__ == "__main__":
    server = Server(("127.0.0.1", 0), Handler)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
