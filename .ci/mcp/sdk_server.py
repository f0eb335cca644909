"""A server of tools, written with `mcp` from PyPI. TOKEN in the environment is its secret.

    sdk_server.py stdio
    sdk_server.py http      prints its URL; clients must send the secret as their bearer token

Version 1 of the library serves revision 2025-11-25. Version 2 also serves 2026-07-28, and has no setting to turn that off.
"""

import hashlib
import os
import socket
import sys
from importlib.metadata import version
from pathlib import Path

import uvicorn
from pydantic import BaseModel
from starlette.responses import PlainTextResponse

IS_VERSION_1 = version("mcp").startswith("1.")
if IS_VERSION_1:
    from mcp.server.fastmcp import Context, FastMCP as MCPServer
    from mcp.server.fastmcp.exceptions import ToolError
else:
    from mcp.server.mcpserver import Context, MCPServer
    from mcp.server.mcpserver.exceptions import ToolError

server = MCPServer("sample", log_level="CRITICAL")


class Division(BaseModel):
    quotient: int
    remainder: int


@server.tool(structured_output=False)
def greet(name: str) -> str:
    """Greets a person."""
    return f"Hello, {name}"


@server.tool()
def divide(dividend: int, divisor: int) -> Division:
    """Divides integers."""
    if divisor == 0:
        raise ToolError("the divisor is zero")
    return Division(quotient=dividend // divisor, remainder=dividend % divisor)


@server.tool()
def describe(context: Context) -> dict[str, str]:
    """Returns the revision of this call, and a hash of the secret."""
    revision = context.session.client_params.protocolVersion if IS_VERSION_1 else context.protocol_version
    return {"revision": revision, "token": hashlib.sha256(os.environ["TOKEN"].encode()).hexdigest()}


@server.tool(structured_output=False)
def read(path: str) -> str:
    """Reads a file."""
    try:
        return Path(path).read_text()
    except OSError as error:
        raise ToolError(error.strerror) from error


def serve_http():
    app = server.streamable_http_app()

    async def authenticated(scope, receive, send):
        is_allowed = scope["type"] != "http" or (b"authorization", f"Bearer {os.environ['TOKEN']}".encode()) in scope["headers"]
        await (app if is_allowed else PlainTextResponse("unknown token", 401))(scope, receive, send)

    listener = socket.create_server(("127.0.0.1", 0))
    print(f"http://127.0.0.1:{listener.getsockname()[1]}/mcp", flush=True)
    uvicorn.Server(uvicorn.Config(authenticated, log_level="error", timeout_graceful_shutdown=1)).run([listener])


if sys.argv[1] == "http":
    serve_http()
else:
    server.run()
