"""Tests the package against `authmesh serve --dev`, whose table has 2,000 revocations of 50 bytes each."""

import asyncio
import ctypes
import json
import os
import pickle
import subprocess
import sys
import threading
import time
from datetime import datetime, timezone
from pathlib import Path
from unittest import TestCase, mock

import jwt
from support import NODES, Relay, eventually, issue, judge, revoke, serve, start

from authmesh import Mesh, MeshProtocol, Reason, Refused, SetupError, asgi, wsgi
from authmesh._stream.reporter import Reporter
from authmesh._stream.table import Table
from authmesh.testing import FakeMesh


class StartTest(TestCase):
    def test_bad_arguments_are_rejected(self):
        for url, options, message in [
            (NODES[0], {"when_blind": "denied"}, 'use "serve"'),
            (NODES[0], {"start_blind": "false"}, "True or False"),
            (NODES[0], {"secret": " "}, "client-secret dev --follower"),
            (NODES[0], {"ssl_context": object()}, "https"),
            ("localhost:8400", {}, "must look like"),
            (",".join(NODES), {}, "as a list"),
            ([""], {}, "empty or not set"),
            (None, {}, "empty or not set"),
            ([], {}, "is empty"),
        ]:
            with self.assertRaisesRegex((TypeError, ValueError), message):
                start(url, **options)

    def test_nothing_is_accepted_if_the_address_or_the_secret_is_wrong(self):
        token = issue("python-wrong")
        wrong = {
            "secret is wrong": start(NODES[0], secret="wrong", start_blind=True),
            "status 404.*server.listen": start(f"{NODES[0]}/path", start_blind=True),
            "TLS failed": start(NODES[0].replace("http", "https"), start_blind=True),
            "redirects to /elsewhere": start(serve(308, Location="/elsewhere"), start_blind=True),
            "status 200": start(serve(200), start_blind=True),
        }
        url = Relay(None).url
        with start(url) as strict, start(url, start_blind=True) as lenient:
            self.assertEqual(judge(lenient, *token), "blind")
            eventually(lambda: judge(lenient, *token) == "accepted")
            self.assertEqual((judge(strict, *token), strict.ready()), ("blind", False))
            # The outage has lasted 10 s, so another call does not wait.
            with mock.patch("asyncio.sleep", side_effect=AssertionError):
                self.assertFalse(asyncio.run(strict.ready_async()))
        for message, mesh in wrong.items():
            with mesh, self.assertRaisesRegex(SetupError, message):
                # On a busy machine, an attempt can time out, which counts as an outage until the next one.
                eventually(lambda mesh=mesh: judge(mesh, *token) == "blind")
                mesh.ready()


