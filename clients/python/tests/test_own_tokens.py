"""Tests tokens that an application signs itself, at the fake and at a node."""

import asyncio
import json
import os
import subprocess
import sys
import time
from functools import partial
from itertools import product
from pathlib import Path
from unittest import TestCase
from uuid import uuid4

import jwt
from support import judge

from authmesh import Refused, SignOutError, follow
from authmesh._stream.names import IssuerRule, scope_names
from authmesh.testing import FakeMesh, OwnTokens

DAY = 86400
ROOT = Path(os.environ["MANUAL"]).parent
SCRIPT = [sys.executable, str(ROOT / "tests/support/tools/own_tokens.py")]
FIXTURE = json.loads((ROOT / "tests/e2e/fixtures/own-tokens.json").read_text())


class Suite:
    secret = "the fake does not check signatures"

    def sign(self, **changes):
        claims = {"iat": 0, "exp": 600, "user_id": 7, "token_type": "access", **changes}
        claims = {name: value for name, value in claims.items() if value is not None}
        now = int(time.time())
        times = {name: now + claims[name] for name in ("iat", "exp", "created") if name in claims}
        return jwt.encode({**claims, **times}, self.secret)

    def sign_in(self, user, session):
        return [self.sign(user_id=user, login={"id": session}, token_type=kind) for kind in ("access", "refresh")]

    def codes(self, access, refresh, expected_claims=()):
        """The code of each rejection, or an empty string."""
        codes = []
        for call, token in [(self.mesh.verify, access), (self.mesh.verify_refresh_token, refresh)]:
            try:
                claims = call(token)
            except Refused as error:
                codes.append(error.code)
            else:
                codes.append("")
                self.assertEqual({name: claims.get(name) for name in expected_claims}, dict(expected_claims))
                self.assertEqual(judge(self.mesh, token, claims), "accepted")
        return codes

    def test_the_shared_cases(self):
        for case in FIXTURE["cases"]:
            with self.subTest(case["changes"]):
                token = self.sign(**case["changes"])
                self.assertEqual(self.codes(token, token, case.get("claims", {})), [case["access"], case["refresh"]])

    def test_both_tokens_expire(self):
        tokens = (self.sign(iat=-200, exp=-100, token_type=kind) for kind in ("access", "refresh"))
        self.assertEqual(self.codes(*tokens), ["expired"] * 2)

    def test_sign_outs_cover_both_tokens_and_spare_the_next_sign_in(self):
        phone, laptop, unseen, bystander = map(self.sign_in, [41, 41, 41, 42], range(4))
        self.mesh.sign_out_session(self.mesh.verify(phone[0]))
        self.assertEqual([self.codes(*phone), self.codes(*laptop)], [["revoked"] * 2, [""] * 2])
        claims = asyncio.run(self.mesh.verify_refresh_token_async(laptop[1]))
        self.mesh.sign_out(token=laptop[1])
        self.assertEqual(self.codes(*laptop), ["", "revoked"])
        self.mesh.sign_out_user(claims)
        renewed = self.sign_in(41, 4)
        self.assertEqual(
            [self.codes(*each) for each in (renewed, unseen, bystander)], [[""] * 2, ["revoked"] * 2, [""] * 2]
        )
        asyncio.run(self.mesh.sign_out_user_async(claims))
        self.assertEqual([self.codes(*self.sign_in(41, 5)), self.codes(*renewed)], [[""] * 2, ["revoked"] * 2])

    def test_an_id_may_be_an_integer_or_a_uuid(self):
        user, session = uuid4(), uuid4()
        phone, laptop, other = map(self.sign_in, [0, 0, str(user)], [11, str(session), 13])
        self.mesh.sign_out(subject=0, except_session=session)
        self.assertEqual([self.codes(*phone), self.codes(*laptop)], [["revoked"] * 2, [""] * 2])
        self.mesh.sign_out(session=session)
        asyncio.run(self.mesh.sign_out_async(subject=user))
        self.assertEqual([self.codes(*laptop), self.codes(*other)], [["revoked"] * 2] * 2)

    def test_check_needs_claims_that_a_sign_out_cannot_miss(self):
        token = self.sign(user_id=43, sub="the same for all")
        payload = jwt.decode(token, self.secret, ["HS256"])
        claims = {**payload, "iss": "orders"}
        incomplete = [payload, {**claims, "user_id": None}, {**claims, "iat": None}]
        self.assertEqual([judge(self.mesh, token, each) for each in incomplete], ["issuer", "invalid", "invalid"])
        self.assertEqual(judge(self.mesh, token, claims), "accepted")
        self.mesh.sign_out_user(claims)
        self.assertEqual(judge(self.mesh, token, claims), "revoked")

    def test_check_takes_a_missing_session_from_the_token(self):
        for session, trimmed in enumerate([{}, {"login": None}, {"login": {}}], 20):
            seen, unseen = (self.sign(login={"id": session}, jti=jti) for jti in "ab")
            now = int(time.time())
            claims = {"iss": "orders", "user_id": 7, "iat": now, "exp": now + 600, **trimmed}
            self.assertEqual(judge(self.mesh, seen, claims), "accepted")
            self.mesh.sign_out(session=session)
            self.assertEqual([judge(self.mesh, token, claims) for token in (seen, unseen)], ["revoked"] * 2)

    def test_check_rejects_a_token_from_the_future(self):
        in_milliseconds = int(time.time()) * 999
        for ahead, expected in [(290, "accepted"), (400, "invalid"), (in_milliseconds, "invalid")]:
            token = self.sign(iat=ahead, exp=ahead + 600)
            claims = {**jwt.decode(token, options={"verify_signature": False}), "iss": "orders"}
            self.assertEqual(judge(self.mesh, token, claims), expected, ahead)

    def test_check_applies_both_values_of_a_replaced_claim(self):
        for number, (target, owner) in enumerate(product(["subject", "session"], ["token", "service"])):
            token = self.sign(user_id=f"token-{number}", login={"id": f"token-{number}"})
            replaced = {"iss": "orders", "user_id": f"service-{number}", "login": {"id": f"service-{number}"}}
            claims = {**jwt.decode(token, self.secret, ["HS256"]), **replaced}
            self.assertEqual(judge(self.mesh, token, claims), "accepted")
            self.mesh.sign_out(**{target: f"{owner}-{number}"})
            self.assertEqual(judge(self.mesh, token, claims), "revoked", (target, owner))

    def test_claims_without_iss_belong_to_the_issuer_that_omits_it(self):
        tokens = self.sign_in(44, 30)
        self.assertRaises(SignOutError, self.mesh.sign_out_user, {"sub": "44"})
        self.mesh.sign_out_user(jwt.decode(tokens[0], self.secret, ["HS256"]))
        self.assertEqual(self.codes(*tokens), ["revoked"] * 2)


