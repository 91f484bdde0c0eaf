"""Tests the call for refresh tokens, and `check` for an application's own tokens, with a scripted node."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

from scripted_node import DROP, KEY, NodeTestCase, mark, outcome, rejection
from support import eventually, judge

from authmesh import Refused
from authmesh._stream.names import IssuerRule, decode_base64url, scope_names

PATH = "/follow/verify/refresh"


def refresh(mesh, token):
    """The reason for which the mesh rejects a refresh token, or "accepted"."""
    try:
        mesh.verify_refresh_token(token)
    except Refused as error:
        return error.reason
    return "accepted"


class RefreshTest(NodeTestCase):
    def test_a_result_is_neither_cached_nor_shared(self):
        node, mesh = self.scripted()
        release = node.hold()
        with ThreadPoolExecutor() as pool:
            results = [pool.submit(call, mesh, "ann") for call in (outcome, refresh, refresh)]
            self.addCleanup(release.set)
            eventually(lambda: len(node.requests) == 3)
            release.set()
        self.assertEqual([result.result() for result in results], ["accepted"] * 3)
        self.assertEqual(asyncio.run(mesh.verify_refresh_token_async("ben")), {"sub": "ben"})
        self.assertEqual([refresh(mesh, "ann"), node.paths.count(PATH), mesh.status().cached], ["accepted", 4, 1])

    def test_only_a_coherent_node_accepts_a_token(self):
        node, mesh = self.scripted()
        mesh.verify("ann")
        for response, reason in [
            (DROP, "unavailable"),
            ((503, {"reason": "blind"}), "blind"),
            ((202, {"pending": True}), "unavailable"),
            (node.accept({"token": "ann", "claim_pointers": []}, stale=True, blind=True), "blind"),
            (rejection("wrong_type"), "invalid"),
        ]:
            node.respond = lambda _, response=response: response
            self.assertEqual(refresh(mesh, "ann"), reason)
        self.assertEqual(set(node.paths[1:]), {PATH})
        self.assertEqual((mesh.status().rejections["wrong_type"], outcome(mesh, "ann")), (1, "accepted"))

    def test_a_value_from_a_request_is_never_a_type_error(self):
        node, mesh = self.scripted()
        reasons = [refresh(mesh, value) for value in (None, "", 7, {}, "a\n")]
        self.assertEqual((reasons, node.requests), (["missing"] * 2 + ["invalid"] * 3, []))
        mesh.close()
        self.assertEqual(refresh(mesh, "ann"), "closed")

    def test_a_revocation_overtakes_a_response(self):
        node, mesh = self.scripted()
        release = node.hold()
        with ThreadPoolExecutor() as pool:
            results = pool.map(refresh, [mesh] * 2, ["ann", "ben"])
            try:
                eventually(lambda: len(node.requests) == 2)
                mesh.sign_out(subject="ann")
                node.deliver(mesh, claims=["/org"], marks=[mark("/orgben")])
            finally:
                release.set()
        self.assertEqual(list(results), ["revoked", "revoked"])

    def test_a_wrong_address_is_skipped(self):
        wrong, right, mesh = self.pair()
        wrong.respond = lambda _: (404, {})
        self.assertEqual(refresh(mesh, "ann"), "accepted")
        right.respond = wrong.respond
        with self.assertRaisesRegex(Refused, "the address has no path") as raised:
            mesh.verify_refresh_token("ann")
        self.assertEqual((raised.exception.reason, mesh.status().ready), ("unavailable", True))


class CheckTest(NodeTestCase):
    def setUp(self):
        self.node, self.mesh = self.scripted()
        issuers = [["named", [[4, "/user_id"]], False, True], ["plain", [], False, True], ["provider", [[4, "/oid"]]]]
        self.node.deliver(self.mesh, issuers=issuers, lifetimes=[[0, 3600]])
        self.times = {"iat": int(time.time()), "exp": int(time.time()) + 60}

    def test_claims_that_a_sign_out_could_miss_are_rejected(self):
        for claims, message in [
            ({"user_id": 7}, "no iss"),
            ({"iss": "named", "sub": "ann"}, "ID at /user_id"),
            ({"iss": "named", "user_id": 1.5}, "ID at /user_id"),
            ({"iss": "named", "user_id": ""}, "ID at /user_id"),
            ({"iss": "plain", "user_id": 7}, "ID at /sub"),
            ({"iss": "plain", "sub": 7, "iat": None}, "need iat"),
            ({"iss": "plain", "sub": 7, "iat": "now"}, "need iat"),
        ]:
            with self.assertRaisesRegex(Refused, message):
                self.mesh.check("e30.a.b", {**self.times, **claims})
        self.assertEqual(judge(self.mesh, "e30.a.b", {"iss": "provider", "exp": self.times["exp"]}), "accepted")

    def test_the_named_claim_replaces_sub(self):
        def names(**claims):
            return scope_names(decode_base64url(KEY), IssuerRule("", ()), (), "e30.a.b", {"iss": "named", **claims})

        self.node.deliver(self.mesh, marks=[mark(name) for name in names(sub="7") - names()])
        for user, sub, expected in [(7, "8", "revoked"), (8, "7", "accepted")]:
            claims = {**self.times, "iss": "named", "user_id": user, "sub": sub}
            self.assertEqual(judge(self.mesh, f"e30.{user}.b", claims), expected)
