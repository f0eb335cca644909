"""A proxy on loopback that damages a node's responses. Prints its URL, and serves until it is killed.

    proxy.py NODE_URL ROOT_FILE

A client takes `URL/FAULT` as the URL of a node.

| fault | the client |
|---|---|
| `lose` | loses its connection after the node has responded |
| `cut-N` | receives only the first N bytes of each body |
| `hang` | receives nothing, and the node no request |
| `page-N` | receives a page of HTML with the status N, and a redirect; the node no request |
"""

import http.client
import ssl
import sys
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

NODE = sys.argv[1].removeprefix("https://")
TLS = ssl.create_default_context(cafile=sys.argv[2])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def relay(self) -> None:
        self.close_connection = True
        body = self.rfile.read(int(self.headers["content-length"] or 0))
        _, fault, path = self.path.split("/", 2)
        name, _, number = fault.partition("-")
        if name == "hang":
            self.rfile.read()
        elif name == "page":
            self.start(int(number), {"location": "/hang/", "content-type": "text/html"})
            self.wfile.write(b"6\r\n<html>\r\n0\r\n\r\n")
        else:
            with closing(http.client.HTTPSConnection(NODE, context=TLS, timeout=240)) as node:
                headers = {name: value for name, value in self.headers.items() if name.lower() != "host"}
                node.request(self.command, f"/{path}", body, headers)
                response = node.getresponse()
                if name == "cut":
                    self.copy(response, int(number))

    def start(self, status: int, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in {**headers, "transfer-encoding": "chunked", "connection": "close"}.items():
            self.send_header(name, value)
        self.end_headers()

    def copy(self, response: http.client.HTTPResponse, left: int) -> None:
        self.start(response.status, {"content-type": response.getheader("content-type", "")})
        while left > 0:
            chunk = response.read1(left)
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
            left = left - len(chunk) if chunk else 0

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()

    do_GET = do_POST = relay


server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
