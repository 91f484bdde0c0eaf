"""Runs the manual's services with a `fallback` at a real node, which has the configuration of the guide for Clerk."""

import json
import os
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from contextlib import ExitStack
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest import TestCase, mock, skipIf

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from django_project import OWN_TOKENS_SCRIPT
from fastapi.testclient import TestClient
from support import in_background, recipe

sys.path.append(str(Path(OWN_TOKENS_SCRIPT[1]).parent))

import own_tokens

GUIDE = "../providers/webhooks.md"
ISSUER = "https://clerk.example.com"
APP, ADMIN = "https://app.example.com", "https://admin.example.com"
SECRET_KEY = "sk_test_only-for-this-test"
SIGNING_SECRET = "whsec_" + b64encode(b"only-for-this-test").decode()
KEY = rsa.generate_private_key(65537, 2048)


def issue(**changes: Any) -> str:
    """The claims are from https://clerk.com/docs/guides/sessions/session-tokens. `None` removes one."""
    now = int(time.time())
    claims = {"iss": ISSUER, "azp": APP, "sub": "user_ann", "sid": "sess_one", "v": 2, "sts": "active"}
    claims |= {"jti": os.urandom(10).hex(), "iat": now, "nbf": now - 10, "exp": now + 60, **changes}
    return jwt.encode({name: value for name, value in claims.items() if value is not None}, KEY, "RS256", {"kid": "1"})


