"""Stops signed-out tokens where Simple JWT's token classes do not run, and lets their users sign in again."""

from __future__ import annotations

import math
from functools import cache, partial
from typing import Any, NoReturn

from django.conf import settings
from django.utils.deprecation import MiddlewareMixin
from jwt.utils import base64url_decode, base64url_encode
from rest_framework.exceptions import APIException
from rest_framework.permissions import AllowAny
from rest_framework_simplejwt.authentication import JWTAuthentication
from rest_framework_simplejwt.exceptions import InvalidToken, TokenError
from rest_framework_simplejwt.settings import api_settings
from rest_framework_simplejwt.tokens import UntypedToken

from .._errors import Reason, Refused
from ..rest_framework import _Rejection
from .django_cache import check_middleware_order
from .django_setting import load_setting
from .django_streams import watch_event_stream
from .django_views import attribute_of, class_of, find_view, inherits_from

_COOKIE_AUTHENTICATION = "dj_rest_auth.jwt_auth.JWTCookieAuthentication"


class Unavailable(_Rejection):
    """No node can tell whether a token is signed out. This `APIException` becomes a 503 with `Retry-After`."""


class SignOutMiddleware(MiddlewareMixin):
    """Keeps a signed-out token from views and cached pages, and ends its event streams.

    It authenticates nobody. A missing, expired or invalid token is left to the application. The response is 401
    for a signed-out token, and 503 if no node can tell. dj-rest-auth's cookie counts at views that have
    `JWTCookieAuthentication`.

    Some views get the request without its token instead, so that the user can sign in again:

    - In both cases: a view with empty `authentication_classes`, and dj-rest-auth's views with `AllowAny`, except its
      logout.
    - If the token is signed out: dj-rest-auth's logout, and any view with `AllowAny` if the token is in the cookie.
    """

    def __init__(self, get_response: Any) -> None:
        check_middleware_order(type(self))
        super().__init__(get_response)

    def process_request(self, request: Any) -> Any:
        # A front end may add its old token to every request, and must still be able to sign in.
        if error := _verify(request, _read_header(request)):
            if not _needs_no_caller(find_view(request), error):
                return _reject(request, error)
            _remove_header(request)

        if (name := _find_cookie_name(request)) and (error := _verify(request, request.COOKIES[name].encode())):
            view = find_view(request)
            # A front end cannot delete an HttpOnly cookie, which would lock the user out of every public view.
            if not (_needs_no_caller(view, error) or (error.status == 401 and _allows_anyone(view))):
                return _reject(request, error)
            _remove_cookie(request, name)
        return None

    def process_exception(self, request: Any, exception: Exception) -> Any:
        """A plain view has no exception handler, and would respond to an outage with 500."""
        return _render(request, exception) if isinstance(exception, Unavailable) else None

    def process_response(self, request: Any, response: Any) -> Any:
        if response.streaming and (start_watch := getattr(request, "_authmesh_start_watch", None)):
            watch_event_stream(request, response, start_watch)
        return response


def _read_header(request: Any) -> Any:
    authentication = JWTAuthentication()
    try:
        return authentication.get_raw_token(authentication.get_header(request) or b"")
    except APIException:
        return None


def _find_cookie_name(request: Any) -> str | None:
    """The name of dj-rest-auth's cookie, if the view would authenticate this request with it."""
    name: str | None = getattr(settings, "REST_AUTH", {}).get("JWT_AUTH_COOKIE")
    if not name or name not in request.COOKIES or api_settings.AUTH_HEADER_NAME in request.META:
        return None

    classes = attribute_of(find_view(request), "authentication_classes")
    is_read = isinstance(classes, (list, tuple)) and any(inherits_from(cls, _COOKIE_AUTHENTICATION) for cls in classes)
    return name if is_read else None


def _verify(request: Any, sent_token: bytes | None) -> Refused | None:
    """Returns why the token must not reach the view. For an accepted token, prepares the watch of an event stream."""
    if sent_token is None or (token := _normalize(sent_token)) is None:
        return None

    setting = load_setting()
    if request.path_info in setting.public_paths:
        return None

    try:
        claims = setting.mesh.verify(token)
    except Refused as error:
        # The application may have a use for another kind of token, such as one for a second factor.
        return None if error.reason is Reason.INVALID else error

    # Simple JWT lets a stream outlast its token.
    request._authmesh_start_watch = partial(setting.guard.watch_with_grace, token, claims, math.inf)
    return None


def _normalize(token: Any) -> bytes | None:
    """The token's standard spelling, if Simple JWT accepts its signature and its times."""
    try:
        UntypedToken(token)
    except TokenError:
        return None

    # PyJWT accepts several spellings of one signature, such as a padded one. A node knows only the standard one.
    signed, _, signature = bytes(token).rpartition(b".")
    return b".".join([signed, base64url_encode(base64url_decode(signature))])


def _needs_no_caller(view: Any, error: Refused) -> bool:
    """Whether the view does its whole job without the refused token, as a sign-in does."""
    if attribute_of(view, "authentication_classes") in ([], ()):
        return True
    # During an outage, the token may be valid. A logout without it would report success, and skip its user.
    if error.status == 503 and inherits_from(class_of(view), "dj_rest_auth.views.LogoutView"):
        return False
    return inherits_from(class_of(view), "dj_rest_auth") and _allows_anyone(view)


def _allows_anyone(view: Any) -> bool:
    return attribute_of(view, "permission_classes") in ([], (), [AllowAny], (AllowAny,))


def _remove_header(request: Any) -> None:
    del request.META[api_settings.AUTH_HEADER_NAME]
    vars(request).pop("headers", None)


def _remove_cookie(request: Any, name: str) -> None:
    del request.COOKIES[name]
    # The page cache builds its key from the header.
    pairs = request.META.get("HTTP_COOKIE", "").split(";")
    request.META["HTTP_COOKIE"] = ";".join(pair for pair in pairs if pair.partition("=")[0].strip() != name)
    vars(request).pop("headers", None)


def _reject(request: Any, error: Refused) -> Any:
    return _render(request, Unavailable(error) if error.status == 503 else InvalidToken(error.reason.description))


def _render(request: Any, exception: Exception) -> Any:
    """Sends a rejection through the project's exception handler and renderers."""
    return _rejecting_view()(request, exception=exception).render()


@cache
def _rejecting_view() -> Any:
    # This import loads the project's authentication classes, which may import our token classes.
    from rest_framework.views import APIView

    class RejectingView(APIView):
        authentication_classes = permission_classes = ()
        format_kwarg = None

        def initial(self, request: Any, exception: Exception) -> NoReturn:
            raise exception

        def get_authenticate_header(self, request: Any) -> Any:
            return JWTAuthentication().authenticate_header(request)

    return RejectingView.as_view()
