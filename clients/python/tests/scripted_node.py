"""A node that hangs, closes connections and delays its stream on demand. Any token "NAME" is valid for user NAME."""

import asyncio
import json
import queue
import socket
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import TestCase, mock

from support import eventually, in_background, start

from authmesh import Refused

KEY = "A" * 43
FOREVER = 1 << 40
#: As a response: closes the connection.
DROP = None


def mark(name, expires=FOREVER):
    return [name, None, expires]


def rejection(reason):
    return 200, {"active": False, "reason": reason, "description": f"described {reason}"}


def outcome(mesh, token, **options):
    """The reason for which `verify` rejects a token, or "accepted"."""
    try:
        mesh.verify(token, **options)
    except Refused as error:
        return error.reason
    return "accepted"


async def outcome_async(mesh, token, **options):
    try:
        await mesh.verify_async(token, **options)
    except Refused as error:
        return error.reason
    return "accepted"


def outcome_on_a_loop(mesh, token, **options):
    return asyncio.run(outcome_async(mesh, token, **options))


@contextmanager
def later(seconds, clock="time"):
    real = getattr(time, clock)
    with mock.patch.object(time, clock, lambda: real() + seconds):
        yield


class ScriptedNode(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, lease_seconds=100_000, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.lease_seconds, self.key, self.is_streaming = lease_seconds, KEY, True
        self.messages, self.streams, self.requests, self.connections = [], [], [], set()
        self.reports, self.paths = [], []
        #: With `None`, the node sends no tags, as while it is still fetching a JWKS.
        self.tags = None
        self.report = lambda _: (200, {})
        #: Returns the status and the body, or the raw response, for a request to verify a token.
        self.respond = self.accept
        self.receipt = {"state": "committed", "succeeded": True, "effects": []}
        in_background(self.serve_forever, 60)

    def accept(self, request, **fields):
        user = request["token"]
        names = [user, *(pointer + user for pointer in request["claim_pointers"])]
        response = {"active": True, "claims": {"sub": user}, "names": names, "iat": 1, "key": self.key}
        return 200, {**response, "ttl_ms": 60_000, "expires_in_ms": 3_600_000, "stale": False, **fields}

    def sign_out(self, request):
        return 200, {"receipt": self.receipt, "marks": [mark(request["subject"])], "key": self.key}

    def hold(self):
        """Delays the responses until the returned event is set."""
        release, respond = threading.Event(), self.respond
        self.respond = lambda request: release.wait() and respond(request)
        return release

    def deliver(self, mesh, **message):
        cursor = str(len(self.messages))
        # The cursor has its own message, so that the mesh has finished the first one when it shows the cursor.
        self.messages += [message, {"cursor": cursor}]
        for stream in self.streams:
            stream.put(True)
        eventually(lambda: mesh._state.table.cursor == cursor)

    def deliver_tags(self, mesh, *tags):
        """Waits for the lease that follows the tags, too."""
        self.tags = list(tags)
        self.deliver(mesh, until=self.lease_seconds * 1000)

    def cut_streams(self):
        streams, self.streams = self.streams, []
        for stream in streams:
            stream.put(False)

    def cut_connections(self):
        for connection in list(self.connections):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def handle_error(self, *_):
        """Clients hang up on purpose."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        node, wakeups, sent = self.server, queue.SimpleQueue(), 0
        self.close_connection = True
        if not node.is_streaming:
            return
        node.streams.append(wakeups)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
        self._send_event({"key": node.key, "issuers": []})
        tags = None
        while True:
            messages = node.messages[sent:]
            if node.tags not in (tags, None):
                self._send_event({"tags": (tags := node.tags)})
            for message in messages:
                self._send_event(message)
                sent += 1
            self._send_event({"until": node.lease_seconds * 1000})
            with suppress(queue.Empty):
                if not wakeups.get(timeout=0.5):
                    return

    def do_POST(self):
        node, request = self.server, json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/follow/report":
            response = node.report(request)
            node.reports.append(request)
        else:
            node.connections.add(self.connection)
            node.paths.append(self.path)
            node.requests.append(request)
            response = node.respond(request) if self.path.startswith("/follow/verify") else node.sign_out(request)
        if isinstance(response, bytes):
            self.wfile.write(response)
            self.close_connection = b"close" in response
            return
        if response is DROP:
            self.close_connection = True
            return
        body = json.dumps(response[1]).encode()
        self.wfile.write(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (response[0], len(body), body))

    def _send_event(self, message):
        self.wfile.write(f"data: {json.dumps(message)}\n\n".encode())


class NodeTestCase(TestCase):
    def follow(self, url, *, is_loading=True, **options):
        mesh = start(url, **options)
        self.addCleanup(mesh.close)
        if is_loading:
            self.assertTrue(mesh.ready(60))
        return mesh

    def scripted(self, lease_seconds=100_000, **options):
        node = ScriptedNode(lease_seconds)
        return node, self.follow(node.url, **options)

    def pair(self, **options):
        """Two nodes, and a mesh whose stream is at the first."""
        first, second = ScriptedNode(), ScriptedNode()
        second.is_streaming = False
        return first, second, self.follow([first.url, second.url], **options)

    def patch(self, name, value):
        patcher = mock.patch(f"authmesh.{name}", value)
        patcher.start()
        self.addCleanup(patcher.stop)
