"""Tests the HTTP codec, the choice of a node, slow calls, and misses on an event loop."""

import asyncio
import json
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from unittest import TestCase, mock

import uvloop
from scripted_node import DROP, NodeTestCase, ScriptedNode, later, mark, outcome, outcome_async, outcome_on_a_loop
from support import eventually

from authmesh import Refused
from authmesh._calls.decision import Outcome, decide
from authmesh._http import Response

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: Chunked\r\n\r\n"
BLIND = {"blind": True, "stale": True, "ttl_ms": 0}


def decode(data, step):
    response = Response()
    any(response.collect(data[start : start + step]) for start in range(0, len(data) + step, step))
    return response.status, response.body, response.is_reusable


class CodecTest(TestCase):
    def test_a_response_may_be_split_anywhere(self):
        for data, expected in [
            (OK + b"X-Content-Length: 9\r\nCONTENT-LENGTH:3 \r\n\r\nabc", (200, b"abc", True)),
            (OK + b"Content-Length: 0\r\nConnection: x, Close\r\n\r\n", (200, b"", False)),
            (b"HTTP/1.0 502\r\n\r\n<html>", (502, b"<html>", False)),
            (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 -\r\n\r\n", (204, b"", True)),
            (CHUNKED + b"2;x=y\r\n\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n", (200, b"\r\n0123456789", True)),
            (CHUNKED + b"1\r\na\r\n0\r\nTrailer: b\r\n\r\n", (200, b"a", True)),
        ]:
            self.assertEqual({decode(data, step) for step in range(1, len(data) + 1)}, {expected})

    def test_surplus_bytes_cannot_become_the_response_to_another_token(self):
        for data in (OK + b"Content-Length: 1\r\n\r\na", CHUNKED + b"1\r\na\r\n0\r\n\r\n"):
            self.assertEqual(decode(data + OK, 1000), (200, b"a", False))

    def test_a_malformed_truncated_or_endless_response_fails(self):
        for data in (b"", OK, OK + b"Content-Length: 2\r\n\r\na", CHUNKED + b"1\r\na\r\n"):
            self.assertRaises(ConnectionError, decode, data, 1000)
        for data in (
            b"-ERR unknown command\r\n",
            b"HTTP/1.1 2000\r\n\r\n",
            OK + b"Content-Length: -1\r\n\r\n",
            OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
            OK + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
            CHUNKED + b"1;a\nb\r\nc\r\n0\r\n\r\n",
            CHUNKED + b"0\r\nTrailer: " + b"a" * 70_000,
            CHUNKED + b"-1\r\n",
            CHUNKED + b"1\r\nab\r\n0\r\n\r\n",
            OK + b"a" * 70_000,
            OK + b"\r\n" + b"a" * (5 << 20),
        ):
            self.assertRaises(ValueError, decode, data, 1 << 20)


class DecisionTest(TestCase):
    def test_the_rule_agrees_with_the_vectors(self):
        for vector in json.loads(Path("vectors.json").read_text())["decisions"]:
            response = vector["response"] and (vector["response"]["status"], vector["response"]["body"])
            earlier = vector["earlier"] and Outcome[vector["earlier"].upper()]
            found, action = decide(vector["call"], response, earlier, vector["has_next"], vector["expects_coherent"])
            self.assertEqual((found.name.lower(), action), (vector["outcome"], vector["action"]), vector)


class ChoiceTest(NodeTestCase):
    """Each test first makes a call that leaves a keep-alive connection, which an event loop needs."""

    outcome = staticmethod(outcome)

    def test_a_call_goes_on_to_a_coherent_node(self):
        sample = {"token": "alice", "claim_pointers": []}
        self.patch("_calls.nodes._AVOID_TIME", 0)
        first, second, mesh = self.pair()
        responses = [DROP, (502, ""), (404, ""), (401, {}), (503, {"reason": "blind"}), (200, {"active": True})]
        responses += [b"not HTTP", first.accept(sample, **BLIND), first.accept(sample, names=[1])]
        for count, response in enumerate(responses, 1):
            first.respond = first.accept
            mesh.verify("warm", max_age=0)
            first.respond = mock.Mock(return_value=response)
            self.assertEqual((self.outcome(mesh, f"user{count}"), len(second.requests)), ("accepted", count))
        self.assertEqual((mesh.status().cached, mesh.status().ready), (len(responses), True))
        first.respond = lambda _: (503, {"reason": "could_not_ask"})
        self.assertEqual(self.outcome(mesh, "alice"), "unavailable")

    def test_calls_move_with_the_stream(self):
        first, second, mesh = self.pair()
        mesh.verify("warm")
        first.is_streaming, second.is_streaming = False, True
        first.cut_streams()
        second.deliver_tags(mesh, "a")
        self.assertEqual((self.outcome(mesh, "alice"), len(first.requests), len(second.requests)), ("accepted", 1, 1))

    def test_a_frozen_node_goes_last_for_a_while(self):
        self.patch("_calls.nodes._AVOID_TIME", 1000)
        first, second, mesh = self.pair()
        mesh.verify("warm")
        release = first.hold()
        self.patch("_calls.verify_call.VerifyCall.timeout", lambda call: 60 if call._earlier_nodes else 0.05)
        self.assertEqual(self.outcome(mesh, "alice"), "accepted")
        self.patch("_calls.verify_call.VerifyCall.timeout", lambda _: 60)
        release.set()
        self.outcome(mesh, "bob")
        with later(1000, "monotonic"):
            self.outcome(mesh, "carol")
        self.assertEqual([request["token"] for request in second.requests], ["alice", "bob"])

    def test_one_address_gets_three_connections_and_a_blind_result_is_the_last_resort(self):
        node, mesh = self.scripted()
        mesh.verify("warm")
        blind = node.accept({"token": "alice", "claim_pointers": []}, **BLIND)
        node.respond = mock.Mock(side_effect=[blind, (401, {}), (503, {"reason": "blind"})])
        self.assertEqual((self.outcome(mesh, "alice"), len(node.connections), mesh.status().stale), ("accepted", 3, 1))

    def test_no_connection_to_a_failed_node_behind_a_load_balancer_is_used_again(self):
        node, mesh = self.scripted()
        release = node.hold()
        with ThreadPoolExecutor() as pool:
            pool.map(mesh.verify, "abc")
            eventually(lambda: len(node.connections) == 3)
            release.set()
        node.respond = lambda request: node.accept(request) if len(node.connections) > 3 else (503, {})
        self.assertEqual([self.outcome(mesh, "alice") for _ in range(2)], ["unavailable", "accepted"])

    def test_a_slow_call_is_repeated_with_its_deadline_and_is_no_outage(self):
        node, mesh = self.scripted()
        mesh.verify("alice")
        pending = (202, {"pending": True, "waits_for": "a"})
        with later(90):
            mesh.verify("warm")
            node.respond = mock.Mock(side_effect=[pending, (503, {"reason": "could_not_ask"})])
            self.assertEqual(self.outcome(mesh, "alice"), "unavailable")
        self.assertEqual(node.paths[2:], ["/follow/verify", "/follow/verify/slow"])
        self.assertEqual([request.get("timeout_ms") for request in node.requests[2:]], [50, 10_000])
        node.respond = mock.Mock(return_value=pending)
        with later(90):
            self.assertEqual((self.outcome(mesh, "alice"), node.respond.call_count), ("unavailable", 2))

    def test_a_proxy_may_send_chunks_or_close_the_connection(self):
        node, mesh = self.scripted()
        self.assertEqual(mesh.verify('a"\\')["sub"], 'a"\\')
        body = json.dumps(node.accept({"token": "alice", "claim_pointers": []})[1]).encode()
        for raw in (CHUNKED + b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body), OK + b"Connection: close\r\n\r\n" + body):
            node.respond = mock.Mock(return_value=raw)
            self.assertEqual((self.outcome(mesh, "alice", max_age=0), node.respond.call_count), ("accepted", 1))


