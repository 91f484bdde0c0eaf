"""Tests `verify` and its cache."""

import asyncio
import copy
import json
import os
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock
from urllib.request import Request, urlopen

import jwt
from scripted_node import DROP, NodeTestCase, later, mark, outcome, rejection
from support import NODES, Relay, eventually, issue, revoke

from authmesh import Refused
from authmesh._stream.reporter import Reporter


def admin(method, path, body=None):
    headers = {"Authorization": f"Bearer {os.environ['ADMIN_TOKEN']}"}
    with urlopen(
        Request(os.environ["ADMIN"] + path, body and json.dumps(body).encode(), headers, method=method)
    ) as got:
        return json.load(got)


def counters(mesh):
    status = mesh.status()
    return status.hits, status.misses, status.stale, status.cached


class RealNodeTest(NodeTestCase):
    def test_a_jwt_is_cached_until_it_is_revoked(self):
        mesh, (token, claims) = self.follow(NODES), issue("python-verify")
        self.assertEqual(mesh.verify(token)["jti"], claims["jti"])
        eventually(lambda: mesh.verify(f"Bearer {token}".encode()) is asyncio.run(mesh.verify_async(token)))
        self.assertEqual(outcome(mesh, token[:-8] + "A" * 8), "invalid")
        revoke("python-verify")
        eventually(lambda: outcome(mesh, token) == "revoked")

    def test_an_api_key_is_revoked_by_itself_and_with_its_owner(self):
        mesh, owners = self.follow(NODES), [f"python-key-{os.urandom(8).hex()}" for _ in range(2)]
        keys = [admin("POST", "/v1/tokens", {"kind": "api-key", "owner": owner})["value"] for owner in owners]
        self.assertEqual([mesh.verify(key)["sub"] for key in keys], owners)
        admin("DELETE", f"/v1/tokens?owner={owners[0]}&kind=api-key")
        eventually(lambda: outcome(mesh, keys[0]) == "revoked")
        self.assertEqual(outcome(mesh, keys[1]), "accepted")
        admin("POST", "/v1/revocations", {"subject": owners[1], "issuer": mesh.verify(keys[1])["iss"]})
        eventually(lambda: outcome(mesh, keys[1]) == "revoked")

    def test_a_wrong_secret_is_logged_and_does_not_run_the_fallback(self):
        mesh, (token, _) = self.follow(NODES, is_loading=False, secret="wrong"), issue("python-secret")
        fallback = mock.Mock()
        with self.assertLogs("authmesh") as log:
            self.assertEqual((outcome(mesh, token, fallback=fallback), fallback.called), ("unavailable", False))
        self.assertRegex("\n".join(log.output), "cannot verify.*secret is wrong")

    def test_the_fallback_runs_only_if_no_node_responds_and_its_result_is_checked(self):
        relay, (token, claims) = Relay(NODES[0]), issue("python-fallback")
        mesh = self.follow(relay.url)
        relay.target = None
        self.assertEqual(outcome(mesh, token), "unavailable")
        self.assertIs(mesh.verify(token, fallback=lambda _: claims), claims)
        self.assertIs(asyncio.run(mesh.verify_async(token, fallback=mock.AsyncMock(return_value=claims))), claims)
        # The threads of the event loop's executor belong to the service.
        named = asyncio.run(
            mesh.verify_async(token, fallback=lambda _: {**claims, "in": threading.current_thread().name})
        )
        self.assertEqual(named["in"], "authmesh-fallback")
        forged, broken = mock.Mock(side_effect=jwt.InvalidSignatureError), mock.Mock(side_effect=KeyError(token))
        self.assertEqual(outcome(mesh, token, fallback=forged), "invalid")
        self.assertEqual(outcome(mesh, "an-api-key", fallback=forged), "unavailable")
        with self.assertLogs("authmesh") as log:
            self.assertEqual([outcome(mesh, token, fallback=broken) for _ in range(2)], ["unavailable"] * 2)
        self.assertEqual(sum("fallback raised KeyError" in line for line in log.output), 1)
        self.assertNotIn(token[-20:], "".join(log.output))
        relay.target = NODES[0]
        revoke("python-fallback")
        eventually(lambda: mesh._state.covers_jwt(token, claims))
        relay.target = None
        self.assertEqual(outcome(mesh, token, fallback=lambda _: claims), "revoked")

    def test_a_forked_worker_has_its_own_connections_and_locks(self):
        mesh, (token, _) = self.follow(NODES), issue("python-worker")
        mesh.verify(token)
        with mesh._client()._calls._lock:
            if (child := os.fork()) == 0:
                try:
                    os._exit(outcome(mesh, token) != "accepted" or counters(mesh)[:2] != (0, 1))
                finally:
                    os._exit(2)
        self.assertEqual((os.waitpid(child, 0)[1], outcome(mesh, token, max_age=0)), (0, "accepted"))


