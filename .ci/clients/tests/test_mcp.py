"""The official client of MCP calls agents as tools, in both revisions."""

import asyncio

import httpx2
import mcp
import pytest
from access import HTTP, apart, until, words
from mcp.client.streamable_http import streamable_http_client


@pytest.fixture(params=["auto", "legacy"])
def mode(request):
    return request.param


def use(url, mode, work):
    async def main():
        async with (
            httpx2.AsyncClient(**HTTP) as http,
            mcp.Client(streamable_http_client(f"{url}/mcp", http_client=http), mode=mode) as client,
        ):
            assert client.protocol_version == {"auto": "2026-07-28", "legacy": "2025-11-25"}[mode]
            try:
                return await work(client)
            except mcp.MCPError as error:
                return error

    return asyncio.run(main())


def test_agents_with_a_description_are_tools_on_every_node(cluster, mode):
    for url in cluster.urls:
        tools = {tool.name: tool for tool in use(url, mode, lambda client: client.list_tools()).tools}
        assert list(tools) == ["bank", "jobs", "plain"]
        assert (tools["bank"].description, tools["bank"].input_schema["required"]) == ("Refunds an order", ["amount"])
        assert tools["jobs"].input_schema["required"] == ["message", "entity"]


def test_page_of_another_site_is_refused(cluster):
    url, call = cluster.urls[0], {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}
    with httpx2.Client(**HTTP) as http:
        for origin, status in [(url, 200), ("https://other.example", 403), ("null", 403)]:
            assert http.post(f"{url}/mcp", json=call, headers={"origin": origin}).status_code == status


def test_results_and_errors(cluster, mode, name):
    def call(tool, **arguments):
        return use(cluster.urls[0], mode, lambda client: client.call_tool(tool, arguments))

    assert call("bank", amount=7).structured_content == {"amount": 7}
    counts = [call("jobs", entity=entity, message="add count").content[0].text for entity in (name, name, f"{name}/ä")]
    assert counts == ["1", "2", "1"]
    for result, text in [
        (call("bank", amount="7"), "/amount"),
        (call("jobs", message="say hi"), "entity"),
        (call("jobs", entity="*", message="say hi"), "CX0422"),
        (call("jobs", entity=name, message="fail out of stock"), "out of stock"),
    ]:
        assert result.is_error and text in result.content[0].text
    for tool in ("echo", "missing", "other_jobs", "../nodes"):
        assert "unknown tool" in str(call(tool, message=""))


def test_headers_must_agree_with_the_body(cluster):
    meta = {"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}}
    body = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "bank", "_meta": meta}}
    headers = {"mcp-protocol-version": "2026-07-28", "mcp-method": "tools/call", "mcp-name": "bank"}
    with httpx2.Client(**HTTP) as http:
        assert http.post(f"{cluster.urls[0]}/mcp", json=body, headers=headers).status_code == 200
        for header in headers:
            response = http.post(f"{cluster.urls[0]}/mcp", json=body, headers={**headers, header: "2025-11-25"})
            assert (response.status_code, response.json()["error"]["code"]) == (400, -32020)
        assert http.post(f"{cluster.urls[0]}/mcp", json=[body]).json()["error"]["code"] == -32600
        assert http.get(f"{cluster.urls[0]}/mcp").status_code == 405


def test_call_survives_the_node_of_its_agent(restarting, job, name):
    node, url = apart(restarting, job)

    async def work(client):
        call = asyncio.create_task(
            client.call_tool("jobs", {"entity": name, "message": f"model default tokens=2 gate={name}"})
        )
        await asyncio.to_thread(until, lambda: restarting.model_calls(f"gate={name}"))
        restarting.kill(node)
        return await client.list_tools(), await call, await client.call_tool("bank", {"amount": 1})

    listed, first, later = use(url, "auto", work)
    assert len(listed.tools) == 3 and words("r", 2) in first.content[0].text and not later.is_error
