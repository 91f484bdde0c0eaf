"""Middleware for any WSGI application. Flask and Django have adapters that run inside the framework."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from ._adapters.connections import abort_wsgi
from ._adapters.event_streams import WatchedBody, is_event_stream
from ._adapters.guard import CLAIMS_KEY, Guard, render
from ._adapters.options import Options, parse_public_paths
from ._adapters.vary import vary_wsgi
from ._errors import Refused
from ._own_verify import Verify
from ._protocol import AdapterMesh

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["AuthmeshMiddleware"]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `environ["authmesh.claims"]`, or responds with 401, 403 or 503.

    After its token is revoked or has expired (see `stream_grace`), an event stream is cut in place of its next chunk.
    So send a comment line every few seconds. uWSGI logs a traceback then, and a test client gets
    `ConnectionResetError`. A cut response can look complete with `wsgiref` and Django's `runserver`, and on a Unix
    socket with uWSGI or HTTP/1.0.

    Args:
        verify: Verifies tokens instead of a node: the signature, expiry, issuer and audience. Returns the claims, and
            raises if the token is invalid.
        public_paths: Paths that need no token. They must match exactly.
        optional: Lets a request without a token pass. Its claims are `None`.
        options: See `authmesh.Options`.
    """

    def __init__(
        self,
        app: Callable[[Any, Any], Iterable[bytes]],
        mesh: AdapterMesh,
        verify: Verify | None = None,
        *,
        public_paths: Collection[str] = (),
        optional: bool = False,
        **options: Unpack[Options],
    ) -> None:
        self._app = app
        self._guard = Guard(mesh, verify, optional, options)
        self._public_paths = parse_public_paths(public_paths)

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        if environ.get("PATH_INFO") in self._public_paths:
            return self._app(environ, start_response)
        if self._guard.cookie:
            start_response = vary_wsgi(start_response)
        try:
            caller = self._guard.authenticate(environ)
        except Refused as error:
            headers, text = render(error)
            start_response(f"{error.status} {HTTPStatus(error.status).phrase}", headers)
            return [] if environ.get("REQUEST_METHOD") == "HEAD" else [text]
        environ[CLAIMS_KEY] = caller and caller.claims
        if caller is None:
            return self._app(environ, start_response)
        is_stream: bool | None = None

        def start(status: str, headers: list[tuple[str, str]], *args: Any, **kwargs: Any) -> Any:
            nonlocal is_stream
            is_stream = False
            for name, value in headers:
                if len(name) == 12 and name.lower() == "content-type":
                    is_stream = is_event_stream(value)
            return start_response(status, headers, *args, **kwargs)

        body = self._app(environ, start)
        if is_stream is False:
            return body
        watch = partial(self._guard.watch, caller.token, caller.claims, environ.get("REQUEST_METHOD", "GET"))
        return WatchedBody(body, lambda: watch() if is_stream else None, partial(abort_wsgi, environ))
