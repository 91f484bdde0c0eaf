"""Tests the counters, the readiness and the reports of a process."""

import importlib.metadata
import json
import os
import subprocess
import sys
import tracemalloc

from scripted_node import DROP, NodeTestCase, ScriptedNode, later, mark, outcome, rejection
from support import eventually, judge

from authmesh import Refused, wsgi
from authmesh._calls.cache import Entry, TokenCache, hash_token
from authmesh._stream.instant import Instant
from authmesh._stream.revocations import Revocations

REFUSAL = (403, {"error_description": "no issuer accepts the audience"})
PROBLEM = (200, {"problem": "no issuer accepts the audience"})


def next_report(node):
    """Waits until a report has been sent and handled after this call, and returns the one that follows."""
    count = len(node.reports)
    eventually(lambda: len(node.reports) > count + 2)
    return node.reports[-1]


class ReportTest(NodeTestCase):
    def setUp(self):
        self.patch("_calls.housekeeper._INTERVAL", 0.02)
        self.patch("_calls.housekeeper._POLL_INTERVAL", 0.02)
        self.patch("_calls.housekeeper._CLOSE_TIMEOUT", 60)

    def test_reports_are_cumulative_and_say_what_a_node_has_acknowledged(self):
        first, second, mesh = self.pair()
        with self.assertLogs("authmesh", "DEBUG") as log:
            mesh.verify("alice"), mesh.verify("alice")
        self.assertRegex("".join(log.output), "cache miss.*cache hit")
        self.assertNotIn("alice", "".join(log.output))
        report = next_report(first)
        counts = {"hits": 1, "misses": 1, "stale": 0, "blind_ms": 0, "rejections": {}}
        self.assertEqual(report["counts"], {**counts, "miss_ms": int(mesh.status().miss_time * 1000)})
        self.assertGreater(mesh.status().miss_time, 0)
        self.assertEqual((report["version"], report["cached"]), (importlib.metadata.version("authmesh"), 1))

        first.report = lambda _: DROP
        mesh.verify("alice")
        self.assertEqual([next_report(first)[name]["hits"] for name in ("acknowledged", "counts")], [1, 2])
        first.is_streaming = False
        first.cut_streams()
        self.assertEqual(next_report(second)["acknowledged"]["hits"], 2)
        mesh.close()
        last = second.reports[-1]
        self.assertEqual((last["closing"], last["process"], mesh.status().ready), (True, report["process"], False))

    def test_the_reported_memory_rises_and_falls(self):
        node, mesh = self.scripted()
        empty = mesh.status()
        mesh.verify("alice")
        node.deliver(mesh, marks=[mark("bob", 100)])
        report, full = next_report(node), mesh.status()
        for name in ("cache_bytes", "revocation_bytes"):
            self.assertTrue(report[name] == getattr(full, name) > getattr(empty, name), name)
        node.deliver(mesh, past=100)
        node.deliver_tags(mesh)
        report = next_report(node)
        self.assertEqual((report["cache_bytes"], report["revocation_bytes"]), (0, empty.revocation_bytes))

    def test_the_estimated_memory_is_near_the_allocated_memory(self):
        def fill_cache(claims):
            request = {"token": "a" * 22, "claim_pointers": "abcde"}
            cache, body = TokenCache(1000), json.dumps(node.accept(request, claims=claims)[1])
            for number in range(1000):
                cache.put(hash_token(str(number)), None, Entry(json.loads(body), Instant.now(), (), None))
            return cache

        def fill_revocations(count):
            revocations = Revocations()
            revocations.add([f"{number:022}", 1 << 31, 1 << 31] for number in range(count))
            return revocations

        node = ScriptedNode()
        self.addCleanup(tracemalloc.stop)
        large = {"access": {"roles": ["support"] * 30}, "picture": "a" * 2000}
        for fill, argument in [(fill_cache, {"sub": "alice"}), (fill_cache, large), (fill_revocations, 10_000)]:
            tracemalloc.start()
            filled = fill(argument)
            allocated, _ = tracemalloc.get_traced_memory()
            tracemalloc.stop()
            self.assertAlmostEqual(filled.estimate_bytes() / allocated, 1, delta=0.3)

    def test_a_fork_starts_from_zero(self):
        node, mesh = self.scripted()
        mesh.verify("alice"), mesh.verify("alice")
        parent = next_report(node)
        if (child := os.fork()) == 0:
            try:
                mesh.verify("bob")
                mesh.close()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        eventually(lambda: any(report["closing"] for report in node.reports))
        (last,) = (report for report in node.reports if report["closing"])
        self.assertNotEqual(last["process"], parent["process"])
        self.assertEqual((last["counts"]["hits"], last["counts"]["misses"], last["acknowledged"]["hits"]), (0, 1, 0))

    def test_a_process_reports_its_exit(self):
        node = ScriptedNode()
        program = "import authmesh as a; a._calls.housekeeper._CLOSE_TIMEOUT = 60; a.follow(input(), 'a', 'b').ready()"
        subprocess.run([sys.executable, "-c", program], input=node.url, text=True, check=True)
        self.assertTrue(any(report["closing"] for report in node.reports))

    def test_rejections_have_the_code_of_the_node_and_are_bounded(self):
        node, mesh = self.scripted()
        node.respond = lambda request: rejection(request["token"])
        with self.assertRaises(Refused) as caught:
            mesh.verify("expired")
        self.assertEqual((caught.exception.reason, caught.exception.code), ("invalid", "expired"))
        judge(mesh, "a", {})
        self.assertEqual(mesh.status().rejections, {"expired": 1, "issuer": 1})
        for number in range(40):
            outcome(mesh, f"code{number}")
        rejections = next_report(node)["counts"]["rejections"]
        self.assertEqual((len(rejections), rejections["other"]), (32, 11))

    def test_blind_time_adds_up_and_an_outage_leaves_the_service_ready(self):
        node, mesh = self.scripted(1000)
        node.respond, node.is_streaming = lambda _: DROP, False
        node.cut_streams()
        with later(1500, "monotonic"):
            self.assertEqual((outcome(mesh, "alice"), mesh.status().ready), ("unavailable", True))
            node.is_streaming = True
            eventually(lambda: mesh.coherent)
            self.assertTrue(500 <= mesh.status().blind_time == mesh.status().blind_time < 600)

    def test_a_refused_call_makes_the_service_unready_until_the_node_is_repaired(self):
        node = ScriptedNode()
        node.respond, node.report = lambda _: REFUSAL, lambda _: PROBLEM
        mesh = self.follow(node.url)
        self.assertEqual((outcome(mesh, "alice"), mesh.status().ready), ("unavailable", False))
        self.assertIn("no issuer accepts", mesh.status().setup_error)
        node.report = lambda _: (200, {})
        eventually(lambda: mesh.status().ready)

    def test_a_problem_counts_if_an_adapter_needs_the_nodes_and_all_confirm_it(self):
        first, second, mesh = self.pair()
        first.report = second.report = lambda _: PROBLEM
        wsgi.AuthmeshMiddleware(None, mesh, verify=dict)
        self.assertTrue(next_report(first)["ready"])
        second.report = lambda _: DROP
        wsgi.AuthmeshMiddleware(None, mesh)
        self.assertTrue(next_report(first)["ready"])
        second.report = lambda _: PROBLEM
        self.assertFalse(next_report(first)["ready"])
        second.report = lambda _: (200, {})
        self.assertTrue(next_report(first)["ready"])
