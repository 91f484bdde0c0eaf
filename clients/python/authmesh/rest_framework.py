"""Authentication and permissions for Django REST framework. They read the same setting as `authmesh.django`."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from django.core.exceptions import ObjectDoesNotExist
from rest_framework.authentication import BaseAuthentication, SessionAuthentication
from rest_framework.exceptions import APIException
from rest_framework.permissions import BasePermission
from rest_framework.request import ForcedAuthentication

from ._adapters.django_cache import bypass_outer_cache
from ._adapters.django_setting import ViewOptions, known_caller, load_setting, set_claims, unwrap
from ._adapters.guard import Guard
from ._adapters.options import Options
from ._adapters.vary import merge_vary
from ._arguments import parse_token
from ._claims import Claims, freeze, is_frozen
from ._errors import Reason, Refused

if TYPE_CHECKING:
    from typing_extensions import Unpack

# Django imports the packages of `INSTALLED_APPS` before any model or view.
if "drf_spectacular" in sys.modules:
    from ._adapters import spectacular  # noqa: F401

__all__ = ["AuthmeshAuthentication", "TokenUser", "has_token", "verify_refresh_token"]


class TokenUser:
    """A user without a row in the database, and without any of Django's permissions."""

    is_authenticated = is_active = True
    is_anonymous = is_staff = is_superuser = False

    def __init__(self, claims: Claims) -> None:
        self.claims = claims
        self.pk = self.id = self.username = claims.get("sub")

    def __str__(self) -> str:
        return str(self.pk)

    def has_perm(self, perm: str, obj: object = None) -> bool:
        return False

    def has_perms(self, perm_list: list[str], obj: object = None) -> bool:
        return not perm_list


class AuthmeshAuthentication(BaseAuthentication):
    """Puts the claims into `request.auth`. A request without a token is left to the view's permissions.

    With `IsAuthenticated` as the default permission, the middleware is needed only to close event streams.
    drf-spectacular's schema gets a bearer scheme named `authmesh`.
    """

    def get_user(self, claims: Claims) -> Any:
        """Returns `request.user`. Override this to load one of your own users.

        The response is 401 if the user is `None` or not active, or if this raises `DoesNotExist`.
        """
        return TokenUser(claims)

    def authenticate(self, request: Any) -> tuple[Any, Claims] | None:
        setting = load_setting()
        guard = setting.lenient_guard
        _add_vary(request, guard)
        inner = unwrap(request)

        try:
            caller = known_caller(inner) or guard.authenticate(inner.META)
        except Refused as error:
            if error.reason is Reason.MISSING and request.path_info in setting.public_paths:
                return None
            raise _Rejection(error) from error

        if caller and (caller.is_from_cookie or setting.enforces_csrf):
            SessionAuthentication().enforce_csrf(request)
        request._authmesh_caller = caller
        set_claims(request, caller)
        if caller is None:
            return None

        bypass_outer_cache(request, inner)
        try:
            user = self.get_user(caller.claims)
        except ObjectDoesNotExist:
            user = None
        # The permissions of REST framework leave this check to the authentication class.
        if user is None or not getattr(user, "is_active", True):
            raise _Rejection(guard.refuse_user())
        return user, caller.claims

    def authenticate_header(self, request: Any) -> str:
        return load_setting().guard.refuse_anonymous().headers["WWW-Authenticate"]


def has_token(**options: Unpack[Options]) -> Any:
    """Returns a permission class that requires a token, with these scopes and claims as well as the setting's.

    It checks the claims that a test passes to `force_authenticate` as `token`. The middleware and `require_token` do
    not see those claims.
    """
    rules = ViewOptions(options)

    class HasToken(BasePermission):
        def has_permission(self, request: Any, view: Any) -> bool:
            try:
                return _authorize(request, rules)
            except Refused as error:
                if error.status != 403:
                    raise _Rejection(error) from error
                # An exception would keep `|` from trying the other permission.
                self.message = error.reason.description
                self.code = error.code
                view.headers.update(error.headers)
                return False

    return HasToken


def verify_refresh_token(token: str | None) -> Claims:
    """Like `Mesh.verify_refresh_token`, but it raises the `APIException` for 401 or 503."""
    try:
        return load_setting().mesh.verify_refresh_token(token)
    except Refused as error:
        raise _Rejection(error) from error


def _authorize(request: Any, rules: ViewOptions) -> bool:
    if isinstance(request.successful_authenticator, AuthmeshAuthentication):
        if rules.authorize_known(request):
            return True
        environ = unwrap(request).META
    elif token := _find_simple_jwt(request.auth):
        bypass_outer_cache(request, unwrap(request))
        environ = {"HTTP_AUTHORIZATION": f"Bearer {token}"}
    else:
        return _authorize_forced(request, rules)

    _add_vary(request, rules.guard())
    return bool(rules.guard().authenticate(environ))


def _find_simple_jwt(auth: Any) -> str | None:
    """The token as it was sent, if Simple JWT has authenticated the request."""
    tokens = sys.modules.get("rest_framework_simplejwt.tokens")
    # Without the claims that our token classes add, the node may not know these tokens.
    if tokens and isinstance(auth, tokens.Token) and hasattr(auth, "claims"):
        return parse_token(auth.token)
    return None


def _authorize_forced(request: Any, rules: ViewOptions) -> bool:
    """Checks the claims that a test has passed as the `token` of `force_authenticate`."""
    claims = request.auth
    if not isinstance(request.successful_authenticator, ForcedAuthentication) or not isinstance(claims, Mapping):
        return False
    guard = rules.guard()
    if guard.requirements:
        # Unless they are frozen, the guard takes them for the result of a fallback.
        guard.authorize(claims if is_frozen(claims) else freeze(dict(claims)), guard.requirements)
    return True


def _add_vary(request: Any, guard: Guard) -> None:
    """The view merges this header with that of its response."""
    view = getattr(request, "parser_context", {}).get("view")
    if isinstance(headers := getattr(view, "headers", None), dict):
        headers["Vary"] = merge_vary(headers.get("Vary", ""), guard.vary)


class _Rejection(APIException):
    """Unlike `AuthenticationFailed`, it keeps its status and challenge whichever authentication class comes first."""

    def __init__(self, error: Refused) -> None:
        super().__init__(error.reason.description, error.code)
        self.status_code = error.status
        self.auth_header = error.headers.get("WWW-Authenticate")
        self.wait = int(error.headers.get("Retry-After", 0))