class ScopeNamesTest(TestCase):
    def test_a_replaced_claim_keeps_the_names_of_the_payload(self):
        payload = {"iss": "provider", "sub": "ann", "jti": "1", "azp": "web", "org": {"teams": ["red"]}}
        replaced = {"iss": "provider", "sub": 7, "jti": "2", "client_id": "app", "org": {"teams": ["blue"]}}
        names = partial(scope_names, b"key", IssuerRule("", ()), ["/org/teams"], jwt.encode(payload, Suite.secret))
        self.assertLess(names(payload), names(replaced))


class FakeTest(Suite, TestCase):
    def setUp(self):
        settings = dict(FIXTURE["issuers"]["cases"], max_token_lifetime=DAY)
        named_claims = settings.pop("named_claims")
        self.mesh = FakeMesh(named_claims=named_claims, own_tokens=OwnTokens("orders", "orders-api", **settings))

    def test_own_tokens_are_optional(self):
        self.assertEqual(self.codes(self.mesh.issue(), self.mesh.issue())[1], "invalid")
        self.assertEqual(self.mesh.verify(self.mesh.issue(sub="ann"))["sub"], "ann")
        self.mesh = FakeMesh()
        self.assertEqual(self.codes(*self.sign_in(41, 1)), ["invalid"] * 2)

    def test_claims_without_iss_never_belong_to_a_provider(self):
        for mesh in (self.mesh, FakeMesh()):
            mesh.issue(iss="provider", sub="41")
            self.assertRaisesRegex(SignOutError, "no iss", mesh.sign_out_user, {"sub": "41", "user_id": 41})

    def test_the_limit_on_lifetimes_is_optional(self):
        token = self.sign(sub="ann", exp=30 * DAY)
        self.assertEqual(FakeMesh(own_tokens=OwnTokens("orders")).verify(token)["sub"], "ann")

    def test_watches_and_outages_apply(self):
        tokens, other = self.sign_in(41, 1), self.sign_in(42, 2)
        with self.mesh.watch(other[0]) as watch:
            self.assertIsNone(watch.reason)
            self.mesh.revoke(sub="42")
            self.assertEqual(watch.reason, "revoked")
        self.assertEqual(self.codes(*tokens), [""] * 2)
        self.mesh.go_blind()
        self.assertEqual(self.codes(*tokens), ["", "unavailable"])

    def test_a_mistake_in_the_settings_is_an_error(self):
        for settings in (
            "orders",
            OwnTokens(""),
            *(OwnTokens("a", max_token_lifetime=limit) for limit in (0, "24h", 7 * DAY + 1)),
            OwnTokens("a", claim_rules="/b"),
            OwnTokens("a", claim_rules=["b=c"]),
        ):
            self.assertRaises((TypeError, ValueError), FakeMesh, own_tokens=settings)


class NodeTest(Suite, TestCase):
    @classmethod
    def setUpClass(cls):
        script = subprocess.Popen([*SCRIPT, "node", "cases"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        cls.addClassCleanup(script.communicate)
        variables = json.loads(script.stdout.readline())
        cls.secret = variables["JWT_SECRET"]
        cls.mesh = follow(variables["AUTHMESH_URL"], variables["AUTHMESH_CLIENT"], variables["AUTHMESH_SECRET"])
        cls.addClassCleanup(cls.mesh.close)
        assert cls.mesh.ready(60)
