"""Tests tokens that an application signs itself: at the fake, at a node, and in a project with Simple JWT."""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from unittest import TestCase

import jwt
from support import judge, recipe

from authmesh import Refused, follow
from authmesh.testing import FakeMesh, OwnTokens

ROOT = Path(os.environ["MANUAL"]).parent
SCRIPT = [sys.executable, str(ROOT / "tests/support/tools/own_tokens.py")]
FIXTURE = json.loads((ROOT / "tests/e2e/fixtures/own-tokens.json").read_text())


class Suite:
    secret = "the fake does not check signatures"

    def sign(self, **changes):
        claims = {"iat": 0, "exp": 600, "user_id": 7, "token_type": "access", **changes}
        claims = {name: value for name, value in claims.items() if value is not None}
        times = {name: int(time.time()) + claims[name] for name in ("iat", "exp", "created") if name in claims}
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

    def test_check_needs_claims_that_a_sign_out_cannot_miss(self):
        token = self.sign(user_id=43, sub="the same for all")
        payload = jwt.decode(token, self.secret, ["HS256"])
        claims = {**payload, "iss": "orders"}
        incomplete = [payload, {**claims, "user_id": None}, {**claims, "iat": None}]
        self.assertEqual([judge(self.mesh, token, each) for each in incomplete], ["issuer", "invalid", "invalid"])
        self.assertEqual(judge(self.mesh, token, claims), "accepted")
        self.mesh.sign_out_user(claims)
        self.assertEqual(judge(self.mesh, token, claims), "revoked")


class FakeTest(Suite, TestCase):
    def setUp(self):
        settings = dict(FIXTURE["issuers"]["cases"])
        named_claims = settings.pop("named_claims")
        self.mesh = FakeMesh(named_claims=named_claims, own_tokens=OwnTokens("orders", "orders-api", **settings))

    def test_own_tokens_are_optional(self):
        self.assertEqual(self.codes(self.mesh.issue(), self.mesh.issue())[1], "invalid")
        self.assertEqual(self.mesh.verify(self.mesh.issue(sub="ann"))["sub"], "ann")
        self.mesh = FakeMesh()
        self.assertEqual(self.codes(*self.sign_in(41, 1)), ["invalid"] * 2)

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


SETTINGS = """
SIMPLE_JWT["SIGNING_KEY"] = os.environ.get("JWT_SECRET", SECRET_KEY)
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
"""
URLS = """
import secrets
from authmesh.django import get_mesh
from rest_framework.decorators import api_view
from rest_framework.response import Response
from rest_framework_simplejwt.serializers import TokenObtainPairSerializer
from rest_framework_simplejwt.views import TokenObtainPairView, TokenRefreshView

class SignInSerializer(TokenObtainPairSerializer):
    @classmethod
    def get_token(cls, user):
        token = super().get_token(user)
        token["sid"] = secrets.token_urlsafe()
        return token

@api_view(["POST"])
def sign_out(request, what):
    assert request.user.username == "ann"
    get_mesh().sign_out(token=request.data["token"]) if what == "token" else get_mesh().sign_out_session(request.auth)
    return Response(status=204)

urlpatterns += [
    path("sign-in", TokenObtainPairView.as_view(serializer_class=SignInSerializer)),
    path("refresh", TokenRefreshView.as_view()),
    path("sign-out-<what>", sign_out),
]
"""
TESTS = """
from authmesh.testing import FakeMesh, OwnTokens
from django.conf import settings
from django.contrib.auth.models import User
from rest_framework.test import APITestCase
from rest_framework_simplejwt.tokens import RefreshToken

class Test(APITestCase):
    def test_tokens_of_simple_jwt(self):
        own_tokens = OwnTokens("orders", refresh_rules=["/token_type=refresh"])
        mesh = FakeMesh(named_claims={"subject": "/user_id"}, own_tokens=own_tokens)
        token = RefreshToken.for_user(User.objects.create_user("cat"))
        refresh = lambda: self.client.post("/refresh", {"refresh": str(token)}).status_code
        with self.settings(AUTHMESH={**settings.AUTHMESH, "MESH": mesh}):
            self.assertEqual(refresh(), 200)
            self.client.post("/sign-out", HTTP_AUTHORIZATION=f"Bearer {token.access_token}")
            self.assertEqual(refresh(), 401)
            mesh.go_blind()
            self.assertEqual(refresh(), 503)
"""
SET_UP = """
from django.contrib.auth.models import User
from django.core.management import call_command

call_command("migrate", verbosity=0)
for name in ("ann", "ben"):
    User.objects.create_user(name, password=name)
"""


class SimpleJwtTest(TestCase):
    """Follows the manual's page for Django in a project from `django-admin startproject`."""

    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(cls.folder.cleanup)
        cls.run_command(sys.executable, "-m", "django", "startproject", "shop", ".")
        for name, markers, rest in [
            ("settings", ["MIDDLEWARE", "SIMPLE_JWT"], SETTINGS),
            ("views", ["APIView"], ""),
            ("tokens", ["verify_refresh_token"], ""),
            ("urls", ["urlpatterns"], URLS),
            ("tests", [], TESTS),
        ]:
            with Path(cls.folder.name, f"shop/{name}.py").open("a") as file:
                file.writelines([*(recipe(marker, "django.md") for marker in markers), rest])

    @classmethod
    def run_command(cls, *command):
        result = subprocess.run(command, cwd=cls.folder.name, capture_output=True, text=True)
        assert result.returncode == 0, result.stderr
        return result.stderr

    def test_a_sign_out_holds_on_two_instances(self):
        self.run_command(sys.executable, "manage.py", "shell", "-c", SET_UP)
        # gunicorn writes into the home folder.
        gunicorn = ["env", f"HOME={self.folder.name}", sys.executable, "-m", "gunicorn", "-b127.0.0.1:0", "shop.wsgi"]
        self.run_command(*SCRIPT, "service", "user_id", *gunicorn)

    def test_the_fake_takes_the_tokens(self):
        self.assertIn("Ran 1 test", self.run_command(sys.executable, "manage.py", "test"))