class CacheTest(NodeTestCase):
    def test_an_entry_is_due_on_either_clock_counted_from_the_request(self):
        node, mesh = self.scripted()
        for clock in ("time", "monotonic"):
            release, count = node.hold(), len(node.requests)
            call = ThreadPoolExecutor().submit(mesh.verify, clock)
            eventually(lambda count=count: len(node.requests) > count)
            with later(5, clock):
                release.set()
                call.result()
            for seconds, calls in [(1, 1), (61, 2)]:
                with later(seconds, clock):
                    found = mesh._latest_verifier.find_unchanged(clock.encode(), None)
                    mesh.verify(clock)
                self.assertEqual((len(node.requests) - count, found is None), (calls, calls == 2))

    def test_the_cache_is_bounded_and_keeps_busy_tokens_but_no_invalid_ones(self):
        node, mesh = self.scripted(cache_size=3)
        for number in range(5):
            mesh.verify("busy")
            mesh.verify(f"idle{number}")
        node.respond = lambda _: rejection("expired")
        self.assertEqual({outcome(mesh, f"forged{number}") for number in range(5)}, {"invalid"})
        self.assertEqual([outcome(mesh, token) for token in ("busy", "idle4", "idle0")], ["accepted"] * 2 + ["invalid"])
        self.assertEqual((counters(mesh), len(node.connections)), ((6, 12, 0, 3), 1))

    def test_each_max_age_has_an_entry_and_a_rejection_deletes_all(self):
        node, mesh = self.scripted()
        for max_age in (None, 30, 0, None, 30, 0):
            mesh.verify("alice", max_age=max_age)
        self.assertEqual([request.get("max_age_ms") for request in node.requests], [None, 30_000, 0, 0])
        with later(31):
            mesh.verify("alice", max_age=30)
        self.assertEqual(len(node.requests), 5)
        for max_age in range(100, 120):
            mesh.verify("alice", max_age=max_age)
        self.assertLessEqual(len(*mesh._client()._cache.tokens.values()), 8)
        mesh.verify("alice")
        node.respond = lambda _: rejection("inactive")
        self.assertEqual([outcome(mesh, "alice", max_age=max_age) for max_age in (0, None)], ["revoked"] * 2)
        self.assertRaises(ValueError, mesh.verify, "alice", max_age=-1)

    def test_some_results_are_accepted_but_not_cached(self):
        node, mesh = self.scripted()
        for fields in ({"ttl_ms": 0, "stale": True}, {"key": "of another cluster"}):
            node.respond = lambda request, fields=fields: node.accept(request, **fields)
            mesh.verify("alice")
        self.assertEqual(counters(mesh), (0, 2, 1, 0))
        node.respond, node.is_streaming = node.accept, False
        unloaded = self.follow(node.url, is_loading=False, when_blind="deny")
        self.assertEqual((outcome(unloaded, "alice"), counters(unloaded)), ("accepted", (0, 1, 0, 0)))

    def test_a_new_pointer_or_key_outdates_an_entry(self):
        node, mesh = self.scripted()
        mesh.verify("alice")
        node.deliver(mesh, claims=["/org"])
        mesh.verify("alice")
        node.key = "B" * 43
        node.cut_streams()
        eventually(lambda: mesh._state.table.key == node.key)
        mesh.verify("alice")
        self.assertEqual([request["claim_pointers"] for request in node.requests], [[], ["/org"], ["/org"]])

    def test_claims_are_read_only_but_can_be_serialized_and_copied(self):
        node, mesh = self.scripted()
        given = {"roles": ["user"], "org": {"teams": [{}]}}
        node.respond = lambda request: node.accept(request, claims=given)
        claims = mesh.verify("alice")
        for change in (claims.clear, claims["roles"].pop, claims["org"].popitem, claims["org"]["teams"][0].update):
            self.assertRaisesRegex(TypeError, "shared", change)
        for own in (copy.deepcopy(claims), pickle.loads(pickle.dumps(claims)), json.loads(json.dumps(claims))):
            self.assertEqual(own, given)
            own["org"]["teams"].append("admin")
        self.assertEqual(mesh.verify("alice"), given)

    def test_rejections_are_translated_and_setup_mistakes_are_logged(self):
        node, mesh = self.scripted()
        node.respond = lambda request: rejection(request["token"])
        self.assertEqual({outcome(mesh, token) for token in ("", "a b", "é", "\ud800", "x" * 262_145)}, {"invalid"})
        self.assertEqual(node.requests, [])
        with self.assertLogs("authmesh") as log:
            reasons = [outcome(mesh, code) for code in ("wrong_issuer", "lifetime_too_long", "bound", "bound", "new")]
        self.assertEqual(reasons, ["issuer", "lifetime", "invalid", "invalid", "invalid"])
        self.assertEqual(sum("was rejected" in line for line in log.output), 2)
        with self.assertRaisesRegex(Refused, "described expired") as caught:
            mesh.verify("expired")
        self.assertNotIn("described", str(caught.exception.headers))

    def test_warnings_are_bounded_and_repeated_after_a_minute(self):
        reporter = Reporter()
        with self.assertLogs("authmesh") as log:
            for topic in [0, *range(100)]:
                reporter.warn(str(topic), "a topic")
            with later(60, "monotonic"):
                reporter.warn("0", "a topic")
        self.assertEqual(sum("a topic" in line for line in log.output), 65)


