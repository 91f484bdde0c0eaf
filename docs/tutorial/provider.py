"""A slow identity provider with opaque tokens, for docs/start/fastapi-provider-api.md. It issues a token to anyone."""

import base64
import json
import secrets
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

CREDENTIALS = "Basic " + base64.b64encode(b"orders-api:only-for-this-tutorial").decode()
tokens = {}


class Provider(BaseHTTPRequestHandler):
    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()))
        if self.path == "/token" and "sub" in form:
            token, now = secrets.token_urlsafe(32), int(time.time())
            tokens[token] = {"active": True, "sub": form["sub"], "aud": "orders-api", "iat": now, "exp": now + 3600}
            self.respond(200, token, "text/plain")
        elif self.path == "/revoke":
            tokens.pop(form.get("token"), None)
            self.respond(200, "", "text/plain")
        elif self.path != "/introspect":
            self.send_error(400)
        elif self.headers.get("Authorization") != CREDENTIALS:
            self.respond(401, '{"error": "invalid_client"}')
        else:
            time.sleep(0.3)
            self.respond(200, json.dumps(tokens.get(form.get("token"), {"active": False})))

    def respond(self, status, body, content_type="application/json"):
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(body.encode())


with suppress(KeyboardInterrupt):
    ThreadingHTTPServer(("127.0.0.1", 8700), Provider).serve_forever()
