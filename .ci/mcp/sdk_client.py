"""`mcp` from PyPI as a client of `caxton mcp serve`, over standard input and HTTP, in both revisions.

    sdk_client.py ADMIN_KEY_FILE ADMIN_URL VIEWER_KEY_FILE VIEWER_URL      with CAXTON (the binary) in the environment
"""

import asyncio
import json
import os
import sys
from pathlib import Path

from mcp import Client, StdioServerParameters
from mcp.client.oauth import BearerAuth

MODES = {"2026-07-28": "auto", "2025-11-25": "legacy"}


def connect(transport, revision, key_file, url):
    options = {"mode": MODES[revision], "read_timeout_seconds": 120}
    if transport == "http":
        return Client(url, auth=BearerAuth(Path(key_file).read_text().strip()), **options)
    arguments = ["mcp", "serve", "--allow-changes", "--api-key-file", key_file]
    return Client(StdioServerParameters(command=os.environ["CAXTON"], args=arguments), **options)


async def call(client, tool, **arguments):
    result = await client.call_tool(tool, arguments)
    assert not result.is_error, result
    assert json.loads(result.content[0].text) == result.structured_content, result
    return result.structured_content


async def operate(client, agent):
    tools = {tool.name: tool for tool in (await client.list_tools()).tools}
    assert tools["show_trace"].annotations.read_only_hint and not tools["deploy_agent"].annotations.read_only_hint, tools
    await call(client, "deploy_agent", program="demo:echo", name=agent)
    sent = await call(client, "send_message", to=agent, content="Hello, Zoë", wait=True)
    assert sent["answer"]["content"] == "Hello, Zoë", sent
    trace = json.dumps(await call(client, "show_trace", id=sent["trace"]))
    assert sent["message"] in trace and f"default/{agent}" in trace, trace


async def view(client, agent):
    refused = await client.call_tool("deploy_agent", {"program": "demo:echo", "name": f"{agent}-refused"})
    assert refused.is_error and "CX0403" in refused.content[0].text, refused
    agents = json.dumps(await call(client, "list_agents"))
    assert agent in agents and f"{agent}-refused" not in agents, agents


async def main():
    admin, viewer = sys.argv[1:3], sys.argv[3:5]
    for transport in ("stdio", "http"):
        for revision in MODES:
            for credential, steps in ((admin, operate), (viewer, view)):
                async with connect(transport, revision, *credential) as client:
                    assert client.protocol_version == revision, client.protocol_version
                    await steps(client, f"echo-{transport}-{revision}")
            print(f"client over {transport}, {revision}: passed")


asyncio.run(main())
