"""Follows the manual's recipe for dj-rest-auth. `cargo xtask frameworks` runs this."""

from __future__ import annotations

import os
from typing import Any
from unittest import TestCase

import libraries
from django_project import Project, start_node
from support import recipe

SETTINGS = """
import os
INSTALLED_APPS += ["dj_rest_auth", "rest_framework_simplejwt.token_blacklist"]
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "shop.their_urls"
REST_FRAMEWORK = {"DEFAULT_AUTHENTICATION_CLASSES": ["dj_rest_auth.jwt_auth.JWTCookieAuthentication"]}
SIMPLE_JWT = {
    "SIGNING_KEY": os.environ.get("JWT_SECRET", SECRET_KEY),
    "ROTATE_REFRESH_TOKENS": True,
    "BLACKLIST_AFTER_ROTATION": True,
}
REST_AUTH = {"USE_JWT": True, "TOKEN_MODEL": None, "JWT_AUTH_HTTPONLY": False}
if os.environ.get("TOKENS_IN") == "cookies":
    REST_AUTH |= {"JWT_AUTH_COOKIE": "access", "JWT_AUTH_REFRESH_COOKIE": "refresh", "JWT_AUTH_HTTPONLY": True}
"""
URLS = """
from django.http import JsonResponse, StreamingHttpResponse
from django.urls import include
from django.views.decorators.cache import cache_page
from django.views.decorators.vary import vary_on_headers

@cache_page(600)
@vary_on_headers("Authorization", "Cookie")
@api_view()
def public(request):
    return Response({"user": request.user.username})

@api_view()
def events(request):
    return StreamingHttpResponse(iter(lambda: "data: tick", None), content_type="text/event-stream")

urlpatterns += [
    path("public", public),
    path("events", events),
    path("plain", lambda _: JsonResponse({})),
    path("sign-out", sign_out),
]
"""
THEIR_URLS = 'urlpatterns += [path("auth/", include("dj_rest_auth.urls"))]'
NEED_A_TOKEN = [
    "/auth/user/",
    "/auth/password/change/",
    "/auth/token/refresh/",
    "/auth/token/refresh",
    "/auth/token/verify/",
]


def changed_statuses(before: dict[str, Any], after: dict[str, Any]) -> dict[str, int]:
    """The new status at each path whose response differs in any way."""
    return {path: after[path]["status"] for path in before if before[path] != after[path]}


class DjRestAuthTest(TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        os.environ["PYTHONPATH"] += f"{os.pathsep}{libraries.for_dj_rest_auth()}"
        cls.project = Project(
            cls,
            before=[SETTINGS],
            half=["from shop.before import *\n", recipe("SIMPLE_JWT", "django.md")],
            settings=["from shop.half import *\n", 'ROOT_URLCONF = "shop.our_urls"'],
            urls=[recipe("api_view", "django.md"), URLS],
            their_urls=["from shop.urls import *\n", THEIR_URLS],
            our_urls=["from shop.urls import *\n", recipe("dj_rest_auth", "django.md")],
        )

    def compare(self, tokens_in: str, signed_out: dict[str, int], unavailable: list[str]) -> dict[str, Any]:
        """The arguments list what changes besides the paths that need a token. Returns the new responses."""
        with start_node("user_id") as variables:
            before, after = (
                self.project.report("dj_rest_auth_requests.py", settings, TOKENS_IN=tokens_in, **variables)
                for settings in ("before", "settings")
            )

        self.assertEqual({response["status"] for response in after["valid"].values()}, {200})
        self.assertEqual(after["swapped"]["/auth/user/"]["status"], 401)
        for state in before:
            expected = {**dict.fromkeys(NEED_A_TOKEN, 401), **signed_out} if state == "signed-out" else {}
            self.assertEqual(changed_statuses(before[state], after[state]), expected, state)

        expected = dict.fromkeys([*NEED_A_TOKEN, "/auth/logout/", *unavailable], 503)
        self.assertEqual(changed_statuses(after["valid"], after["outage"]), expected)
        return after

    def test_with_cookies_only_sign_outs_and_outages_change_a_response(self) -> None:
        after = self.compare("cookies", signed_out={"/public": 200}, unavailable=["/public"])
        self.assertEqual(after["signed-out"]["/public"]["body"], {"user": ""})

    def test_without_cookies_only_sign_outs_and_outages_change_a_response(self) -> None:
        self.compare("header", signed_out={"/public": 401, "/plain": 401}, unavailable=["/public", "/plain"])

    def test_the_system_check_names_the_refresh_view_until_it_is_replaced(self) -> None:
        errors = self.project.check("half")
        self.assertIn("The view at 'auth/token/refresh/?$' would skip authmesh", errors)
        self.assertIn('Include "authmesh.dj_rest_auth" instead', errors)
        self.assertEqual(self.project.check("settings"), "")