class Clerk(ThreadingHTTPServer):
    """Serves the JWKS, and revokes sessions as in docs/sdks/sessions/README.md of clerk/clerk-sdk-python."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ClerkHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.posts: list[tuple[str, str]] = []
        in_background(self.serve_forever, 0.05)


class ClerkHandler(BaseHTTPRequestHandler):
    server: Clerk

    def do_GET(self) -> None:
        jwk = jwt.algorithms.RSAAlgorithm.to_jwk(KEY.public_key(), as_dict=True)
        self.reply({"keys": [{**jwk, "kid": "1", "alg": "RS256"}]})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.posts.append((self.path, self.headers["Authorization"]))
        self.reply({"object": "session", "status": "revoked"})

    def reply(self, content: object) -> None:
        body = json.dumps(content).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class ServiceTestCase(TestCase):
    def setUp(self) -> None:
        self.clerk = Clerk()
        self.addCleanup(self.clerk.server_close)
        self.addCleanup(self.clerk.shutdown)

        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        Path(folder.name, "clerk-secret-key").write_text(f"{SECRET_KEY}\n")
        Path(folder.name, "authmesh.toml").write_text(recipe("[[issuers]]", GUIDE, "toml"))

        server = own_tokens.find_server()
        options = [f"--config={folder.name}/authmesh.toml", f"--state-dir={folder.name}/state"]
        addresses = {
            "AUTHMESH_SERVER_LISTEN": "127.0.0.1:0",
            "AUTHMESH_ADMIN_LISTEN": "127.0.0.1:0",
            "AUTHMESH_ISSUERS_0_JWKS_URL": self.clerk.url,
            "AUTHMESH_ISSUERS_0_PRESET_ADMIN": self.clerk.url,
            "AUTHMESH_DANGER_ALLOW_HTTP": "true",
        }
        self.node = ExitStack()
        self.addCleanup(self.node.close)
        url = self.node.enter_context(
            own_tokens.start([server, "serve", *options], addresses, r"is serving.*?address\W+")
        )

        secret = subprocess.check_output([server, "client-secret", "orders-api", "--follower", *options], env={})
        self.variables = {"AUTHMESH_URL": url, "AUTHMESH_CLIENT": "orders-api", "AUTHMESH_SECRET": secret.decode()}

    def start_service(self, program: str, **variables: str) -> None:
        names: dict[str, Any] = {"__name__": "main"}
        with mock.patch.dict(os.environ, {**self.variables, **variables}):
            exec(program, names)
        self.addCleanup(names["mesh"].close)
        self.client = TestClient(names["app"])

    def status(self, token: str) -> int:
        return self.client.get("/orders", headers={"Authorization": f"Bearer {token}"}).status_code

    def assert_statuses(self, cases: list[tuple[dict[str, Any], int]]) -> None:
        for changes, expected in cases:
            with self.subTest(changes):
                self.assertEqual(self.status(issue(**changes)), expected)


class FallbackTest(ServiceTestCase):
    def test_an_outage_rejects_no_valid_token_of_any_provider(self) -> None:
        program = recipe("fallback=", language="python")
        self.start_service(program, ISSUER=ISSUER, AUDIENCE=f"{APP},orders-api", JWKS_URL=self.clerk.url)
        self.assertEqual(self.status(issue()), 200)

        self.node.close()
        cognito = {"azp": None, "token_use": "access"}
        self.assert_statuses(
            [
                ({}, 200),
                ({"iat": int(time.time()) + 20}, 200),
                ({"azp": "web", "aud": "orders-api"}, 200),
                ({"azp": "web", "aud": ["billing", "orders-api"]}, 200),
                ({**cognito, "client_id": "orders-api"}, 200),
                ({"azp": ADMIN}, 401),
                ({"aud": "billing"}, 401),
                ({"exp": None}, 401),
                ({**cognito, "client_id": "billing"}, 401),
                ({**cognito, "aud": "orders-api", "token_use": "id"}, 401),
                ({"azp": None}, 503),
            ]
        )


@skipIf(sys.version_info < (3, 10), "standardwebhooks needs Python 3.10")
class GuideTest(ServiceTestCase):
    def setUp(self) -> None:
        super().setUp()
        program = recipe("FastAPI()", GUIDE).replace("{ISSUER}/.well-known", f"{self.clerk.url}/.well-known")
        self.assertIn(self.clerk.url, program)
        self.start_service(program, CLERK_WEBHOOK_SIGNING_SECRET=SIGNING_SECRET)

    def send_event(self, kind: str, target: str, secret: str = SIGNING_SECRET) -> int:
        """The headers are from https://docs.svix.com/receiving/verifying-payloads/how."""
        from standardwebhooks import Webhook

        body, now = json.dumps({"object": "event", "type": kind, "data": {"id": target}}), datetime.now(timezone.utc)
        signature = Webhook(secret).sign("msg_1", now, body)
        headers = {"svix-id": "msg_1", "svix-timestamp": str(int(now.timestamp())), "svix-signature": signature}
        return self.client.post("/webhooks/clerk", content=body, headers=headers).status_code

    def test_the_node_and_the_fallback_accept_the_same_tokens(self) -> None:
        cases: list[tuple[dict[str, Any], int]] = [
            ({}, 200),
            ({"azp": ADMIN}, 200),
            ({"aud": "convex"}, 200),
            ({"azp": "https://blog.example.com"}, 401),
            ({"azp": None}, 401),
            ({"sid": None}, 401),
            ({"sts": "pending"}, 401),
            ({"iat": 1, "nbf": 1, "exp": 61}, 401),
        ]
        self.assert_statuses(cases)
        self.node.close()
        self.assert_statuses(cases)

    def test_a_sign_out_terminates_the_session_at_clerk(self) -> None:
        token = issue()
        response = self.client.post("/sign-out", headers={"Authorization": f"Bearer {token}"})

        self.assertEqual(response.status_code, 204)
        self.assertEqual(self.clerk.posts, [("/v1/sessions/sess_one/revoke", f"Bearer {SECRET_KEY}")])
        self.assertEqual(self.status(token), 401)
        self.assertEqual(self.status(issue(sid="sess_two")), 200)

    def test_events_revoke_their_tokens_without_a_call_to_clerk(self) -> None:
        for kind, claim, target, expected in [
            ("session.created", "sid", "sess_created", 200),
            ("session.ended", "sid", "sess_ended", 401),
            ("session.removed", "sid", "sess_removed", 401),
            ("session.revoked", "sid", "sess_revoked", 401),
            ("user.deleted", "sub", "user_deleted", 401),
        ]:
            with self.subTest(kind):
                token = issue(**{claim: target})
                self.assertEqual(self.status(token), 200)
                self.assertEqual(self.send_event(kind, target), 204)
                self.assertEqual(self.status(token), expected)
        self.assertEqual(self.clerk.posts, [])

    def test_an_event_without_a_valid_signature_revokes_nothing(self) -> None:
        token = issue()
        self.assertEqual(self.send_event("user.deleted", "user_ann", "whsec_" + b64encode(b"wrong").decode()), 400)
        self.assertEqual(self.client.post("/webhooks/clerk", json={}).status_code, 400)
        self.assertEqual(self.status(token), 200)

    def test_an_event_during_an_outage_is_not_acknowledged(self) -> None:
        self.node.close()
        self.assertEqual(self.send_event("session.ended", "sess_one"), 503)
