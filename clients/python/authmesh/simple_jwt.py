"""Middleware for a Django project that keeps Simple JWT's own checks. It reads the setting `AUTHMESH`."""

from __future__ import annotations

import math
from functools import partial
from typing import Any, NoReturn

from django.urls import Resolver404, resolve
from django.utils.deprecation import MiddlewareMixin
from jwt.utils import base64url_decode, base64url_encode
from rest_framework.exceptions import APIException
from rest_framework.views import APIView
from rest_framework_simplejwt.authentication import JWTAuthentication
from rest_framework_simplejwt.exceptions import InvalidToken, TokenError
from rest_framework_simplejwt.settings import api_settings
from rest_framework_simplejwt.tokens import UntypedToken

from ._adapters.django_cache import check_middleware_order
from ._adapters.django_setting import load_setting
from ._adapters.django_streams import watch_event_stream
from ._errors import Reason, Refused
from .rest_framework import _Rejection

__all__ = ["SignOutMiddleware"]


class SignOutMiddleware(MiddlewareMixin):
    """Keeps a signed-out token from views and cached pages, and ends its event streams.

    It authenticates nobody. A missing, expired or invalid token is left to the application.
    """

    def __init__(self, get_response: Any) -> None:
        check_middleware_order(type(self))
        super().__init__(get_response)

    def process_request(self, request: Any) -> Any:
        if (token := _find_valid_token(request)) is None:
            return None

        setting = load_setting()
        if request.path_info in setting.public_paths:
            return None

        try:
            claims = setting.mesh.verify(token)
        except Refused as error:
            # The application may have a use for another kind of token, such as one for a second factor.
            return None if error.reason is Reason.INVALID else _reject_or_strip_token(request, error)

        # Simple JWT lets a stream outlast its token.
        request._authmesh_start_watch = partial(setting.guard.watch_with_grace, token, claims, math.inf)
        return None

    def process_response(self, request: Any, response: Any) -> Any:
        if response.streaming and (start_watch := getattr(request, "_authmesh_start_watch", None)):
            watch_event_stream(request, response, start_watch)
        return response


def _find_valid_token(request: Any) -> bytes | None:
    """The token in the request's header, if Simple JWT accepts its signature and its times."""
    authentication = JWTAuthentication()
    try:
        token: Any = authentication.get_raw_token(authentication.get_header(request) or b"")
        if token is None:
            return None
        UntypedToken(token)
    except (APIException, TokenError):
        return None

    # PyJWT accepts several spellings of one signature, such as a padded one. A node knows only the standard one.
    signed, _, signature = bytes(token).rpartition(b".")
    return b".".join([signed, base64url_encode(base64url_decode(signature))])


def _reject_or_strip_token(request: Any, error: Refused) -> Any:
    """Returns the rejection, or `None` if the request continues without its token."""
    if not _skips_authentication(request):
        return _RejectingView.as_view()(request, error=error).render()

    # A front end may add its old token to every request, and must still be able to sign in.
    del request.META[api_settings.AUTH_HEADER_NAME]
    vars(request).pop("headers", None)
    return None


def _skips_authentication(request: Any) -> bool:
    """Whether the request is for a view of REST framework without authentication classes, such as Simple JWT's."""
    # `process_view` would know the view, but the per-site cache responds before that hook.
    try:
        view = resolve(request.path_info, getattr(request, "urlconf", None)).func
    except Resolver404:
        return False

    classes = getattr(getattr(view, "cls", None), "authentication_classes", None)
    return getattr(view, "initkwargs", {}).get("authentication_classes", classes) in ([], ())


class _RejectingView(APIView):
    """Sends a rejection through the project's exception handler and renderers."""

    authentication_classes = permission_classes = ()
    format_kwarg = None

    def initial(self, request: Any, error: Refused) -> NoReturn:
        raise _Rejection(error) if error.status == 503 else InvalidToken(error.reason.description)

    def get_authenticate_header(self, request: Any) -> Any:
        return JWTAuthentication().authenticate_header(request)
