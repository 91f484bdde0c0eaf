"""Middleware and a view decorator for Django, under WSGI and ASGI.

Both read the setting `AUTHMESH`. Its keys are `ENFORCE_CSRF`, and the arguments of `authmesh.follow` and of
`authmesh.wsgi.AuthmeshMiddleware` in upper case. `MESH` takes precedence over the arguments of `follow`. It, `VERIFY`,
`FALLBACK` and `SSL_CONTEXT` may be dotted paths.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, wraps
from typing import TYPE_CHECKING, Any

from asgiref.sync import iscoroutinefunction, markcoroutinefunction
from django.http import HttpResponse, HttpResponseBase

from ._adapters.django_cache import bypass_outer_cache, check_middleware_order, forbid_caching, has_site_cache
from ._adapters.django_setting import Setting, ViewOptions, load_setting, set_claims, unwrap
from ._adapters.django_streams import watch_event_stream
from ._adapters.guard import Guard, render
from ._adapters.options import Options
from ._adapters.tokens import Caller
from ._adapters.vary import merge_vary
from ._errors import Refused
from ._protocol import MeshProtocol

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["AuthmeshMiddleware", "get_mesh", "require_token"]

_View = Callable[..., Any]


def get_mesh() -> MeshProtocol:
    """Returns the mesh of the setting `AUTHMESH`, which starts when it is first needed.

    Call this inside a view, and not at import, so that `override_settings` can replace the mesh.
    """
    return load_setting().mesh


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `request.claims`, or responds with 401, 403 or 503.

    A request with a valid token needs no CSRF token, unless a cookie holds the token or `ENFORCE_CSRF` is set. An event
    stream ends when its token is revoked or expires (see `stream_grace`). Under ASGI, that raises `CancelledError` or
    `RequestAborted`, and uvicorn logs an error.

    A cache that runs before `require_token` or REST framework stores no response to a token, because it would serve it
    without their checks. Nor does the per-site cache with `OPTIONAL`.
    """

    sync_capable = async_capable = True

    def __init__(self, get_response: _View) -> None:
        load_setting()
        check_middleware_order(type(self))
        self._has_site_cache = has_site_cache()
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
            return self._call_async(request, setting)
        guard = setting.guard
        try:
            caller = guard.authenticate(request.META)
        except Refused as error:
            return _reject(error, guard)
        setting.admit(request, caller)
        # Django 4.2 joins the headers of `Vary` without a separator, so an anonymous request can have a caller's key.
        if self._has_site_cache and caller and guard.is_optional:
            forbid_caching(request)
        return _finish(request, self._get_response(request), guard, caller)

    async def _call_async(self, request: Any, setting: Setting) -> Any:
        guard = setting.guard
        try:
            caller = await guard.authenticate_async(request.META)
        except Refused as error:
            return _reject(error, guard)
        setting.admit(request, caller)
        if self._has_site_cache and caller and guard.is_optional:
            forbid_caching(request)
        return _finish(request, await self._get_response(request), guard, caller)


def require_token(**options: Unpack[Options]) -> Callable[[_View], _View]:
    """A decorator for a view that needs a token. Its scopes and claims are required as well as those of the setting."""
    rules = ViewOptions(options)

    def decorate(view: _View) -> _View:
        def protected(request: Any, *args: Any, **kwargs: Any) -> Any:
            guard = rules.guard()
            try:
                caller = rules.authorize_known(request) or guard.authenticate(request.META)
            except Refused as error:
                return _reject(error, guard)
            set_claims(request, caller)
            bypass_outer_cache(request, unwrap(request))
            return _finish(request, view(request, *args, **kwargs), guard, caller)

        async def protected_async(request: Any, *args: Any, **kwargs: Any) -> Any:
            guard = rules.guard()
            try:
                caller = rules.authorize_known(request) or await guard.authenticate_async(request.META)
            except Refused as error:
                return _reject(error, guard)
            set_claims(request, caller)
            bypass_outer_cache(request, unwrap(request))
            return _finish(request, await view(request, *args, **kwargs), guard, caller)

        return wraps(view)(protected_async if iscoroutinefunction(view) else protected)

    return decorate


def _reject(error: Refused, guard: Guard) -> Any:
    headers, body = render(error)
    return HttpResponse(body, status=error.status, headers=[*headers, guard.vary_header])


def _finish(request: Any, response: Any, guard: Guard, caller: Caller | None) -> Any:
    # Django's own lookup and validation of a header would take as long as the rest of a cache hit.
    try:
        is_added = response.headers._store.setdefault("vary", guard.vary_header) is guard.vary_header
    except AttributeError:
        # An outer decorator may turn another result into a response.
        if not isinstance(response, HttpResponseBase):
            return response
        is_added = False
    if not is_added:
        response["Vary"] = merge_vary(response.get("Vary", ""), guard.vary)

    if response.streaming and caller:
        watch_event_stream(request, response, partial(guard.watch, caller.token, caller.claims, request.method))
    return response
