"""Behind nginx, a slow agent runs once, and its client gets its answer."""

import json
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import httpx2
import openai
import pytest
from access import KEY, until
from test_mcp import use as use_mcp
from test_openai import ask, client_of, create, pieces

# The settings of docs/operating/proxy.md, with half of nginx's usual timeout.
CONFIG = """
daemon off; pid nginx.pid; error_log stderr; events {{}}
http {{
    access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass {node};
            proxy_ssl_protocols TLSv1.3;
            proxy_ssl_verify on;
            proxy_ssl_name localhost;
            proxy_ssl_trusted_certificate {root};
            proxy_http_version 1.1;
            proxy_read_timeout 30s;
        }}
    }}
}}
"""


@pytest.fixture
def proxy(cluster, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        config = CONFIG.format(port=port, node=cluster.urls[0], root=os.environ["CAXTON_CA_FILE"])
        (tmp_path / "nginx.conf").write_text(config)
        # nginx takes over the socket that this variable names.
        with subprocess.Popen(
            ["/usr/sbin/nginx", "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"],
            env=os.environ | {"NGINX": f"{listener.fileno()};"},
            pass_fds=[listener.fileno()],
        ) as nginx:
            until((tmp_path / "nginx.pid").exists)
            yield f"http://127.0.0.1:{port}"
            nginx.terminate()


def test_slow_agent_is_answered_and_paid_for_once(cluster, proxy, name):
    def chat(entity, script):
        return ask(client_of(proxy), f"default/jobs/{entity}", script)

    def chat_stream(entity, script):
        return "".join(pieces(create(client_of(proxy), f"default/jobs/{entity}", script, stream=True)))

    def impatient(entity, script):
        return ask(client_of(proxy), f"default/jobs/{entity}", script, timeout=10)

    def failing(entity, script):
        with pytest.raises(openai.APIError) as error:
            chat_stream(entity, script.replace("say", "fail"))
        return error.value.message

    def tool(entity, script):
        arguments = {"message": script, "entity": entity}
        return use_mcp(proxy, "auto", lambda client: client.call_tool("jobs", arguments)).content[0].text

    def rest_stream(entity, script):
        body = {"to": f"default/jobs/{entity}", "content": script, "wait_ms": 300_000}
        headers = {"authorization": f"Bearer {KEY}"}
        text = httpx2.post(f"{proxy}/api/v1/replies/stream", json=body, headers=headers, timeout=300).text
        return json.loads(text.rpartition("data: ")[2])["sent"]["answer"]["content"]

    def task(entity, script):
        body = {"message": {"messageId": entity, "contextId": entity, "parts": [{"text": script}]}}
        call = {"jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": body}
        headers = {"authorization": f"Bearer {KEY}"}
        result = httpx2.post(f"{proxy}/a2a/default/jobs", json=call, headers=headers, timeout=300).json()["result"]
        return result["task"]["artifacts"][0]["parts"][0]["text"]

    def run(client):
        entity = f"{name}-{client.__name__.replace('_', '-')}-0"
        answer = client(entity, f"model default {entity}\nnap 35000\nsay finished")
        return client.__name__, "finished" in answer, cluster.model_calls(entity)

    clients = [chat, chat_stream, impatient, failing, tool, rest_stream, task]
    with ThreadPoolExecutor(len(clients)) as threads:
        assert list(threads.map(run, clients)) == [(client.__name__, True, 1) for client in clients]