class MissTest(NodeTestCase):
    def test_misses_share_a_call_across_threads_and_survive_a_cancelled_caller(self):
        node, mesh = self.scripted()
        release = node.hold()

        async def main():
            options = [{}, {}, {"when_blind": "serve 1m"}, {"max_age": 0}, {"max_age": 0}]
            first, *others = [asyncio.create_task(mesh.verify_async("alice", **each)) for each in options]
            others.append(asyncio.create_task(asyncio.to_thread(mesh.verify, "alice")))
            await asyncio.to_thread(eventually, lambda: mesh.status().misses == 6)
            first.cancel()
            await asyncio.wait([first])
            release.set()
            return await asyncio.gather(*others)

        self.assertEqual(asyncio.run(main()), [{"sub": "alice"}] * 5)
        self.assertEqual(sorted(request.get("max_blind_ms", -1) for request in node.requests), [-1, -1, -1, 60_000])

    def test_a_flood_is_bounded_and_does_not_delay_a_sign_out(self):
        self.patch("_calls.verify_calls.MAX_WAITING_CALLS", 20)
        node, mesh = self.scripted()
        release = node.hold()

        async def main():
            calls = [asyncio.create_task(mesh.verify_async(f"user{number}")) for number in range(16)]
            await asyncio.to_thread(eventually, lambda: len(node.requests) == 16)
            calls += [asyncio.create_task(mesh.verify_async(f"user{number}")) for number in range(16, 40)]
            await asyncio.wait(calls[-1:], timeout=60)
            await mesh.sign_out_async(subject="user0")
            release.set()
            return [
                getattr(result, "reason", "accepted") for result in await asyncio.gather(*calls, return_exceptions=True)
            ]

        self.assertEqual(asyncio.run(main()), ["revoked"] + ["accepted"] * 35 + ["unavailable"] * 4)
        self.assertEqual(len(node.connections), 17)

    def test_a_call_that_has_waited_too_long_for_a_connection_fails(self):
        self.patch("_calls.verify_calls.MAX_CONNECTIONS", 1)
        node, mesh = self.scripted()
        release, threads = node.hold(), ThreadPoolExecutor()
        first = threads.submit(outcome, mesh, "alice")
        eventually(lambda: node.requests)
        second = threads.submit(outcome, mesh, "bob")
        eventually(lambda: len(mesh._client()._calls._running) == 2)
        with later(12):
            release.set()
            self.assertEqual((first.result(), second.result()), ("accepted", "unavailable"))

    def test_a_closed_or_old_connection_is_replaced(self):
        node, mesh = self.scripted()
        mesh.verify("alice")
        node.cut_connections()
        mesh.verify("bob")
        with later(30):
            mesh.verify("carol")
        self.assertEqual(len(node.connections), 3)


