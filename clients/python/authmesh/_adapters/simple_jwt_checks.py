"""Django system checks for a half-installed recipe for Simple JWT."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from django.conf import settings
from django.core.checks import Error
from django.urls import URLResolver, get_resolver
from django.utils.module_loading import import_string
from rest_framework_simplejwt import serializers, tokens
from rest_framework_simplejwt.settings import api_settings

from .. import simple_jwt
from .django_cache import middleware_classes
from .django_views import attribute_of, class_of, inherits_from, path_of

_VIEWS = "rest_framework_simplejwt.views"
_DJ_REST_AUTH_HINT = (
    'Include "authmesh.dj_rest_auth" instead of "dj_rest_auth.urls". If you route this view yourself, pass '
    "serializer_class=authmesh.dj_rest_auth.CookieTokenRefreshSerializer to as_view()."
)
_SUBCLASS_HINT = (
    "Make sure that validate passes the token to super().validate(attrs), also if it comes from a cookie, and that "
    "TokenError is converted to InvalidToken."
)


class _Replacement(NamedTuple):
    view: str
    setting: str
    theirs: type
    ours: type


_REPLACEMENTS = (
    _Replacement(
        f"{_VIEWS}.TokenRefreshView",
        "TOKEN_REFRESH_SERIALIZER",
        serializers.TokenRefreshSerializer,
        simple_jwt.TokenRefreshSerializer,
    ),
    _Replacement(
        f"{_VIEWS}.TokenRefreshSlidingView",
        "SLIDING_TOKEN_REFRESH_SERIALIZER",
        serializers.TokenRefreshSlidingSerializer,
        simple_jwt.TokenRefreshSlidingSerializer,
    ),
    _Replacement(
        f"{_VIEWS}.TokenVerifyView",
        "TOKEN_VERIFY_SERIALIZER",
        serializers.TokenVerifySerializer,
        simple_jwt.TokenVerifySerializer,
    ),
)


def check_views(**_: object) -> list[Any]:
    if not getattr(settings, "ROOT_URLCONF", None):
        return []

    # Of two equal routes, Django uses the first.
    views: dict[str, Any] = {}
    for route, view in _walk(get_resolver().url_patterns):
        views.setdefault(route, view)

    return [
        Error(f"The view at '{route}' would skip authmesh.", hint, path_of(class_of(view)), "authmesh.E001")
        for route, view in views.items()
        if (hint := _find_fix(view))
    ]


def check_settings(**_: object) -> list[Any]:
    errors = []
    for cls in api_settings.AUTH_TOKEN_CLASSES:
        if not issubclass(cls, (simple_jwt.AccessToken, simple_jwt.SlidingToken)):
            ours = simple_jwt.SlidingToken if issubclass(cls, tokens.SlidingToken) else simple_jwt.AccessToken
            is_stock = cls.__module__ == tokens.__name__
            replacement = f'"{path_of(ours)}"' if is_stock else f"a class Token({path_of(cls)}, {path_of(ours)})"
            hint = f'In SIMPLE_JWT["AUTH_TOKEN_CLASSES"], replace it with {replacement}.'
            errors.append(Error("This token class would skip authmesh.", hint, path_of(cls), "authmesh.E002"))

    if not any(issubclass(cls, simple_jwt.SignOutMiddleware) for cls in middleware_classes()):
        hint = 'Add "authmesh.simple_jwt.SignOutMiddleware" to MIDDLEWARE.'
        errors.append(Error("Cached pages and event streams would skip authmesh.", hint, id="authmesh.E003"))
    return errors


def _walk(patterns: Iterable[Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for each in patterns:
        route = prefix + str(each.pattern).removeprefix("^")
        if isinstance(each, URLResolver):
            yield from _walk(each.url_patterns, route)
        elif hasattr(each, "callback"):
            yield route, each.callback


def _find_fix(view: Any) -> str | None:
    """What to write, if the view refreshes or verifies a token without authmesh."""
    serializer = _find_serializer(view)
    if not isinstance(serializer, type):
        return None

    matches = [each for each in _REPLACEMENTS if issubclass(serializer, each.theirs)]
    matches += [each for each in _REPLACEMENTS if inherits_from(class_of(view), each.view)]
    if not matches:
        return None
    _, setting, theirs, ours = matches[0]

    if issubclass(serializer, ours):
        # A `validate` after ours could read the token from a cookie, too late for our check.
        later = serializer.__mro__[serializer.__mro__.index(ours) : serializer.__mro__.index(theirs)]
        is_last = all(issubclass(ours, base) for base in later if "validate" in vars(base))
        return None if is_last else f"Make {path_of(ours)} the last base class of {path_of(serializer)}."

    if path_of(serializer) == "dj_rest_auth.jwt_auth.CookieTokenRefreshSerializer":
        return _DJ_REST_AUTH_HINT
    if serializer is not theirs:
        replacement = f"class Serializer({path_of(serializer)}, {path_of(ours)}): pass"
        return f"{_SUBCLASS_HINT} Then replace its serializer with: {replacement}"
    if attribute_of(view, "serializer_class"):
        return f"Set its serializer_class to {path_of(ours)}."
    return f'Set SIMPLE_JWT["{setting}"] to "{path_of(ours)}".'


def _find_serializer(view: Any) -> Any:
    declared = attribute_of(view, "serializer_class")
    if not inherits_from(class_of(view), f"{_VIEWS}.TokenViewBase"):
        return declared

    try:
        return view.cls(**view.initkwargs).get_serializer_class()
    except Exception:
        # A project's own method may need a request. Simple JWT keeps the value of its setting in this attribute.
        default = attribute_of(view, "_serializer_class")
        return declared or (default and import_string(default))
