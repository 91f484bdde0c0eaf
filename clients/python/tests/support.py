"""Helpers for the tests. The environment has the addresses and credentials of a running `authmesh serve --dev`."""

import base64
import json
import os
import re
import socket
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

from authmesh import Refused, follow


def __getattr__(name):
    """Importing `NODES` starts the nodes, unless the environment names them. `issue` and `revoke` need that too."""
    if name != "NODES":
        raise AttributeError(name)
    if "NODES" not in os.environ:
        from tests import start_nodes

        start_nodes()
    return os.environ["NODES"].split(",")


def start(url, **options):
    return follow(url, **{"client": "dev", "secret": os.environ.get("AUTHMESH_SECRET", "secret"), **options})


def issue(subject):
    """A token and its claims."""
    with urlopen(f"{os.environ['ISSUER']}/token", f"sub={subject}".encode()) as response:
        token = response.read().decode().strip()
    return token, json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def revoke(subject):
    headers = {"Authorization": f"Bearer {os.environ['ADMIN_TOKEN']}"}
    urlopen(
        Request(f"{os.environ['ADMIN']}/v1/revocations", json.dumps({"subject": subject}).encode(), headers)
    ).close()


def recipe(marker, name="python.md", language="py"):
    """The code block of the manual that contains the marker."""
    page = Path(os.environ["MANUAL"], "services", name).read_text()
    (block,) = (block for block in re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL) if marker in block)
    return block


def judge(mesh, *arguments):
    """The reason for which the mesh rejects a token, or "accepted"."""
    try:
        mesh.check(*arguments)
    except Refused as error:
        return error.reason
    return "accepted"


def eventually(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "not within a minute"
        time.sleep(0.01)


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def serve(status, **headers):
    """The address of a server that always sends this response."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    in_background(server.serve_forever)
    return f"http://127.0.0.1:{server.server_port}"


class Relay:
    """A TCP relay to `target`. It closes connections while that is None. `received` has the bytes of each stream."""

    def __init__(self, target, bytes_per_second=float("inf")):
        self.target, self.received = target, []
        self._rate, self._clients = bytes_per_second, []
        self._server = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._server.getsockname()[1]}"
        in_background(self._accept)

    def cut(self):
        for client in self._clients:
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        while True:
            in_background(self._copy, self._server.accept()[0])

    def _copy(self, client):
        with suppress(OSError), client:
            if not (target := self.target):
                return
            index = len(self.received)
            self.received.append(0)
            self._clients.append(client)
            with socket.create_connection(("127.0.0.1", urlsplit(target).port)) as node:
                node.sendall(client.recv(4096))
                while data := node.recv(4096):
                    self.received[index] += len(data)
                    client.sendall(data)
                    time.sleep(len(data) / self._rate)