class OutageTest(NodeTestCase):
    def cut_off(self, lease_seconds):
        """A mesh that has cached alice's token, and whose lease will not be renewed."""
        node, mesh = self.scripted(lease_seconds)
        mesh.verify("alice")
        node.is_streaming = False
        node.cut_streams()
        return node, mesh

    def test_a_blind_mesh_serves_hits_within_when_blind_and_then_asks_for_a_coherent_node(self):
        node, mesh = self.cut_off(20)
        with later(30):
            self.assertIsNone(mesh._latest_verifier.find_unchanged(b"alice", None))
            for when_blind in ("serve", "serve 1m", "serve 5s", "deny"):
                mesh.verify("alice", when_blind=when_blind)
        self.assertEqual([request.get("max_blind_ms") for request in node.requests], [None, 0, 0])
        self.assertEqual(counters(mesh), (2, 3, 2, 1))

    def test_a_stream_that_runs_only_during_requests_causes_a_miss_after_an_idle_period(self):
        self.patch("_mesh._are_threads_starved", lambda: True)
        node, mesh = self.cut_off(20)
        node.respond = lambda _: rejection("revoked")
        with later(30):
            self.assertEqual(outcome(mesh, "alice"), "revoked")

    def test_an_overdue_entry_is_served_for_5_minutes_and_not_after_its_expiry_or_revocation(self):
        node, mesh = self.scripted()
        for token, lifetime in [("alice", 3600), ("brief", 80), ("revoked", 3600)]:
            node.respond = lambda request, ms=lifetime * 1000: node.accept(request, expires_in_ms=ms)
            mesh.verify(token)
        node.deliver(mesh, marks=[mark("revoked")])
        node.respond = lambda _: DROP
        with later(90):
            results = [outcome(mesh, "alice", when_blind=each) for each in ("serve", "serve 2m", "serve 10s", "deny")]
            self.assertEqual(results, ["accepted", "accepted", "blind", "blind"])
            self.assertEqual(outcome(mesh, "alice", max_age=600), "unavailable")
            results = [outcome(mesh, token) for token in ("brief", "new", "revoked")]
            self.assertEqual((results, mesh.status().stale), (["unavailable", "unavailable", "revoked"], 2))
        with later(361):
            self.assertEqual(outcome(mesh, "alice"), "unavailable")

    def test_nothing_stale_is_served_if_a_node_responds(self):
        (node, mesh), (token, claims) = self.scripted(), issue("python-responds")
        mesh.verify(token)
        for response, message, runs_fallback in [
            ((503, {"reason": "blind"}), "revocations may be missing", False),
            ((403, {"error_description": "no issuer"}), "no issuer", False),
            ((404, {"error_description": "no followers"}), "no followers", False),
            ((404, ""), "the address has no path", True),
        ]:
            node.respond, fallback = lambda _, response=response: response, mock.Mock(return_value=claims)
            with later(90):
                self.assertRaisesRegex(Refused, message, mesh.verify, token)
                outcome(mesh, token, fallback=fallback)
            self.assertEqual(fallback.called, runs_fallback)

    def test_one_call_at_a_time_probes_the_nodes(self):
        self.patch("_calls.verify_calls._PROBE_INTERVAL", 1000)
        self.patch("_calls.verify_calls._PROBE_WAIT", 60)
        node, mesh = self.cut_off(20)
        node.respond = lambda _: DROP
        with later(100):
            self.assertEqual(outcome(mesh, "bob"), "unavailable")
            node.respond = node.accept
            self.assertEqual([outcome(mesh, token) for token in ("alice", "bob")], ["accepted", "unavailable"])
        with later(1100):
            self.assertEqual([outcome(mesh, token) for token in ("bob", "carol")], ["accepted"] * 2)

    def test_a_hanging_probe_is_the_only_one_and_holds_no_request(self):
        self.patch("_calls.verify_calls._PROBE_INTERVAL", 0)
        self.patch("_calls.verify_call._SHORT_TIMEOUT", 600)
        for first, expected, probe_wait in [("alice", "accepted", 600), ("carol", "unavailable", 0.01)]:
            self.patch("_calls.verify_calls._PROBE_WAIT", probe_wait)
            node, mesh = self.cut_off(20)
            node.respond = lambda _: DROP
            with later(100):
                self.assertEqual(outcome(mesh, "bob"), "unavailable")
                node.respond = node.accept
                node.requests.clear()
                release = node.hold()
                results = [outcome(mesh, token) for token in (first, "alice", "bob")]
                self.assertEqual(results, [expected, "accepted", "unavailable"])
                release.set()
                mesh._client()._calls._probe.result()
                self.assertEqual((len(node.requests), outcome(mesh, "bob")), (1, "accepted"))

    def test_a_closed_mesh_refuses_and_leaves_no_threads(self):
        others = set(threading.enumerate())
        _, mesh = self.scripted()
        mesh.verify("alice")
        mesh.sign_out(subject="bob")
        mesh.watch("alice")
        mesh.close()
        self.assertEqual(outcome(mesh, "alice"), "closed")
        eventually(lambda: not any("authmesh" in thread.name for thread in set(threading.enumerate()) - others))
