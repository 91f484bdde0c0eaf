"""Tests when the middleware ends an event stream: at expiry, at `close`, and during the grace after them."""

import itertools
import threading
import time
from unittest import mock

from scripted_node import NodeTestCase, later, mark, outcome, rejection
from support import eventually

from authmesh import wsgi
from authmesh.testing import FakeMesh

EXPIRED = {"ttl_ms": 0, "expires_in_ms": 0}


def ticks(_, start):
    start("200 OK", [("Content-Type", "text/event-stream")])
    return itertools.repeat(b"tick")


def is_cut(stream):
    try:
        next(stream)
    except ConnectionResetError:
        return True
    return False


class GraceTest(NodeTestCase):
    def admit(self, mesh, token, method="POST", **options):
        """The chunks of the response. Its watch starts with the first one."""
        environ = {"HTTP_AUTHORIZATION": f"Bearer {token}", "REQUEST_METHOD": method}
        body = wsgi.AuthmeshMiddleware(ticks, mesh, **options)(environ, mock.Mock())
        self.addCleanup(body.close)
        return iter(body)

    def responding(self, **fields):
        node, mesh = self.scripted()
        node.respond = lambda request: node.accept(request, **fields)
        return node, mesh

    def assert_open(self, mesh, stream):
        self.assertFalse(is_cut(stream))
        # The second task runs after a whole round of the watcher.
        for _ in range(2):
            mesh._client().watcher._post((done := threading.Event()).set)
            self.assertTrue(done.wait(60))
        self.assertFalse(is_cut(stream))

    def assert_cut(self, stream):
        eventually(lambda: is_cut(stream))

    def test_only_an_answer_outlasts_its_token_and_only_for_the_grace(self):
        _, mesh = self.responding(**EXPIRED)
        self.assert_open(mesh, answer := self.admit(mesh, "alice"))
        self.assert_cut(self.admit(mesh, "alice", "GET"))
        for grace in (0, 0.01):
            self.assert_cut(self.admit(mesh, "alice", stream_grace=grace))
        with mesh.watch("alice") as watch:
            self.assertEqual(watch.wait(60), "invalid")
        self.patch("_calls.watch._FAREWELL_TIME", 0)
        self.assert_open(mesh, answer)
        with later(300, "monotonic"):
            mesh._wake_watches()
            self.assert_cut(answer)

    def test_the_middleware_calls_an_overridden_watch(self):
        mesh = FakeMesh()
        with mock.patch.object(mesh, "watch", wraps=mesh.watch) as watch:
            next(self.admit(mesh, mesh.issue(sub="alice")))
        watch.assert_called_once()

    def test_a_subscription_lasts_through_the_leeway(self):
        node, mesh = self.responding(**EXPIRED, leeway_ms=200_000)
        self.assert_open(mesh, stream := self.admit(mesh, "alice", "GET"))
        node.respond = lambda _: rejection("expired")
        self.assert_cut(stream)

    def test_a_revocation_ends_the_grace_of_a_result_that_was_never_cached(self):
        node, mesh = self.responding(**EXPIRED)
        answer = self.admit(mesh, "alice")
        node.respond = lambda _: rejection("expired")
        self.assert_open(mesh, answer)
        node.deliver(mesh, marks=[mark("alice")])
        self.assert_cut(answer)

    def test_a_removed_key_ends_the_grace_but_a_disabled_cache_does_not(self):
        node, mesh = self.responding(**EXPIRED, tag="a")
        node.deliver_tags(mesh, "a", "b")
        answer = self.admit(mesh, "alice")
        for tags in (["a"], []):
            node.deliver_tags(mesh, *tags)
            self.assert_open(mesh, answer)
        node.deliver_tags(mesh, "b")
        self.assert_cut(answer)

    def test_only_the_rejection_expired_starts_the_grace(self):
        node, mesh = self.responding(ttl_ms=0)
        expired, inactive = self.admit(mesh, "expired"), self.admit(mesh, "inactive")
        brief = self.admit(mesh, "expired", stream_grace=0.01)
        node.respond = lambda request: rejection(request["token"])
        next(expired)
        self.assert_cut(brief)
        self.assert_cut(inactive)
        self.assert_open(mesh, expired)

    def test_revocations_arrive_after_close_until_the_last_answer_has_ended(self):
        node, mesh = self.scripted()
        answer, feed, late = self.admit(mesh, "alice"), self.admit(mesh, "alice", "GET"), self.admit(mesh, "bob")
        self.assert_open(mesh, answer)
        self.assert_open(mesh, feed)
        mesh.close()
        self.assert_cut(feed)
        for user, stream in [("alice", answer), ("bob", late)]:
            self.assert_open(mesh, stream)
            self.assertEqual(outcome(mesh, user), "closed")
            node.messages.append({"marks": [mark(user)]})
            self.assert_cut(stream)
            eventually(lambda: not mesh._followers)

    def test_a_token_that_the_service_verifies_has_the_default_leeway(self):
        (_, mesh), fake, now = self.scripted(), FakeMesh(), time.time()
        within, beyond = ({"verify": mock.Mock(return_value={"exp": now - age})} for age in (29, 31))
        with mock.patch.object(mesh, "check"), mock.patch.object(time, "time", lambda: now):
            self.assert_open(mesh, self.admit(mesh, "alice", "GET", **within))
            self.assertFalse(is_cut(self.admit(fake, "alice", "GET", **within)))
            for each in (mesh, fake):
                self.assert_cut(self.admit(each, "alice", "GET", **beyond))

    def test_the_fake_has_the_same_grace(self):
        for is_closing in (False, True):
            mesh = FakeMesh()
            token = mesh.issue(sub="alice", exp=time.time() + 1000)
            answer, feed = self.admit(mesh, token), self.admit(mesh, token, "GET")
            brief = self.admit(mesh, token, stream_grace=0.01)
            if is_closing:
                mesh.close()
            with later(0 if is_closing else 1030):
                next(answer)
                self.assert_cut(feed)
                self.assert_cut(brief)
            self.assertFalse(is_cut(answer))
            mesh.revoke(sub="alice")
            self.assertTrue(is_cut(answer))
