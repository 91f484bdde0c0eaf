"""Tests open streams in real servers."""

import http.client
import json
import os
import secrets
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
from itertools import product
from pathlib import Path
from unittest import TestCase, skipUnless

import django
from scripted_node import DROP, ScriptedNode, mark
from support import NODES, issue, recipe, revoke

CLIENT = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
CUT = (http.client.IncompleteRead, ConnectionResetError)


def uwsgi_embeds_this_version():
    """The package needs a compiled library, which loads only in the version of Python that has installed it."""
    if not shutil.which("uwsgi_python3"):
        return False
    version = subprocess.run(["uwsgi_python3", "--python-version"], capture_output=True, text=True, check=True).stdout
    return version.startswith(f"{sys.version_info.major}.{sys.version_info.minor}.")


def command_line(server, descriptor, app):
    if server == "uwsgi":
        # uWSGI embeds another Python, which has its own standard library.
        stdlib = os.path.dirname(os.__file__)
        paths = [
            f"--pythonpath={each}"
            for each in sys.path[::-1]
            if each and ("-packages" in each or not each.startswith(stdlib))
        ]
        return ["uwsgi_python3", "--need-app", f"--http-socket=fd://{descriptor}", *paths, f"--module={app}"]
    address = f"--bind=fd://{descriptor}" if server == "gunicorn" else f"--fd={descriptor}"
    return [sys.executable, "-m", server, address, app]


class ServerTest(TestCase):
    def serve(self, server, app, url="", errors="Traceback|ERROR"):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        log = Path(folder.name, "log")
        with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as output:
            listener.setblocking(False)
            self.address = listener.getsockname()
            command = command_line(server, listener.fileno(), app)
            variables = {**os.environ, "AUTHMESH_URL": url, "HOME": folder.name, "GUNICORN_CMD_ARGS": "--threads=2"}
            process = subprocess.Popen(
                command, env=variables, pass_fds=[listener.fileno()], stdout=output, stderr=output
            )
        self.addCleanup(lambda: self.assertNotRegex(log.read_text(), errors))
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate if server == "gunicorn" else process.kill)

    def request(self, path, token=None, body=None, **headers):
        connection = http.client.HTTPConnection(*self.address, timeout=120)
        self.addCleanup(connection.close)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers |= {"Accept": "application/json, text/event-stream", "Content-Type": "application/json"}
        headers |= {"Authorization": f"Bearer {token}"} if token else {}
        connection.request("POST" if body else "GET", path, body and json.dumps({"jsonrpc": "2.0", **body}), headers)
        return connection.getresponse()

    def open_websocket(self, **headers):
        handshake = {"Sec_WebSocket_Version": "13", "Sec_WebSocket_Key": "A" * 22 + "=="}
        return self.request("/feed", Upgrade="websocket", Connection="Upgrade", **handshake, **headers)

    def assert_cut(self, path):
        for version in ("1.1", "1.0"):
            token = secrets.token_hex()
            with self.subTest(path=path, version=version), socket.create_connection(self.address, 120) as client:
                client.sendall(
                    f"GET {path} HTTP/{version}\r\nHost: a\r\nAuthorization: Bearer {token}\r\n\r\n".encode()
                )
                with self.assertRaises(CUT), http.client.HTTPResponse(client) as response:
                    response.begin()
                    response.read()
                # Only a handler that has run revokes the token.
                self.assertEqual(self.request(path, token, Connection="close").status, 401)

    def test_a_cut_response_is_incomplete_in_uvicorn(self):
        # Django 4 lets a cancellation reach the server, which logs it.
        errors = "Traceback" if django.VERSION[0] >= 5 else "Internal Server Error"
        self.serve("uvicorn", "service_streams:app", errors=errors)
        for body, app in product(("busy", "idle"), ("plain", "wrapped", "django")):
            self.assert_cut(f"/{body}?{app}")

    def test_a_cut_response_is_incomplete_in_daphne(self):
        self.serve("daphne", "service_streams:app")
        for body, app in product(("busy", "idle"), ("plain", "wrapped", "django")):
            self.assert_cut(f"/{body}?{app}")

    def test_a_cut_response_is_incomplete_in_gunicorn(self):
        self.serve("gunicorn", "service_streams_wsgi:wsgi_app")
        self.assert_cut("/")

    @skipUnless(uwsgi_embeds_this_version(), "uwsgi_python3 is not installed for this version of Python")
    def test_a_cut_response_is_incomplete_in_uwsgi(self):
        self.serve("uwsgi", "service_streams_wsgi:wsgi_app", errors="ERROR")
        self.assert_cut("/")

    def test_daphne_closes_the_websockets_and_event_streams_of_a_revoked_token(self):
        self.serve("daphne", "service_channels:app", NODES[1])
        token, _ = issue(user := f"python-daphne-{os.getpid()}")
        self.assertEqual(self.open_websocket().status, 403)
        offers = [{"Sec_WebSocket_Protocol": f"bearer, {token}"}, {"Cookie": f"session={token}"}]
        sockets = [self.open_websocket(**offer) for offer in offers]
        self.assertEqual({each.fp.read(2 + len(user))[2:] for each in sockets}, {user.encode()})
        events = self.request("/events", token)
        self.assertEqual(events.readline(), b": tick\n")
        revoke(user)
        # The length of a close frame varies, because only Daphne 4.3 and newer send the reason after the code.
        self.assertEqual({struct.unpack("!BxH", each.fp.read(4)) for each in sockets}, {(0x88, 3000)})
        self.assertRaises(CUT, events.read, 2400)

    @skipUnless(sys.version_info >= (3, 10), "the MCP SDK needs Python 3.10")
    def test_the_mcp_recipe_binds_a_session_ends_its_stream_and_reports_an_outage(self):
        self.assertIn(recipe("MCPServer").partition("\n\n")[2], Path("service_mcp.py").read_text())
        node = ScriptedNode()
        self.serve("uvicorn", "service_mcp:app", node.url)
        metadata = self.request("/mcp").getheader("WWW-Authenticate").split('"')[1].partition(".com")[2]
        self.assertEqual(json.load(self.request(metadata))["resource"], "https://api.example.com/mcp")
        opened = self.request("/mcp", "alice", {"id": 1, "method": "initialize", "params": CLIENT})
        self.assertIn(b"serverInfo", opened.read())
        session = {"Mcp_Session_Id": opened.getheader("Mcp-Session-Id")}
        self.request("/mcp", "alice", {"method": "notifications/initialized"}, **session)
        call = {"id": 2, "method": "tools/call", "params": {"name": "orders"}}
        self.assertIn(b"orders of alice", self.request("/mcp", "alice", call, **session).read())
        self.assertEqual(self.request("/mcp", "bob", call, **session).status, 404)
        stream = self.request("/mcp", "alice", **session)
        node.messages.append({"marks": [mark("alice")]})
        # An open stream gets a ping every 15 s.
        self.assertEqual(stream.status, 200)
        self.assertRaises(CUT, stream.read, 200)
        node.respond = lambda _: DROP
        self.assertEqual([self.request("/mcp", user, call, **session).status for user in ("alice", "new")], [401, 503])
        self.assertEqual(self.request(metadata, "alice").status, 200)
