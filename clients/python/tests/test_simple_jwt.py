"""Follows the manual's recipe for Simple JWT in a project from `django-admin startproject`."""

from __future__ import annotations

import sys
from unittest import TestCase

from django_project import OWN_TOKENS_SCRIPT, Project, read_script, start_node
from support import recipe

SETTINGS = """
import os
INSTALLED_APPS += ["rest_framework_simplejwt.token_blacklist"]
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
ALLOWED_HOSTS = ["*"]
REST_FRAMEWORK = {
    "DEFAULT_AUTHENTICATION_CLASSES": ["rest_framework_simplejwt.authentication.JWTAuthentication"],
    "DEFAULT_PERMISSION_CLASSES": ["rest_framework.permissions.IsAuthenticated"],
}
SIMPLE_JWT = {
    "SIGNING_KEY": os.environ.get("JWT_SECRET", SECRET_KEY),
    "AUTH_HEADER_TYPES": ["Bearer", "JWT"],
    "AUTH_TOKEN_CLASSES": [f"rest_framework_simplejwt.tokens.{kind}Token" for kind in ("Access", "Sliding")],
    "CHECK_REVOKE_TOKEN": True,
    "ROTATE_REFRESH_TOKENS": "ROTATE" in os.environ,
    "BLACKLIST_AFTER_ROTATION": True,
}
"""
SLIDING_SETTINGS = """
SIMPLE_JWT["AUTH_TOKEN_CLASSES"] += ["authmesh.simple_jwt.SlidingToken"]
SIMPLE_JWT["SLIDING_TOKEN_REFRESH_SERIALIZER"] = "authmesh.simple_jwt.TokenRefreshSlidingSerializer"
"""
COPY_SETTINGS = """
from shop.settings import *
INSTALLED_APPS.remove("authmesh.apps.SimpleJwtConfig")
SIMPLE_JWT |= {
    "AUTH_TOKEN_CLASSES": ["shop.tokens.AccessToken", "shop.tokens.SlidingToken"],
    "TOKEN_REFRESH_SERIALIZER": "shop.tokens.TokenRefreshSerializer",
    "TOKEN_VERIFY_SERIALIZER": "shop.tokens.TokenVerifySerializer",
    "SLIDING_TOKEN_REFRESH_SERIALIZER": "shop.tokens.TokenRefreshSlidingSerializer",
}
"""
HALF_SETTINGS = """
from shop.before import *
INSTALLED_APPS += ["authmesh.apps.SimpleJwtConfig"]
REST_FRAMEWORK["DEFAULT_AUTHENTICATION_CLASSES"] = ["shop.authentication.JWTAuthentication"]
"""
# REST framework imports this module while it imports its views, which must not cause a cycle.
AUTHENTICATION = """
from authmesh.simple_jwt import AccessToken
from rest_framework_simplejwt.authentication import JWTAuthentication
"""
SERIALIZERS = """
from rest_framework_simplejwt.serializers import TokenRefreshSerializer

class ShopRefreshSerializer(TokenRefreshSerializer):
    def validate(self, attrs):
        return {**super().validate(attrs), "ticket": self.sign_ticket()}

    def sign_ticket(self):
        return "signed"
"""
URLS = """
import secrets
from authmesh.rest_framework import has_token
from authmesh.simple_jwt import AccessToken
from django.http import JsonResponse, StreamingHttpResponse
from django.views.decorators.cache import cache_page
from rest_framework.decorators import authentication_classes
from rest_framework.views import APIView
from rest_framework_simplejwt import exceptions, tokens, views
from rest_framework_simplejwt.authentication import JWTStatelessUserAuthentication
from rest_framework_simplejwt.serializers import TokenObtainPairSerializer
from shop.cookies import CookieRefreshSerializer

class SignInSerializer(TokenObtainPairSerializer):
    @classmethod
    def get_token(cls, user):
        token = super().get_token(user)
        token["sid"] = secrets.token_urlsafe()
        return token

@api_view(["POST"])
def sign_out_part(request, what):
    if what == "token":
        get_mesh().sign_out(token=request.data["token"])
    else:
        get_mesh().sign_out_session(request.auth.claims)
    return Response(status=204)

@api_view()
def orders(request):
    return Response([request.user.username, sorted(request.auth.payload)])

@api_view()
@authentication_classes([JWTStatelessUserAuthentication])
def stateless(request):
    return Response(request.user.id)

def plain(request):
    try:
        return JsonResponse({"type": tokens.AccessToken(request.headers.get("Authorization", "")[7:])["token_type"]})
    except exceptions.TokenError as error:
        return JsonResponse({"error": str(error)}, status=401)

@api_view()
def events(request):
    return StreamingHttpResponse(iter(lambda: "data: tick", None), content_type="text/event-stream")

class OwnRefreshView(APIView):
    permission_classes = []

    def post(self, request):
        serializer = CookieRefreshSerializer(data=request.data, context={"request": request})
        serializer.is_valid(raise_exception=True)
        return Response(serializer.validated_data)

refunds = orders.cls.as_view(permission_classes=[has_token(roles_any=["admin"], when_blind="deny")])

urlpatterns += [
    path("plain", plain),
    path("download", lambda request: JsonResponse(AccessToken(request.GET["token"]).payload)),
    path("open", api_view()(plain).cls.as_view(authentication_classes=[], permission_classes=[])),
    path("events", events),
    path("cached", cache_page(600)(orders)),
    path("refunds", cache_page(600)(refunds)),
    path("sign-in", views.TokenObtainPairView.as_view(serializer_class=SignInSerializer)),
    path("refresh", views.token_refresh),
    path("cookie", views.TokenRefreshView.as_view(serializer_class=CookieRefreshSerializer)),
    path("own-cookie", OwnRefreshView.as_view()),
    path("verify", views.token_verify),
    path("blacklist", views.token_blacklist),
    path("sliding", views.token_obtain_sliding),
    path("slide", views.token_refresh_sliding),
    path("orders", orders),
    path("stateless", stateless),
    path("sign-out", sign_out),
    path("sign-out-<what>", sign_out_part),
]
"""
TESTS = """
import time
from unittest import mock
from authmesh.rest_framework import verify_refresh_token
from authmesh.simple_jwt import AccessToken
from authmesh.testing import FakeMesh, OwnTokens
from django.contrib.auth.models import User
from django.core.cache import cache
from django.core.exceptions import ImproperlyConfigured
from rest_framework.exceptions import APIException
from rest_framework.test import APITestCase
from rest_framework_simplejwt.exceptions import TokenError
from rest_framework_simplejwt.tokens import RefreshToken
from shop.mixed import RefreshSerializer

class Test(APITestCase):
    def setUp(self):
        own_tokens = OwnTokens("orders", refresh_rules=["/token_type=refresh"])
        self.mesh = FakeMesh(named_claims={"subject": "/user_id"}, own_tokens=own_tokens)
        self.user = User.objects.create_user("cat", password="cat")
        self.token = str(RefreshToken.for_user(self.user))
        override = self.settings(AUTHMESH={"MESH": self.mesh})
        override.enable()
        self.addCleanup(override.disable)
        self.addCleanup(cache.clear)

    def sign_in(self, **claims):
        token = AccessToken.for_user(self.user)
        token.payload.update(claims)
        self.client.credentials(HTTP_AUTHORIZATION=f"Bearer {token}")
        return str(token)

    def get(self, *paths):
        return [self.client.get(path).status_code for path in paths]

    def refresh(self):
        return self.client.post("/refresh", {"refresh": self.token}).status_code

    def check_cache(self, path):
        token = self.sign_in()
        with self.assertNumQueries(1):
            self.assertEqual(self.get(path, path), [200, 200])
        self.mesh.revoke_token(token)
        self.assertEqual(self.get(path), [401])

    def test_cache_page_does_not_serve_a_signed_out_token(self):
        self.check_cache("/cached")

    def test_the_site_cache_does_not_serve_a_signed_out_token(self):
        update, fetch = (f"django.middleware.cache.{step}CacheMiddleware" for step in ("Update", "FetchFrom"))
        with self.modify_settings(MIDDLEWARE={"prepend": [update, fetch]}):
            self.assertRaises(ImproperlyConfigured, self.get, "/orders")
        with self.modify_settings(MIDDLEWARE={"prepend": update, "append": fetch}):
            self.check_cache("/orders")

    def test_a_stream_outlasts_its_token_but_not_a_sign_out(self):
        self.sign_in()
        stream = iter(self.client.get("/events"))
        # The watch starts with the first chunk.
        with mock.patch("time.time", return_value=time.time() + 86400):
            self.assertEqual(next(stream), b"data: tick")
        self.mesh.revoke(sub=self.user.pk)
        self.assertRaises(ConnectionResetError, next, stream)

    def test_only_a_public_path_sees_a_signed_out_token(self):
        token = self.sign_in()
        self.assertEqual(self.get("/plain", "/open"), [200, 200])
        self.mesh.revoke_token(token)
        self.assertEqual(self.get("/plain", "/open", "/unknown"), [401, 401, 401])
        with self.settings(AUTHMESH={"MESH": self.mesh, "PUBLIC_PATHS": ["/plain"]}):
            self.assertEqual(self.get("/plain"), [200])

    async def test_the_middleware_works_under_asgi(self):
        token = str(AccessToken.for_user(self.user))
        for status in (200, 401):
            response = await self.async_client.get("/plain", headers={"Authorization": f"Bearer {token}"})
            self.assertEqual(response.status_code, status)
            self.mesh.revoke_token(token)

    def test_padding_does_not_hide_a_signed_out_token(self):
        token = self.sign_in()
        self.mesh.revoke_token(token)
        self.client.credentials(HTTP_AUTHORIZATION=f"Bearer {token}=")
        self.assertEqual(self.get("/plain", "/orders"), [401, 401])

    def test_an_outage_admits_no_unknown_token_and_blocks_no_sign_in(self):
        self.sign_in()
        self.mesh.go_blind()
        self.assertEqual(self.get("/plain", "/orders"), [503, 503])
        self.assertEqual(self.client.post("/sign-in", {"username": "cat", "password": "cat"}).status_code, 200)
        self.sign_in(exp=1)
        self.assertEqual(self.get("/plain", "/orders"), [401, 401])

    def test_has_token_applies_its_options_to_every_request(self):
        self.assertEqual(self.get("/refunds"), [401])
        for role, status in [("clerk", 403), ("admin", 200)]:
            self.sign_in(roles=[role])
            self.assertEqual(self.get("/refunds"), [status])
        self.mesh.go_blind()
        self.assertEqual(self.get("/orders", "/refunds"), [200, 503])

    def test_an_outage_does_not_use_up_a_refresh_token(self):
        self.mesh.go_blind()
        response = self.client.post("/refresh", {"refresh": self.token})
        self.assertEqual((response.status_code, response.get("Retry-After")), (503, "1"))
        self.mesh.recover()
        self.assertEqual([self.refresh(), self.refresh()], [200, 401])

    def test_a_wrong_setting_of_the_node_does_not_use_up_a_refresh_token(self):
        with self.settings(AUTHMESH={"MESH": FakeMesh(own_tokens=OwnTokens("orders", max_token_lifetime=60))}):
            self.assertEqual(self.refresh(), 401)
        self.assertEqual(self.refresh(), 200)

    def test_code_that_reads_a_token_gets_the_usual_error(self):
        token = str(AccessToken.for_user(self.user))
        self.mesh.revoke_token(token)
        self.assertRaisesRegex(TokenError, "revoked", AccessToken, token)

    def test_a_sign_out_during_a_refresh_withholds_the_new_tokens(self):
        with mock.patch.object(RefreshToken, "blacklist", lambda _: self.mesh.revoke(sub=self.user.pk)):
            self.assertEqual(self.refresh(), 401)

    def test_a_subclass_keeps_its_result_unless_a_sign_out_overtakes_it(self):
        serializer = RefreshSerializer(data={"refresh": self.token})
        serializer.is_valid(raise_exception=True)
        self.assertEqual(serializer.validated_data["ticket"], "signed")

        serializer = RefreshSerializer(data=serializer.validated_data)
        serializer.sign_ticket = lambda: self.mesh.revoke(sub=self.user.pk)
        self.assertRaisesRegex(TokenError, "revoked", serializer.is_valid)

    def refresh_by_cookie(self, make_token):
        statuses = []
        for path in ("/cookie", "/own-cookie"):
            self.client.cookies["refresh"] = make_token()
            statuses.append(self.client.post(path).status_code)
        return statuses

    def test_a_refresh_token_in_a_cookie_works_until_a_sign_out(self):
        self.assertEqual(self.refresh_by_cookie(lambda: RefreshToken.for_user(self.user)), [200, 200])
        self.mesh.revoke_token(self.token)
        self.assertEqual(self.refresh_by_cookie(lambda: self.token), [401, 401])

    def test_a_missing_or_malformed_cookie_is_rejected(self):
        self.assertEqual(self.refresh_by_cookie(lambda: ""), [401, 401])
        self.assertEqual(self.refresh_by_cookie(lambda: "malformed"), [401, 401])

    def test_a_sign_out_during_a_refresh_by_cookie_is_no_server_error(self):
        self.client.cookies["refresh"] = self.token
        with mock.patch.object(RefreshToken, "blacklist", lambda _: self.mesh.revoke(sub=self.user.pk)):
            self.assertEqual(self.client.post("/own-cookie").status_code, 401)

    def test_a_refresh_by_cookie_reports_an_outage(self):
        self.mesh.go_blind()
        self.assertEqual(self.refresh_by_cookie(lambda: self.token), [503, 503])

    def test_a_subclass_that_skips_super_renews_nothing(self):
        serializer = RefreshSerializer(data={"refresh": self.token})
        serializer.validate = lambda attrs: {"access": "unchecked"}
        self.assertRaisesRegex(ImproperlyConfigured, "call super", serializer.is_valid)

    def test_a_plain_view_that_reads_a_token_reports_an_outage(self):
        self.mesh.go_blind()
        self.assertEqual(self.get(f"/download?token={AccessToken.for_user(self.user)}"), [503])

    def test_the_adapters_own_call_raises_api_exceptions(self):
        self.assertEqual(verify_refresh_token(self.token)["sub"], str(self.user.pk))
        for change, status in [(lambda: self.mesh.revoke_token(self.token), 401), (self.mesh.go_blind, 503)]:
            change()
            with self.assertRaises(APIException) as caught:
                verify_refresh_token(self.token)
            self.assertEqual(caught.exception.status_code, status)
"""


