"""Tests for how long results stay in the cache, and what the cache and the revocations cost."""

import asyncio
import gc
import itertools
import json
import random
import secrets
import threading
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase, mock

from scripted_node import DROP, KEY, NodeTestCase, later, mark, outcome, rejection
from support import eventually

from authmesh import Refused
from authmesh._calls.verify_call import VerifyCall
from authmesh._http import Response
from authmesh._stream.follower import _Session
from authmesh._stream.instant import Instant
from authmesh._stream.revocations import Revocations

HOUR = 3600


class TagTest(NodeTestCase):
    def tagged(self, lease_seconds=100_000):
        """The node lists the tags "a" and "b". The tag of a token is its first letter."""
        self.node, self.mesh = node, mesh = self.scripted(lease_seconds)
        node.respond = lambda request: node.accept(request, tag=request["token"][0], tag_ttl_ms=HOUR * 1000)
        node.deliver_tags(mesh, "a", "b")
        self.hits("alice", "bob", "carol")
        return node, mesh

    def hits(self, *tokens, **options):
        """Verifies the tokens, and returns those that needed no call."""
        self.node.requests.clear()
        for token in tokens:
            if options or not self.mesh._client().verifier.find_unchanged(token.encode(), None):
                self.mesh.verify(token, **options)
        return [token for token in tokens if all(token != request["token"] for request in self.node.requests)]

    def test_a_listed_result_lasts_until_the_token_expires(self):
        self.tagged()
        self.hits("alice", max_age=100)
        with later(3000):
            self.assertEqual((self.hits("alice", "carol"), self.hits("alice", max_age=100)), (["alice"], []))
        for token, clock in [("alice", "time"), ("bob", "monotonic")]:
            with later(HOUR, clock):
                self.assertEqual(self.hits(token), [])

    def test_a_removal_withdraws_its_results_and_the_unlisted_ones_for_good(self):
        node, mesh = self.tagged()
        node.deliver_tags(mesh, "b")
        node.deliver_tags(mesh, "a", "b", "c")
        node.respond = lambda _: DROP
        results = [outcome(mesh, token) for token in ("alice", "bob", "carol")]
        self.assertEqual(results, ["unavailable", "accepted", "unavailable"])

    def test_the_result_of_a_lagging_node_is_not_cached(self):
        self.patch("_stream.tags._MAX_NODE_LAG", 1000)
        node, mesh = self.tagged()
        node.deliver_tags(mesh, "b", "c")
        self.assertEqual([self.hits("alice", "carol") for _ in range(2)], [[], ["carol"]])
        with later(1000, "monotonic"):
            self.assertEqual([self.hits("alice") for _ in range(2)], [[], ["alice"]])

    def test_a_request_does_not_join_a_call_from_before_a_removal(self):
        node, mesh = self.tagged()
        release = node.hold()
        node.respond = held = mock.Mock(side_effect=node.respond)
        early = ThreadPoolExecutor().submit(outcome, mesh, "ann")
        eventually(lambda: held.called)
        node.deliver_tags(mesh, "b")
        node.respond = lambda _: rejection("unknown_key")
        self.assertEqual(outcome(mesh, "ann"), "invalid")
        release.set()
        self.assertEqual((early.result(), outcome(mesh, "ann")), ("accepted", "invalid"))

    def test_the_cache_is_off_while_the_list_is_empty(self):
        self.patch("_stream.tags._MAX_NODE_LAG", 0)
        node, mesh = self.tagged()
        node.deliver_tags(mesh)
        self.assertEqual([self.hits("alice", "carol") for _ in range(2)], [[], []])
        node.deliver_tags(mesh, "a")
        eventually(lambda: self.hits("alice"))
        self.assertEqual(self.hits("bob"), [])

    def test_tags_do_not_stretch_what_a_blind_service_serves(self):
        node, mesh = self.tagged(1000)
        node.is_streaming = False
        node.cut_streams()
        node.respond = lambda _: DROP
        for seconds, expected in [(1200, "accepted"), (1000 + 30 + 300, "unavailable")]:
            with later(seconds):
                self.assertEqual((outcome(mesh, "alice"), mesh.status().hits), (expected, 0))

    def test_the_leases_of_a_starting_node_do_not_confirm_the_tags(self):
        node, mesh = self.tagged(1000)
        node.is_streaming = False
        node.cut_streams()
        eventually(lambda: not mesh._state.stream_endpoint)
        node.tags, node.lease_seconds, node.is_streaming = None, 100_000, True
        eventually(lambda: mesh._state.blind_time() < -2000)
        for seconds, expected in [(900, ["alice"]), (1030, [])]:
            with later(seconds):
                self.assertEqual(self.hits("alice"), expected)

    def test_a_watch_verifies_a_withdrawn_result_again(self):
        node, mesh = self.tagged()
        alice, bob = mesh.watch("alice"), mesh.watch("bob")
        eventually(lambda: len(mesh._client().watcher._timers) == 2)
        node.respond = lambda _: rejection("unknown_key")
        node.deliver_tags(mesh, "b")
        self.assertEqual((alice.wait(60), bob.reason), ("invalid", None))

    def test_an_idle_process_sweeps_overdue_withdrawn_and_expired_entries(self):
        self.patch("_calls.housekeeper._INTERVAL", 0.02)
        self.patch("_calls.housekeeper._POLL_INTERVAL", 0.02)
        node, mesh = self.tagged()
        node.respond = node.accept
        mesh.verify("untagged")
        with later(360):
            eventually(lambda: mesh.status().cached == 3)
        node.deliver_tags(mesh, "b")
        eventually(lambda: mesh.status().cached == 1)
        with later(HOUR):
            eventually(lambda: mesh.status().cached == 0)