class StreamTest(TestCase):
    def test_a_rejection_is_explained(self):
        token, claims = issue("python-reasons")
        with start(NODES) as mesh:
            self.assertTrue(asyncio.run(mesh.ready_async(timeout=60)))
            self.assertEqual(judge(mesh, f"Bearer {token}", claims), "accepted")
            self.assertIs(judge(mesh, "opaque", claims), Reason.INVALID)
            with self.assertLogs("authmesh") as log:
                for number in [0, *range(100)]:
                    with self.assertRaisesRegex(Refused, f"{number}.example"):
                        mesh.check(f"{token}x", {"iss": f"https://{number}.example"})
            self.assertEqual(sum("issuer" in line for line in log.output), 16)
            revoke("python-reasons")
            eventually(lambda: judge(mesh, f"Bearer {token}".encode(), claims) == "revoked")
        eventually(lambda: all(thread.name != "authmesh" for thread in threading.enumerate()))

    def test_an_outage_is_reported_and_the_stream_resumes_at_another_node(self):
        relay, token = Relay(NODES[0]), issue("python-outage")
        with start(relay.url) as mesh, self.assertLogs("authmesh") as log:
            self.assertTrue(mesh.ready(60))
            status = mesh.status()
            self.assertEqual(
                (status.loaded, status.coherent, status.cause, status.blind_since), (True, True, None, None)
            )
            self.assertGreaterEqual(status.revocations, 2000)

            relay.target = None
            relay.cut()
            # The log can already have such a warning, from a slow start.
            eventually(lambda: not mesh.status().coherent)
            eventually(lambda: any("may be missing: 127.0.0.1" in line for line in log.output))
            status = mesh.status()
            self.assertTrue(status.loaded)
            self.assertTrue(status.cause)
            self.assertLessEqual(status.blind_since, datetime.now(timezone.utc))
            results = [judge(mesh, *token, when_blind) for when_blind in ("serve", "serve 1h", "serve 0ms", "deny")]
            self.assertEqual(results, ["accepted", "accepted", "blind", "blind"])
            revoke("python-outage")
            relay.target = NODES[1]
            mesh.ready(60)
            self.assertEqual(judge(mesh, *token), "revoked")
            self.assertLess(relay.received[-1], relay.received[0] / 3)
            eventually(lambda: "complete again" in log.output[-1])

    def test_the_next_address_is_used(self):
        first, second, token = Relay(NODES[0]), Relay(None), issue("python-list")
        with start([first.url, second.url]) as mesh:
            self.assertTrue(mesh.ready(60))
            first.target, second.target = None, NODES[1]
            first.cut()
            revoke("python-list")
            eventually(lambda: judge(mesh, *token) == "revoked")

    def test_a_table_that_takes_longer_than_a_lease_is_finished(self):
        relay = Relay(NODES[0], 22_000)
        with start(relay.url) as mesh:
            eventually(lambda: mesh.coherent)
        self.assertTrue(all(count < relay.received[0] / 3 for count in relay.received[1:]), relay.received)


class ForkTest(TestCase):
    def test_the_first_check_of_an_idle_worker_catches_up(self):
        token = issue("python-fork")
        with start(NODES[0]) as mesh:
            self.assertTrue(mesh.ready(60))
            # As in uWSGI, Python's fork hooks do not run. The long interval keeps other threads from taking the GIL.
            sys.setswitchinterval(100)
            time.sleep(0.05)
            if (child := ctypes.PyDLL(None).fork()) == 0:
                try:
                    sys.setswitchinterval(0.005)
                    revoke("python-fork")
                    eventually(lambda: mesh._state.blind_time() > 0)
                    os._exit(judge(mesh, *token) != "revoked")
                finally:
                    os._exit(2)
            sys.setswitchinterval(0.005)
            self.assertEqual(os.waitpid(child, 0)[1], 0)

    def test_a_fork_under_gevent_repeats_no_work_and_loses_no_revocation(self):
        result = subprocess.run([sys.executable, "with_gevent.py"], capture_output=True, text=True)
        self.assertEqual((result.returncode, result.stdout), (0, "once\n"), result.stderr)
        self.assertNotIn("Traceback", result.stderr)


