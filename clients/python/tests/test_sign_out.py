"""Tests sign-outs, and the watches that close streams."""

import asyncio
import gc
import itertools
import json
import pickle
import threading
import time
import uuid
import weakref
from pathlib import Path
from types import MappingProxyType
from unittest import mock

from scripted_node import DROP, KEY, NodeTestCase, later, mark, outcome, rejection
from support import NODES, eventually, issue, judge, revoke

from authmesh import SignOutError
from authmesh._calls.watcher import _Stream
from authmesh._stream.revocations import SignOuts
from authmesh.testing import FakeMesh

VECTORS = json.loads(Path("vectors.json").read_text())["sign_outs"]
ALICE = {"iss": "https://login.example", "sub": "alice"}


class SignOutTest(NodeTestCase):
    def test_this_process_rejects_the_tokens_without_its_stream(self):
        mesh = self.follow(NODES)
        tokens = [issue(f"python-out-{number}&sid={uuid.uuid4()}") for number in range(3)]
        self.assertEqual(
            {(outcome(mesh, token), judge(mesh, token, claims)) for token, claims in tokens}, {("accepted",) * 2}
        )
        watch = mesh.watch(tokens[0][0])
        mesh._state.table.apply = lambda _: False
        self.assertEqual(mesh.sign_out(subject="python-out-0", why="a test").state, "committed")
        asyncio.run(mesh.sign_out_async(token=f"Bearer {tokens[1][0]}"))
        with self.assertRaisesRegex(SignOutError, "tokens_only"):
            mesh.sign_out(subject="python-out-2", except_session=tokens[2][1]["sid"])
        mesh.sign_out(subject="python-out-2", except_session=tokens[2][1]["sid"], tokens_only=True)
        results = [(judge(mesh, token, claims), outcome(mesh, token)) for token, claims in tokens]
        self.assertEqual(results, [("revoked",) * 2] * 2 + [("accepted",) * 2])
        mesh.sign_out(session=tokens[2][1]["sid"], tokens_only=True)
        self.assertEqual((outcome(mesh, tokens[2][0]), watch.wait(60)), ("revoked", "revoked"))

    def test_an_effect_keeps_its_time(self):
        effects = self.follow(NODES).sign_out(subject="python-time").effects
        (covers,) = (effect for effect in effects if effect.name == "covers")
        self.assertAlmostEqual(covers.time.timestamp(), time.time(), delta=120)

    def test_a_sign_out_applies_before_the_table_has_loaded(self):
        self.patch("_mesh.Follower", mock.Mock())
        mesh, token = self.follow(NODES, is_loading=False), issue("python-unloaded")
        self.assertEqual(judge(mesh, *token), "blind")
        mesh.sign_out(subject="python-unloaded")
        self.assertEqual(judge(mesh, *token), "revoked")

    def test_a_warning_is_logged_and_an_unconfirmed_sign_out_raises(self):
        node, mesh = self.scripted()
        self.assertTrue(mesh.sign_out(subject="alice").complete)
        node.receipt["effects"] = [{"name": "clock", "status": "warning", "text": "it differs"}]
        with self.assertLogs("authmesh") as log:
            self.assertFalse(mesh.sign_out(subject="alice").complete)
        self.assertIn("clock: it differs", "".join(log.output))
        node.receipt.update(state="unconfirmed", succeeded=False)
        with self.assertRaises(SignOutError) as caught:
            mesh.sign_out(subject="bob")
        self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).receipt.state, "unconfirmed")
        self.assertEqual(outcome(mesh, "bob"), "revoked")

    def test_the_next_node_is_tried_and_a_failure_raises(self):
        first, node, mesh = self.pair()
        first.sign_out = lambda _: DROP
        mesh.sign_out(subject="alice")
        for response, message in [(DROP, "failed"), ((403, {"error_description": "not listed"}), "not listed")]:
            node.sign_out = lambda _, response=response: response
            self.assertRaisesRegex(SignOutError, message, mesh.sign_out, subject="alice")
        wrong_types = [{"subject": True}, {"subject": 1.5}, {"session": object()}, {"subject": 1, "why": 1}]
        for arguments in ({}, {"subject": "a", "session": "b"}, *wrong_types, {"token": "a", "except_session": "b"}):
            self.assertRaises(TypeError, mesh.sign_out, **arguments)
        mesh.close()
        self.assertRaisesRegex(SignOutError, "closed", mesh.sign_out, subject="alice")

    def test_the_local_revocations_expire_and_are_bounded(self):
        sign_outs = SignOuts()
        sign_outs.add(KEY, [mark("brief", int(time.time()) + 100)])
        self.assertTrue(sign_outs.covers(["brief"], 0))
        with later(100):
            self.assertFalse(sign_outs.covers(["brief"], 0))
        for number in range(10_000):
            sign_outs.add(KEY, [mark(str(number))])
        self.assertEqual([sign_outs.covers([str(number)], 0) for number in (0, 5000, 9999)], [False, True, True])