class PropertyTest(NodeTestCase):
    def test_nothing_revoked_or_withdrawn_is_accepted_and_no_valid_token_gets_401(self):
        self.patch("_stream.follower._MIN_RECONNECT_DELAY", 0.001)
        for seed in range(6):
            with self.subTest(seed=seed):
                asyncio.run(self.interleave(random.Random(seed), *self.pair(cache_size=4)))

    async def interleave(self, chance, node, other, mesh):
        revoked, delivered, undelivered, held, calls = set(), set(), [], [], []
        # Each user has one of two signing keys. A change of a key, or a clear, gives it a new tag.
        tags = ["0:first", "1:first"]
        withdrawn = set()
        other.messages = node.messages
        node.deliver_tags(mesh, *tags)

        def respond(request):
            # The node decides when the request arrives, so a response that is held can be out of date.
            tag = tags[int(request["token"][-1]) % 2]
            response = node.accept(request, tag=tag, tag_ttl_ms=HOUR * 1000, claims={"tag": tag})
            response = rejection("revoked") if request["token"] in revoked else response
            held.append(release := threading.Event())
            release.wait()
            return response

        async def verify(user, max_age):
            withdrawn_before = set(withdrawn)
            try:
                claims = await mesh.verify_async(user, max_age=max_age)
            except Refused as error:
                self.assertTrue(error.status == 503 or user in revoked, f"{user} is valid")
            else:
                self.assertNotIn(user, delivered)
                self.assertNotIn(claims["tag"], withdrawn_before)

        node.respond = other.respond = respond
        for step in range(200):
            user, action = f"user{step // 15 + chance.randrange(4)}", chance.randrange(32)
            if action < 13:
                calls.append(asyncio.create_task(verify(user, chance.choice([None, None, 30]))))
            elif action < 21 and held:
                held.pop(chance.randrange(len(held))).set()
            elif action in (21, 22):
                revoked.add(user)
                pointers = [f"/claim{step}"] * (action == 22)
                undelivered.append((user, {"marks": [mark("".join(pointers) + user)], "claims": pointers}))
            elif action in (23, 24, 25) and undelivered:
                user, message = undelivered.pop(0)
                node.deliver(mesh, **message)
                delivered.add(user)
            elif action == 26:
                revoked.add(user)
                mesh.sign_out(subject=user)
                delivered.add(user)
            elif action in (27, 28):
                for key in [chance.randrange(2)] if action == 27 else range(2):
                    tags[key] = f"{key}:{step}"
            elif action in (29, 30, 31):
                gone = set(node.tags) - set(tags)
                if action == 31:
                    other.tags = list(tags)
                    node.is_streaming, other.is_streaming = False, True
                    node.cut_streams()
                    eventually(lambda other=other: other.streams)
                    node, other = other, node
                node.deliver_tags(mesh, *tags)
                withdrawn |= gone
            await asyncio.sleep(0.001)
        while (await asyncio.wait(calls, timeout=0.001))[1]:
            while held:
                held.pop().set()
        await asyncio.gather(*calls)


