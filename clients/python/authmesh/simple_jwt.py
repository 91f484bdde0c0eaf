"""Tokens, serializers and middleware that add authmesh to Simple JWT's own checks. They read the setting `AUTHMESH`.

To combine a class with your own subclass, inherit from yours first.

For sliding tokens, change the issuer's claim rule to `/token_type=access or /token_type=sliding`. In `SIMPLE_JWT`, add
`SlidingToken` to `AUTH_TOKEN_CLASSES`, and name `TokenRefreshSlidingSerializer` in `SLIDING_TOKEN_REFRESH_SERIALIZER`.
"""

# The checks are in the tokens, not in a subclass of `JWTAuthentication`, which a view with its own authentication
# classes would bypass.
# The serializers have no docstrings, because drf-spectacular would publish them in the project's schema.

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from rest_framework.serializers import Serializer
from rest_framework_simplejwt import serializers, tokens
from rest_framework_simplejwt.exceptions import TokenError
from rest_framework_simplejwt.settings import api_settings

from ._adapters.simple_jwt_middleware import SignOutMiddleware, Unavailable
from ._claims import Claims
from ._errors import Refused
from .django import get_mesh

__all__ = [
    "AccessToken",
    "SignOutMiddleware",
    "SlidingToken",
    "TokenRefreshSerializer",
    "TokenRefreshSlidingSerializer",
    "TokenVerifySerializer",
    "Unavailable",
]


class _VerifiedToken(tokens.Token):
    #: The claims as the node has completed them. A new token has none.
    claims: Claims

    def verify(self, *args: Any, **kwargs: Any) -> None:
        super().verify(*args, **kwargs)
        self.claims = _call(get_mesh().verify, self.token or str(self))


class AccessToken(_VerifiedToken, tokens.AccessToken):
    """Raises `TokenError` for a signed-out token, and `Unavailable` if no node can tell."""


# Simple JWT's own base classes disagree about the type of `for_user`.
class SlidingToken(_VerifiedToken, tokens.SlidingToken):  # type: ignore[misc]
    """Like `AccessToken`, for a sliding token."""


class _RenewalSerializer(Serializer):
    _token_field: str
    _old_token: str | None = None

    def _verify_old_token(self, token: str) -> None:
        raise NotImplementedError

    def validate(self, attrs: dict[str, Any]) -> Any:
        self._old_token = token = attrs[self._token_field]
        # Simple JWT's own errors take precedence.
        self.token_class(token)
        # Fail before a rotation blacklists the user's only refresh token.
        self._verify_old_token(token)
        return super().validate(attrs)

    def run_validation(self, *args: Any, **kwargs: Any) -> Any:
        data = super().run_validation(*args, **kwargs)
        if self._old_token is None:
            raise ImproperlyConfigured(f"{type(self).__name__}.validate skips authmesh: call super().validate(attrs)")

        # A sign-out since the first check may have missed the new tokens, including those that a subclass has signed.
        self._verify_old_token(self._old_token)
        return data


class TokenRefreshSerializer(_RenewalSerializer, serializers.TokenRefreshSerializer):
    _token_field = "refresh"

    def _verify_old_token(self, token: str) -> None:
        _call(get_mesh().verify_refresh_token, token)


class TokenRefreshSlidingSerializer(_RenewalSerializer, serializers.TokenRefreshSlidingSerializer):
    _token_field = "token"

    def _verify_old_token(self, token: str) -> None:
        _call(get_mesh().verify, token, max_age=0, when_blind="deny")


class TokenVerifySerializer(serializers.TokenVerifySerializer):
    def validate(self, attrs: dict[str, Any]) -> Any:
        data = super().validate(attrs)

        mesh, token = get_mesh(), attrs["token"]
        is_refresh = tokens.UntypedToken(token).get(api_settings.TOKEN_TYPE_CLAIM) == tokens.RefreshToken.token_type
        _call(mesh.verify_refresh_token if is_refresh else mesh.verify, token)
        return data


def _call(verify: Callable[..., Claims], token: Any, **options: Any) -> Claims:
    try:
        return verify(token, **options)
    except Refused as error:
        raise (Unavailable(error) if error.status == 503 else TokenError(error.reason.description)) from error
