"""Protects a Flask application, a blueprint or a view. Flask-CORS and error handlers see the responses."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, NoReturn, cast

from flask import Blueprint, Flask, abort, after_this_request, current_app, g, request

from ._adapters.connections import abort_wsgi
from ._adapters.event_streams import WatchedBody, is_event_stream
from ._adapters.guard import CLAIMS_KEY, Guard, render
from ._adapters.options import Options, parse_public_paths
from ._adapters.tokens import Caller
from ._adapters.vary import VARY_WITH_COOKIE, merge_vary
from ._errors import Refused
from ._own_verify import Verify
from ._protocol import AdapterMesh

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["protect", "require_token"]

_View = Callable[..., Any]


def protect(
    app: Flask | Blueprint,
    mesh: AdapterMesh,
    verify: Verify | None = None,
    *,
    public_paths: Collection[str] = (),
    optional: bool = False,
    **options: Unpack[Options],
) -> None:
    """Puts the claims of each request's token into `g.claims`, or aborts with 401, 403 or 503.

    The arguments are those of `authmesh.wsgi.AuthmeshMiddleware`, and event streams end in the same way.
    """
    guard = Guard(mesh, verify, optional, options)
    public = parse_public_paths(public_paths)

    @app.before_request
    def authenticate() -> Any:
        # Flask responds to such a request, as to a CORS preflight, without calling the view.
        is_automatic = request.method == "OPTIONS" and getattr(request.url_rule, "provide_automatic_options", False)
        if not is_automatic and request.path not in public:
            return _authenticate(guard)
        g.claims = request.environ.get(CLAIMS_KEY)
        return None


def require_token(
    mesh: AdapterMesh, verify: Verify | None = None, *, optional: bool = False, **options: Unpack[Options]
) -> Callable[[_View], _View]:
    """Like `protect`, as a decorator for one view. Put it below the decorator of the route."""
    guard = Guard(mesh, verify, optional, options)

    def decorate(view: _View) -> _View:
        @wraps(view)
        def protected(*args: Any, **kwargs: Any) -> Any:
            if (preflight := _authenticate(guard)) is not None:
                return preflight
            return current_app.ensure_sync(view)(*args, **kwargs)

        return protected

    return decorate


def _authenticate(guard: Guard) -> Any:
    """Returns `None` if the view may run, or the response to a CORS preflight. Aborts any other request."""
    environ = request.environ
    try:
        caller = guard.authenticate(environ)
    except Refused as error:
        after_this_request(partial(_finish, guard, None))
        g.setdefault("claims")
        return (_copy_cross_origin(_reject) if request.method == "OPTIONS" else _reject)(error)
    g.claims = environ[CLAIMS_KEY] = caller and caller.claims
    if caller or guard.cookie:
        after_this_request(partial(_finish, guard, caller))
    return None


def _reject(error: Refused) -> NoReturn:
    headers, body = render(error)
    abort(error.status, error.reason.description, current_app.response_class(body, error.status, headers))


def _copy_cross_origin(function: _View) -> _View:
    """Decorates a function with Flask-CORS's `cross_origin`, if and as the request's view is.

    That decorator responds to preflights from inside the view. With a copy, no setting can make it run the view.
    """
    view = current_app.view_functions.get(request.endpoint or "")
    while view is not None:
        if inspect.isfunction(view) and view.__globals__.get("__name__") == "flask_cors.decorator":
            options = inspect.getclosurevars(view).nonlocals.get("_options")
            if options is not None:
                # The decorator sets attributes on its argument.
                return cast(_View, view.__globals__["cross_origin"](**options)(partial(function)))
        view = getattr(view, "__wrapped__", None)
    return function


def _finish(guard: Guard, caller: Caller | None, response: Any) -> Any:
    if guard.cookie:
        response.headers.set("Vary", merge_vary(",".join(response.headers.getlist("Vary")), VARY_WITH_COOKIE))
    if caller and response.is_streamed and is_event_stream(response.content_type or ""):
        watch = partial(guard.watch, caller.token, caller.claims, request.method)
        response.response = WatchedBody(response.response, watch, partial(abort_wsgi, request.environ))
    return response