class ChoiceOnALoopTest(ChoiceTest):
    outcome = staticmethod(outcome_on_a_loop)


class CallTest(NodeTestCase):
    def test_an_unconfirmed_sign_out_goes_on_and_its_marks_apply(self):
        first, _, mesh = self.pair()
        receipt = {"state": "unconfirmed", "effects": []}
        first.sign_out = lambda _: (200, {"receipt": receipt, "marks": [mark("alias")], "key": first.key})
        self.assertEqual((mesh.sign_out(subject="alice").state, outcome(mesh, "alias")), ("committed", "revoked"))

    def test_a_sign_out_waits_for_a_node_until_the_stream_moves_and_then_follows_it(self):
        self.patch("_calls.sign_out._TIMEOUT", 600)
        self.patch("_calls.nodes._MIN_WAIT", 0.1)
        first, second, third = (ScriptedNode() for _ in range(3))
        second.is_streaming = third.is_streaming = False
        mesh = self.follow([first.url, second.url, third.url])
        with ThreadPoolExecutor() as pool:
            release = threading.Event()
            first.sign_out = lambda _: release.wait() and DROP
            try:
                receipt = pool.submit(mesh.sign_out, subject="alice")
                eventually(lambda: first.requests)
                self.assertFalse(wait([receipt], 0.5).done)
                first.is_streaming, third.is_streaming = False, True
                first.cut_streams()
                self.assertEqual((receipt.result(30).state, second.requests), ("committed", []))
            finally:
                release.set()

    def test_a_slow_sign_out_stays_away_from_a_node_that_has_the_stream_but_fails_calls(self):
        self.patch("_calls.nodes._AVOID_TIME", 1000)
        self.patch("_calls.nodes._MIN_WAIT", 0)
        first, second, mesh = self.pair()
        first.respond = first.sign_out = lambda _: DROP
        mesh.verify("alice")
        sign_out = second.sign_out
        second.sign_out = lambda request: time.sleep(0.1) or sign_out(request)
        self.assertEqual(mesh.sign_out(subject="alice").state, "committed")

    def test_a_node_that_responds_again_no_longer_goes_last(self):
        self.patch("_calls.nodes._AVOID_TIME", 1000)
        first, second, mesh = self.pair()
        first.respond = lambda _: DROP
        second.respond = lambda _: (401, {})
        outcome(mesh, "alice")
        first.respond = first.accept
        mesh.verify("bob")
        mesh.verify("carol")
        self.assertEqual([request["token"] for request in second.requests], ["alice", "bob"])

    def test_the_explanation_of_the_node_is_passed_on(self):
        node, mesh = self.scripted()
        node.respond = lambda _: b"HTTP/1.1 400 -\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\nuse\x1b TLS\n"
        self.assertRaisesRegex(Refused, r"status 400 \(use\? TLS\)$", mesh.verify, "alice")
        node.respond = lambda _: (400, {"detail": "use https"})
        self.assertRaisesRegex(Refused, "use https", mesh.verify, "alice")

    def test_a_slow_name_lookup_is_no_outage(self):
        _, mesh = self.scripted()
        real = socket.getaddrinfo
        with mock.patch.object(socket, "getaddrinfo", lambda *args, **more: time.sleep(1.1) or real(*args, **more)):
            self.assertEqual(outcome(mesh, "alice"), "accepted")

    def test_a_slow_provider_delays_no_other_issuer_and_its_pools_are_bounded(self):
        self.patch("_calls.verify_call._LONG_TIMEOUT", 600)
        self.patch("_calls.housekeeper.Housekeeper._work", mock.Mock())
        node, mesh = self.scripted()
        release = threading.Event()

        def respond(request):
            issuer = request["token"].partition("-")[0]
            if request["timeout_ms"] == 50 and issuer != "jwt":
                return 202, {"pending": True, "waits_for": issuer}
            if issuer == "slow":
                release.wait()
            return node.accept(request)

        node.respond = respond
        with ThreadPoolExecutor(48) as threads:
            slow = [threads.submit(outcome, mesh, f"slow-{number}") for number in range(48)]
            try:
                eventually(lambda: len(node.requests) == 48 + 32)
                self.assertEqual({outcome(mesh, f"{issuer}-a") for issuer in ["jwt", *range(20)]}, {"accepted"})
            finally:
                release.set()
        client = mesh._client()
        self.assertEqual(({call.result() for call in slow}, len(client._calls._slow_pools)), ({"accepted"}, 17))
        with later(30):
            eventually(lambda: client.sweep() or not (client._calls._slow_pools or client._nodes.all[0]._idle))