class SimpleJwtTest(TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.project = Project(
            cls,
            before=[SETTINGS],
            settings=["from shop.before import *\n", recipe("SIMPLE_JWT", "django.md"), SLIDING_SETTINGS],
            copied=[COPY_SETTINGS],
            half=[HALF_SETTINGS],
            authentication=[AUTHENTICATION],
            serializers=[SERIALIZERS],
            mixed=[recipe("ShopRefreshSerializer", "django.md")],
            cookies=[recipe("CookieRefreshSerializer", "django.md")],
            tokens=[read_script("simple_jwt_copy.py")],
            urls=[recipe("api_view", "django.md"), URLS],
            tests=[TESTS],
            test_checks=[read_script("simple_jwt_checks.py")],
        )

    def test_the_responses_differ_only_for_signed_out_tokens(self) -> None:
        with start_node("simple_jwt") as variables:
            before, after, copied = (
                self.project.report("simple_jwt_requests.py", settings, ROTATE="1", **variables)
                for settings in ("before", "settings", "copied")
            )

        self.assertEqual(copied, after)
        self.assertEqual(after["valid refresh at /orders"]["status"], 401)
        self.assertEqual(after["expired access in the header of /refresh"]["status"], 200)
        self.assertEqual(after["old-password access at /orders"]["body"]["code"], "password_changed")

        paths = {
            "access": ["/orders", "/orders as JWT", "/stateless", "/plain", "/verify"],
            "refresh": ["/refresh", "/verify"],
            "sliding": ["/orders", "/orders as JWT", "/stateless", "/verify", "/slide"],
        }
        signed_out = {f"signed-out {kind} at {path}" for kind in paths for path in paths[kind]}
        self.assertEqual({name for name in before if before[name] != after[name]}, signed_out)
        for name in signed_out:
            outcome = (before[name]["status"], after[name]["status"], after[name]["body"]["code"])
            self.assertEqual(outcome, (200, 401, "token_not_valid"), name)

    def test_a_sign_out_holds_on_two_instances(self) -> None:
        gunicorn = [sys.executable, "-m", "gunicorn", "-b127.0.0.1:0", "shop.wsgi"]
        # gunicorn writes into the home folder.
        self.project.run(*OWN_TOKENS_SCRIPT, "service", "user_id", "env", f"HOME={self.project.folder}", *gunicorn)

    def test_the_recipe_with_the_fake(self) -> None:
        self.assertIn("Ran 28 tests", self.project.run(sys.executable, "manage.py", "test", ROTATE="1").stderr)

    def test_the_system_checks_name_each_missing_setting(self) -> None:
        errors = self.project.check("half")
        for expected in (
            'SIMPLE_JWT["TOKEN_REFRESH_SERIALIZER"] to "authmesh.simple_jwt.TokenRefreshSerializer"',
            'SIMPLE_JWT["TOKEN_VERIFY_SERIALIZER"] to "authmesh.simple_jwt.TokenVerifySerializer"',
            'SIMPLE_JWT["SLIDING_TOKEN_REFRESH_SERIALIZER"] to "authmesh.simple_jwt.TokenRefreshSlidingSerializer"',
            'replace it with "authmesh.simple_jwt.AccessToken"',
            'replace it with "authmesh.simple_jwt.SlidingToken"',
            'Add "authmesh.simple_jwt.SignOutMiddleware"',
            "identified 6 issues",
        ):
            self.assertIn(expected, errors)

    def test_a_project_with_copied_classes_passes_the_system_checks(self) -> None:
        self.assertEqual(self.project.check("copied"), "")