class CallerTest(NodeTestCase):
    def failure(self, call, *arguments, **options):
        with self.assertRaises(SignOutError) as caught:
            call(*arguments, **options)
        return pickle.loads(pickle.dumps(caught.exception))

    def test_the_marks_apply_and_the_call_fails_unless_the_sign_out_has_succeeded(self):
        node, mesh = self.scripted()
        calls = [
            (lambda: mesh.sign_out_user(MappingProxyType(ALICE), why="left"), {"claims": ALICE}),
            (lambda: mesh.sign_out(subject="alice", why="left"), {"subject": "alice"}),
            (lambda: asyncio.run(mesh.sign_out_async(session="phone", why="left")), {"session": "phone"}),
        ]
        for index, (vector, (call, target)) in enumerate(itertools.product(VECTORS["receipts"], calls)):
            response = {"receipt": vector["receipt"], "marks": [mark(f"user{index}")], "key": KEY}
            node.sign_out = mock.Mock(return_value=(200, response))
            if vector["succeeded"]:
                self.assertTrue(call().succeeded, vector)
            else:
                error = self.failure(call)
                self.assertEqual((error.receipt.succeeded, error.retryable), (False, vector["retryable"]), vector)
            node.sign_out.assert_called_with({**target, "why": "left"})
            self.assertEqual(outcome(mesh, f"user{index}"), "revoked")

    def test_tokens_only_is_sent_only_if_it_is_set(self):
        (node, mesh), fake, claims = self.scripted(), FakeMesh(), {"claims": {**ALICE, "sid": "a"}}
        node.sign_out = lambda _: (200, {"receipt": node.receipt, "marks": [], "key": KEY})
        calls = {"sign_out": {"subject": "alice"}, "sign_out_user": claims, "sign_out_session": claims}
        for each, requests in [(mesh, node.requests), (fake, fake.sign_outs)]:
            for name, target in calls.items():
                getattr(each, name)(**target)
                getattr(each, name)(**target, tokens_only=True)
                asyncio.run(getattr(each, f"{name}_async")(**target, tokens_only=True))
                self.assertRaises(TypeError, getattr(each, name), **target, tokens_only="no")
            self.assertEqual([request.get("tokens_only") for request in requests], [None, True, True] * 3)

    def test_an_error_without_a_receipt_says_whether_repeating_can_help(self):
        node, mesh = self.scripted()
        for status in (400, 401, 403, 404, 502, 503):
            node.sign_out = mock.Mock(return_value=(status, {}))
            for error in (self.failure(mesh.sign_out_user, ALICE), self.failure(mesh.sign_out, subject="alice")):
                self.assertEqual((error.receipt, error.retryable), (None, status > 500), status)
        self.assertRaises(TypeError, mesh.sign_out_user, "alice")
        mesh.close()
        self.assertFalse(self.failure(mesh.sign_out_user, ALICE).retryable)

    def test_the_fake_signs_out_sessions_and_users_but_no_api_keys(self):
        mesh, key = FakeMesh(), {**ALICE, "iss": ALICE["iss"] + "/api-keys"}
        tokens = [mesh.issue(**ALICE, sid="a"), mesh.issue(**ALICE, sid="b"), mesh.issue(**key)]
        self.assertTrue(asyncio.run(mesh.sign_out_session_async(mesh.verify(tokens[0]))).succeeded)
        self.assertEqual([outcome(mesh, token) for token in tokens], ["revoked", "accepted", "accepted"])
        self.assertFalse(self.failure(mesh.sign_out_session, key).retryable)
        asyncio.run(mesh.sign_out_user_async(key, why="left"))
        self.assertEqual([outcome(mesh, token) for token in tokens], ["revoked", "revoked", "accepted"])
        mesh.sign_out(subject="alice")
        self.assertEqual(outcome(mesh, tokens[2]), "accepted")
        self.assertEqual(mesh.sign_outs[1], {"subject": "alice", "issuer": ALICE["iss"], "why": "left"})

    def test_the_fake_accepts_a_token_that_it_issues_after_the_sign_out_of_a_user(self):
        mesh = FakeMesh()
        for sign_out in (lambda: mesh.sign_out_user(ALICE), lambda: asyncio.run(mesh.sign_out_async(subject="alice"))):
            old = mesh.issue(**ALICE)
            sign_out()
            self.assertEqual([outcome(mesh, old), outcome(mesh, mesh.issue(**ALICE))], ["revoked", "accepted"])

    def test_a_failed_sign_out_of_the_fake_is_retryable_until_it_is_closed(self):
        mesh = FakeMesh()
        mesh.go_blind()
        self.assertTrue(self.failure(mesh.sign_out_user, ALICE).retryable)
        mesh.close()
        self.assertFalse(self.failure(mesh.sign_out_user, ALICE).retryable)


