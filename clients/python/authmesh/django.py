"""Middleware and a view decorator for Django, under WSGI and ASGI.

Both read the setting `AUTHMESH`. Its keys are the arguments of `authmesh.wsgi.AuthmeshMiddleware` in upper case. `MESH`
is required. It, `VERIFY` and `FALLBACK` may be dotted paths.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, wraps
from typing import TYPE_CHECKING, Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.http import HttpResponse

from ._adapters.django_setting import ViewOptions, load_setting, remember_caller, set_claims
from ._adapters.event_streams import WatchedBody, is_event_stream, watch_async_body
from ._adapters.guard import Guard, render
from ._adapters.options import Options
from ._adapters.tokens import Caller
from ._errors import Refused

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["AuthmeshMiddleware", "require_token"]

_View = Callable[..., Any]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `request.claims`, or responds with 401, 403 or 503.

    A request with a valid token needs no CSRF token, unless a cookie holds the token. An event stream ends when its
    token is revoked or expires.
    """

    sync_capable = async_capable = True

    def __init__(self, get_response: _View) -> None:
        load_setting()
        self._get_response = get_response
        self._is_async = iscoroutinefunction(get_response)
        if self._is_async:
            markcoroutinefunction(self)

    def __call__(self, request: Any) -> Any:
        setting = load_setting()
        if request.path_info in setting.public_paths:
            request.claims = None
            return self._get_response(request)
        if self._is_async:
            return self._call_async(request, setting.guard)
        try:
            caller = setting.guard.authenticate(request.META)
        except Refused as error:
            return _reject(error)
        _admit(request, caller)
        return _watch(self._get_response(request), setting.guard, caller)

    async def _call_async(self, request: Any, guard: Guard) -> Any:
        try:
            caller = await guard.authenticate_async(request.META)
        except Refused as error:
            return _reject(error)
        _admit(request, caller)
        return _watch(await self._get_response(request), guard, caller)


def require_token(**options: Unpack[Options]) -> Callable[[_View], _View]:
    """A decorator for a view that needs a token. Its scopes and claims are required as well as those of the setting."""
    rules = ViewOptions(options)

    def decorate(view: _View) -> _View:
        def protected(request: Any, *args: Any, **kwargs: Any) -> Any:
            try:
                caller = rules.authorize_known(request) or rules.guard().authenticate(request.META)
            except Refused as error:
                return _reject(error)
            set_claims(request, caller)
            return _watch(view(request, *args, **kwargs), rules.guard(), caller)

        async def protected_async(request: Any, *args: Any, **kwargs: Any) -> Any:
            try:
                caller = rules.authorize_known(request) or await rules.guard().authenticate_async(request.META)
            except Refused as error:
                return _reject(error)
            set_claims(request, caller)
            return _watch(await view(request, *args, **kwargs), rules.guard(), caller)

        return wraps(view)(protected_async if iscoroutinefunction(view) else protected)

    return decorate


def _admit(request: Any, caller: Caller | None) -> None:
    remember_caller(request, caller)
    # A browser adds cookies to a forged request, but no other header.
    if caller and not caller.is_from_cookie:
        request.csrf_processing_done = True


def _reject(error: Refused) -> Any:
    headers, body = render(error)
    return HttpResponse(body, status=error.status, headers=headers)


def _watch(response: Any, guard: Guard, caller: Caller | None) -> Any:
    if caller and getattr(response, "streaming", False) and is_event_stream(response.get("Content-Type", "")):
        wrap = watch_async_body if response.is_async else WatchedBody
        response.streaming_content = wrap(response.streaming_content, partial(guard.watch, caller.token, caller.claims))
    return response
