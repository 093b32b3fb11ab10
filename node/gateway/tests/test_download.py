"""A table of prices comes over TLS, through the proxy that the environment names."""

import json
import os
import select
import socket
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from caller import PATIENCE_S
from rig import Certificates
from servers import WEIR, serving

TABLE = {"gpt-5": {"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 2e-6}}


class Table(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps(TABLE).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.parametrize("no_proxy", ["", "127.0.0.1"])
def test_a_table_comes_through_the_proxy_of_the_environment(certificates: Certificates, no_proxy: str) -> None:
    tables, tunnels = HTTPServer(("127.0.0.1", 0), Table), []
    tables.socket = certificates.for_server().wrap_socket(tables.socket, server_side=True)

    class Proxy(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            tunnels.append(self.path)
            with socket.create_connection(("127.0.0.1", tables.server_port)) as far:
                self.send_response(200)
                self.end_headers()
                other = {self.connection: far, far: self.connection}
                while data := (end := select.select(list(other), [], [])[0][0]).recv(4096):
                    other[end].sendall(data)

    with serving(tables) as port, serving(HTTPServer(("127.0.0.1", 0), Proxy)) as proxy:
        env = {"HTTPS_PROXY": f"http://127.0.0.1:{proxy}", "NO_PROXY": no_proxy, "PATH": os.environ["PATH"]}
        env["SSL_CERT_FILE"] = str(certificates.ca)
        command = [WEIR, "ctl", "prices", "import", f"https://127.0.0.1:{port}/prices.json"]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert "gpt-5" in done.stdout, done.stderr
    assert tunnels == ([] if no_proxy else [f"127.0.0.1:{port}"])