class WatchTest(NodeTestCase):
    def setUp(self):
        self.patch("_calls.watcher._MIN_RETRY_DELAY", 0.01)

    def test_many_watches_share_a_thread_and_a_revocation_ends_only_its_own(self):
        node, mesh = self.scripted()
        mesh.verify("alice"), mesh.verify("bob")
        threads = threading.active_count()
        watches = [mesh.watch(user) for user in ["alice", "bob"] * 100]
        self.assertLessEqual(threading.active_count(), threads + 1)
        node.deliver(mesh, marks=[mark("alice")])
        self.assertEqual({watch.wait(60) for watch in watches[::2]}, {"revoked"})
        self.assertEqual(({watch.wait(0) for watch in watches[1::2]}, len(node.requests)), ({None}, 2))
        self.assertEqual(mesh.watch("alice").reason, "revoked")
        mesh.close()
        self.assertEqual({watch.wait(60) for watch in [*watches[1::2], mesh.watch("bob")]}, {"closed"})

    def test_a_new_pointer_verifies_the_tokens_again_on_a_few_connections(self):
        node, mesh = self.scripted()
        watches = [mesh.watch(mesh.verify(f"user{number}")["sub"]) for number in range(20)]
        release = node.hold()
        node.deliver(mesh, claims=["/org"], marks=[mark(f"/orguser{number}") for number in range(20)])
        eventually(lambda: (len(node.requests), len(mesh._client().watcher._backlog)) == (28, 12))
        release.set()
        self.assertEqual({watch.wait(60) for watch in watches}, {"revoked"})

    def test_a_token_is_verified_again_when_it_is_due_and_an_outage_ends_nothing(self):
        node, mesh = self.scripted()
        responses = [{"ttl_ms": 20}, {"ttl_ms": 0}, DROP, DROP, (503, {"reason": "blind"}), rejection("inactive")]

        def respond(request):
            response = responses.pop(0)
            return node.accept(request, **response) if isinstance(response, dict) else response

        node.respond = respond
        self.assertEqual((asyncio.run(asyncio.wait_for(mesh.until_revoked("alice"), 60)), responses), ("revoked", []))

    def test_the_delay_between_retries_doubles_up_to_30_s(self):
        self.patch("_calls.watcher._MIN_RETRY_DELAY", 1)
        stream, delays = _Stream(None, "alice", None, False, 0), []
        with mock.patch("authmesh._stream.instant.time", monotonic=lambda: 0, time=lambda: 0):
            for _ in range(7):
                stream.back_off()
                delays.append(stream.due.monotonic)
        self.assertEqual(delays, [1, 2, 4, 8, 16, 30, 30])

    def test_a_token_expires_while_a_call_hangs(self):
        node, mesh = self.scripted()
        self.patch("_calls.verify_call._SHORT_TIMEOUT", 600)
        node.respond = lambda request: node.accept(request, ttl_ms=50, expires_in_ms=200)
        mesh.verify("alice")
        self.addCleanup(node.hold().set)
        self.assertEqual(mesh.watch("alice").wait(60), "invalid")

    def test_a_jwt_that_no_node_has_verified_is_watched_too(self):
        tokens = [issue(f"python-watch-{number}")[0] for number in range(2)]
        mesh = self.follow(NODES)
        self.patch("_calls.nodes.Node.exchange", mock.Mock(return_value="down"))
        revoked, expired = map(mesh.watch, tokens)
        revoke("python-watch-0")
        self.assertEqual((revoked.wait(60), expired.reason), ("revoked", None))
        with later(100_000):
            self.assertEqual(expired.wait(60), "invalid")

    def test_a_cancelled_watch_leaves_nothing_behind(self):
        _, mesh = self.scripted()
        mesh.verify("alice")
        watcher = mesh._client().watcher

        async def main():
            with mesh.watch("alice") as watch:
                tasks = [asyncio.create_task(each) for each in (mesh.until_revoked("alice"), watch.wait_async())]
                await asyncio.to_thread(eventually, lambda: len(watcher._timers) == 2)
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)
                self.assertEqual((watch.reason, watch._waiters), (None, set()))
            return weakref.ref(watch)

        reference = asyncio.run(main())
        eventually(lambda: not (watcher._streams or watcher._timers or watcher._schedule))
        eventually(lambda: gc.collect() >= 0 and reference() is None)