def pages_of_five_calls(chance):
    """The traffic of the benchmark `workload`, with a fifteenth of its sessions. Yields times and users."""
    popularity = list(itertools.accumulate(1 / rank for rank in range(1, 20_001)))
    for user in chance.choices(range(20_000), cum_weights=popularity, k=120):
        now = chance.uniform(0, HOUR)
        end = min(HOUR, now + chance.expovariate(1 / 600))
        while now < end:
            yield from [(now, user)] * 5
            now += chance.expovariate(1 / 20)


def hundred_requests_an_hour(chance):
    return ((chance.uniform(0, 2 * HOUR), user) for user in range(40) for _ in range(200))


class ReplayTest(NodeTestCase):
    """Replays traffic through eight meshes. Only the clocks, the threads and the network are replaced."""

    def test_eight_workers_have_at_least_90_percent_hits(self):
        for name in ("_mesh.Follower", "_mesh.Housekeeper"):
            self.patch(name, mock.Mock())
        self.patch("_threads.ThreadPool.submit", lambda _, job: job())
        for traffic in (pages_of_five_calls, hundred_requests_an_hour):
            before, after = self.replay(traffic, {}), self.replay(traffic, {"tags": ["a"]})
            print(f"\nfigure: {traffic.__name__} has {after:.1%} hits, and {before:.1%} at a node without tags")
            self.assertTrue(before < 0.9 <= after, (before, after))

    def replay(self, traffic, tags):
        chance = random.Random(0)
        now = 0.0
        expiries = {}

        def attempt(call):
            left_ms = (expiries[user] - now) * 1000
            times = {"ttl_ms": min(60_000, left_ms), "tag_ttl_ms": left_ms, "expires_in_ms": left_ms}
            body = {"active": True, "claims": {}, "names": [str(user)], "iat": 1, "key": KEY, "tag": "a", **times}
            response = Response()
            response.collect(b"HTTP/1.1 200 OK\r\n\r\n" + json.dumps(body).encode())
            return call.receive(response, Instant.now())

        clocks = mock.patch.multiple(time, time=lambda: now, monotonic=lambda: now)
        with clocks, mock.patch.object(VerifyCall, "attempt", attempt):
            meshes = [self.follow("http://127.0.0.1:1", is_loading=False) for _ in range(8)]
            streams = {mesh: _Session(mesh._endpoints[0], mesh._state, has_other_nodes=False) for mesh in meshes}
            for stream in streams.values():
                stream.receive({"key": KEY, **tags}, Instant(0, 0))
            requests = sorted(traffic(chance))
            for now, user in requests:
                if now >= expiries.get(user, 0):
                    expiries[user] = now + HOUR
                mesh = chance.choice(meshes)
                if not mesh.coherent:
                    streams[mesh].receive({"until": (now + 3) * 1000}, Instant(0, 0))
                mesh.verify(f"{user}@{expiries[user]}")
            return sum(mesh.status().hits for mesh in meshes) / len(requests)


class RevocationsTest(TestCase):
    def test_a_revocation_takes_at_most_120_bytes(self):
        message = json.dumps([[secrets.token_urlsafe(16), 1_800_000_000 + n, 1_800_090_000 + n] for n in range(10_000)])
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        revocations = Revocations()
        revocations.add(json.loads(message))
        gc.collect()
        size = tracemalloc.get_traced_memory()[0] / revocations.size
        print(f"\nfigure: {size:.0f} bytes for each of 10,000 revocations")
        self.assertLessEqual(size, 120)

    @mock.patch("authmesh._stream.revocations._BUCKETS", 1)
    def test_revocations_in_one_bucket_merge_and_expire_separately(self):
        revocations = Revocations()
        revocations.add([["ab", 5, 10], ["ab", None, 30, "+c"], ["d", 5, 10], ["ab", 7, 5], ["ab", 1, 20]])
        tokens = [(["ab"], 7), (["ab", "c"], 8), (["d"], 5), (["ab"], 8), (["a", "b", "c", "5"], 0)]
        for past, covered in [(9, [0, 1, 2]), (10, [0, 1]), (20, [1]), (30, [])]:
            revocations.prune(past)
            self.assertEqual([index for index, token in enumerate(tokens) if revocations.covers(*token)], covered)
            self.assertEqual(revocations.size, len(covered))
        self.assertRaises(ValueError, revocations.add, [["a\nb", 1, 1]])
