"""Tests the system checks. `test_simple_jwt.py` runs this in a project that has the recipe's settings."""

from typing import Any
from unittest import mock

from django.core.checks import run_checks
from django.test import SimpleTestCase
from django.urls import include, path
from django.views.decorators.cache import never_cache
from rest_framework.generics import GenericAPIView
from rest_framework_simplejwt import serializers, tokens, views
from rest_framework_simplejwt.settings import api_settings
from shop.mixed import RefreshSerializer
from shop.serializers import ShopRefreshSerializer

from authmesh import simple_jwt


def refresh_view(serializer: type) -> Any:
    return views.TokenRefreshView.as_view(serializer_class=serializer)


class CheckTest(SimpleTestCase):
    def check(self, *routes: Any) -> list[Any]:
        with self.settings(ROOT_URLCONF=routes):
            return run_checks(tags=["security"])

    def test_our_serializer_and_a_mixed_one_pass(self) -> None:
        self.assertEqual(self.check(path("a", views.token_refresh), path("b", refresh_view(RefreshSerializer))), [])

    def test_a_nested_and_decorated_view_is_named(self) -> None:
        view = never_cache(refresh_view(serializers.TokenRefreshSerializer))
        (error,) = self.check(path("api/<version>/", include([path("renew", view)])))
        self.assertIn("'api/<version>/renew'", error.msg)
        self.assertIn("serializer_class to authmesh.simple_jwt.TokenRefreshSerializer", error.hint)

    def test_a_subclass_is_found_in_any_view(self) -> None:
        class Chooser(views.TokenRefreshView):
            def get_serializer_class(self) -> type:
                return ShopRefreshSerializer

        for view in (Chooser.as_view(), GenericAPIView.as_view(serializer_class=ShopRefreshSerializer)):
            (error,) = self.check(path("renew", view))
            self.assertIn(".ShopRefreshSerializer, authmesh.simple_jwt.TokenRefreshSerializer)", error.hint)

    def test_the_hint_for_a_subclass_says_what_a_cookie_needs(self) -> None:
        (error,) = self.check(path("renew", refresh_view(ShopRefreshSerializer)))
        self.assertRegex(error.hint, "cookie.*TokenError")

    def test_a_view_that_needs_a_request_counts_with_its_declared_serializer(self) -> None:
        class Versioned(views.TokenRefreshView):
            def get_serializer_class(self) -> type:
                return RefreshSerializer if self.request.version else super().get_serializer_class()

        skipping = Versioned.as_view(serializer_class=ShopRefreshSerializer)
        (error,) = self.check(path("new", Versioned.as_view()), path("old", skipping))
        self.assertIn("'old'", error.msg)

    def test_our_class_must_be_the_last_base(self) -> None:
        class Reversed(simple_jwt.TokenRefreshSerializer, ShopRefreshSerializer):
            pass

        (error,) = self.check(path("renew", refresh_view(Reversed)))
        self.assertIn("the last base class", error.hint)

    def test_an_own_token_class_must_mix_ours_in(self) -> None:
        class ShopToken(tokens.AccessToken):
            pass

        class MixedToken(ShopToken, simple_jwt.AccessToken):
            pass

        with mock.patch.object(api_settings, "AUTH_TOKEN_CLASSES", [ShopToken, MixedToken]):
            (error,) = self.check()
        self.assertIn(".ShopToken, authmesh.simple_jwt.AccessToken)", error.hint)

    def test_only_the_first_of_two_equal_routes_counts(self) -> None:
        ours, theirs = path("renew", views.token_refresh), path("renew", refresh_view(ShopRefreshSerializer))
        self.assertEqual(self.check(ours, theirs), [])
        self.assertEqual(len(self.check(theirs, ours)), 1)