class OfflineTest(TestCase):
    def test_a_refusal_survives_pickle_and_celery(self):
        error = Refused("issuer", "a detail")
        for copy in (pickle.loads(pickle.dumps(error)), Refused(*json.loads(json.dumps(error.args)))):
            self.assertEqual((f"{copy.reason}", copy.status, str(copy)), ("issuer", 401, str(error)))

    def test_wsgi_responds_with_503_if_the_jwks_is_unavailable_and_passes_bugs_on(self):
        token, _ = issue("python-jwks")

        def call(verify, path="/"):
            started = mock.Mock()
            app = wsgi.AuthmeshMiddleware(
                lambda _, start: start("200 OK", []), FakeMesh(), verify, public_paths=["/open"]
            )
            app({"PATH_INFO": path, "HTTP_AUTHORIZATION": f"bearer {token}"}, started)
            return started.call_args[0][0][:3]

        for url in (Relay(None).url, serve(500)):
            self.assertEqual(call(jwt.PyJWKClient(url).get_signing_key_from_jwt), "503")
        self.assertEqual([call(jwt.decode, path) for path in ("/", "/open", "/open/more")], ["401", "200", "401"])
        self.assertRaises(NameError, call, lambda _: undefined_name)  # noqa: F821
        self.assertRaises(TypeError, call, lambda _: None)

    def test_asgi_awaits_verify_and_guards_websockets(self):
        async def verify(token):
            return {"sub": token}

        def call(protocol, *tokens, path="/"):
            app, send = mock.AsyncMock(), mock.AsyncMock()
            scope = {
                "type": protocol,
                "path": path,
                "headers": [(b"authorization", b"Bearer " + one) for one in tokens],
            }
            asyncio.run(asgi.AuthmeshMiddleware(app, mesh, verify, public_paths=["/open"])(scope, None, send))
            return app.call_args[0][0].get("authmesh.claims") if app.called else send.call_args_list[0][0][0]

        mesh = FakeMesh()
        mesh.revoke(sub="alice")
        self.assertEqual(call("websocket", b"bob"), {"sub": "bob"})
        self.assertEqual(call("websocket", b"alice"), {"type": "websocket.close"})
        self.assertEqual(call("http", b"bob", b"alice")["status"], 401)
        self.assertIsNone(call("http", path="/open"))

    def test_expired_revocations_are_deleted_and_the_cache_is_bounded(self):
        vectors = json.loads(Path("vectors.json").read_text())
        table = Table(vectors["messages"][0]["key"])
        for message in vectors["messages"]:
            table.apply(message)
        token, claims = next((one["token"], one["claims"]) for one in vectors["tokens"] if "sub" in one["claims"])
        marks = vectors["messages"][1]["marks"]
        table.apply({"marks": marks, "past": marks[0][2] - 1})
        self.assertEqual((table.size, table.judge(token, claims)), (len(marks), "revoked"))
        table.apply({"past": marks[0][2]})
        self.assertEqual((table.size, table.judge(token, claims)), (0, None))
        # The issuer of a cached token is not looked up again.
        self.assertIsNone(table.judge(token, {"iss": "unknown"}))
        for number in range(10_000):
            table.judge(f"{token}{number}", claims)
        self.assertEqual(table.judge(token, {"iss": "unknown"}), "issuer")

    def test_a_warning_is_repeated_every_minute_and_for_a_new_cause(self):
        reporter = Reporter()
        with self.assertLogs("authmesh") as log:
            for now, cause in [(0, "a"), (1, "b"), (59, "a"), (60, "a"), (65, "b")]:
                with mock.patch("authmesh._stream.reporter.time", monotonic=lambda: now):  # noqa: B023
                    reporter.report_blind(cause, now)
        endings = [line.partition("missing")[2] for line in log.output]
        self.assertEqual(endings, [": a", " (blind for 60 s): a", " (blind for 65 s): b"])

    def test_the_fake_has_the_interface_of_a_mesh(self):
        public = {name for name in vars(Mesh) if not name.startswith("_")}
        self.assertLessEqual(public, vars(FakeMesh).keys() & dir(MeshProtocol))
        self.assertIsInstance(FakeMesh(), Mesh)
        self.assertNotIn(Mesh, FakeMesh.__mro__)

    def test_the_fake_rejects_revoked_tokens_and_all_tokens_when_too_blind(self):
        with FakeMesh("serve 1m") as mesh:
            mesh.revoke(sub="alice", roles="admin")
            mesh.revoke_token("stolen")
            self.assertEqual(judge(mesh, "a", {"sub": "alice", "roles": ["admin"]}), "revoked")
            self.assertEqual(judge(mesh, "a", {"sub": "alice", "roles": ["admin"], "iat": time.time() + 5}), "accepted")
            self.assertEqual(judge(mesh, "a", {"sub": "alice"}), "accepted")
            self.assertEqual(judge(mesh, "stolen", {}), "revoked")
            mesh.go_blind()
            self.assertEqual((mesh.status().coherent, judge(mesh, "a", {})), (False, "accepted"))
            mesh.go_blind(60)
            self.assertEqual(judge(mesh, "a", {}), "blind")
            mesh.recover()
            self.assertEqual(judge(mesh, "a", {}), "accepted")