class LoopTest(NodeTestCase):
    def setUp(self):
        self.patch("_calls.verify_call._SHORT_TIMEOUT", 600)
        self.node, self.mesh = self.scripted()
        self.mesh.verify("warm")

    async def begin(self, *tokens):
        tasks = [asyncio.create_task(outcome_async(self.mesh, token)) for token in tokens]
        # The tasks start in one iteration of the loop, and their requests leave in the next.
        for _ in range(2):
            await asyncio.sleep(0)
        return tasks

    def test_successive_loops_need_no_thread_and_no_new_connection(self):
        self.patch("_threads.ThreadPool.submit", mock.Mock(side_effect=AssertionError))
        self.patch("_calls.housekeeper.Housekeeper._work", mock.Mock())
        for number, run in enumerate([asyncio.run, uvloop.run] * 10):
            self.assertEqual(run(self.mesh.verify_async(f"user{number}"))["sub"], f"user{number}")
        self.assertEqual(len(self.node.connections), 1)

    def test_concurrent_loops_get_their_own_results_and_are_bounded(self):
        async def verify_all(users):
            return [claims["sub"] for claims in await asyncio.gather(*map(self.mesh.verify_async, users))]

        loops = [asyncio.new_event_loop() for _ in range(20)]
        users = [[f"user{first + number}" for number in range(10)] for first in range(0, 100, 5)]
        with ThreadPoolExecutor(4) as threads:
            found = list(threads.map(lambda loop, each: loop.run_until_complete(verify_all(each)), loops, users))
        self.assertEqual(found, users)
        self.assertLess(len(self.mesh._client()._loop_calls._pools), 20)
        for loop in loops:
            loop.close()

    def test_calls_are_shared_queued_and_bounded_and_survive_a_cancellation(self):
        self.patch("_calls.loop_calls.MAX_CONNECTIONS", 1)
        self.patch("_calls.loop_calls.MAX_WAITING_CALLS", 1)

        async def main():
            first, *others = await self.begin("alice", "alice", "bob", "bob", "carol")
            first.cancel()
            return await asyncio.gather(*others)

        self.assertEqual((asyncio.run(main()), len(self.node.requests)), (["accepted"] * 3 + ["unavailable"], 3))

    def test_a_stopped_loop_holds_no_thread_and_shares_no_old_response(self):
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        release = self.node.hold()
        (task,) = loop.run_until_complete(self.begin("alice"))
        release.set()
        self.assertEqual(outcome(self.mesh, "alice"), "accepted")
        with later(1000):
            self.assertEqual(loop.run_until_complete(outcome_async(self.mesh, "alice")), "accepted")
        loop.run_until_complete(task)
        eventually(lambda: len(self.node.requests) == 4)

    def test_a_closed_connection_is_replaced_and_a_closed_mesh_ends_the_wait(self):
        async def main():
            await self.mesh.verify_async("alice")
            self.node.cut_connections()
            await self.mesh.verify_async("bob")
            self.addCleanup(self.node.hold().set)
            (task,) = await self.begin("carol")
            self.mesh.close()
            return await task

        self.assertEqual(uvloop.run(main()), "closed")
