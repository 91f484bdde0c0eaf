"""Tests open streams in real servers: Channels on Daphne, and the MCP recipe on uvicorn."""

import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import TestCase

from scripted_node import DROP, ScriptedNode, mark
from support import NODES, issue, recipe, revoke

CLIENT = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}


class ServerTest(TestCase):
    def serve(self, server, app, url):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        log = Path(folder.name, "log")
        with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as output:
            listener.setblocking(False)
            self.address = listener.getsockname()
            command = [sys.executable, "-m", server, "--fd", str(listener.fileno()), app]
            variables = {**os.environ, "AUTHMESH_URL": url}
            process = subprocess.Popen(
                command, env=variables, pass_fds=[listener.fileno()], stdout=output, stderr=output
            )
        self.addCleanup(lambda: self.assertNotRegex(log.read_text(), "Traceback|ERROR"))
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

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
        self.assertEqual({each.fp.read(4) for each in sockets}, {b"\x88\x02" + (3000).to_bytes(2, "big")})
        self.assertLess(len(events.read(2400)), 2400)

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
        self.assertTrue(stream.status == 200 and len(stream.read(200)) < 200)
        node.respond = lambda _: DROP
        self.assertEqual([self.request("/mcp", user, call, **session).status for user in ("alice", "new")], [401, 503])
        self.assertEqual(self.request(metadata, "alice").status, 200)
