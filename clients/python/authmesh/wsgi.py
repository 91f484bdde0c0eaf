"""Middleware for Flask, Django and other WSGI applications."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from http import HTTPStatus
from typing import Any

from ._errors import Refused
from ._guard import CLAIMS_KEY, Guard, parse_public_paths, render
from ._mesh import Mesh
from ._own_verify import Verify

__all__ = ["AuthmeshMiddleware"]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `environ["authmesh.claims"]`, or responds with 401, 403 or 503.

    Args:
        verify: Verifies tokens instead of a node: the signature, expiry, issuer and audience. Returns the claims, and
            raises if the token is invalid.
        public_paths: Paths that need no token. They must match exactly.
        scopes: The token must have all of these OAuth scopes.
        max_age: The maximum age of a cached result, in seconds. With 0, every request goes to a node.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
        fallback: Like `verify`, but it runs only if no node responds.
    """

    def __init__(
        self,
        app: Callable[[Any, Any], Iterable[bytes]],
        mesh: Mesh,
        verify: Verify | None = None,
        *,
        public_paths: Collection[str] = (),
        scopes: Collection[str] = (),
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: Verify | None = None,
    ) -> None:
        self._app = app
        self._guard = Guard(mesh, verify, scopes=scopes, max_age=max_age, when_blind=when_blind, fallback=fallback)
        self._public_paths = parse_public_paths(public_paths)

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        if environ.get("PATH_INFO") not in self._public_paths:
            header = environ.get("HTTP_AUTHORIZATION", "")
            try:
                cached = self._guard.find_cached(header.encode("utf-8", "surrogatepass"))
                environ[CLAIMS_KEY] = cached or self._guard.authenticate(header)
            except Refused as error:
                headers, body = render(error)
                start_response(f"{error.status} {HTTPStatus(error.status).phrase}", headers)
                return [] if environ.get("REQUEST_METHOD") == "HEAD" else [body]
        return self._app(environ, start_response)
