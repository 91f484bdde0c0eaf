"""Middleware for Flask, Django and other WSGI applications."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from http import HTTPStatus
from typing import Any

from ._errors import Refused
from ._guard import CLAIMS_KEY, Guard, Verify, parse_public_paths, render
from ._mesh import Mesh

__all__ = ["AuthmeshMiddleware"]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `environ["authmesh.claims"]`, or responds with 401 or 503.

    Args:
        verify: Verifies the signature, expiry, issuer and audience. Returns the claims, and raises if the token is
            invalid.
        public_paths: Paths that need no token. They must match exactly.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
    """

    def __init__(
        self,
        app: Callable[[Any, Any], Iterable[bytes]],
        mesh: Mesh,
        verify: Verify,
        *,
        public_paths: Collection[str] = (),
        when_blind: str | None = None,
    ) -> None:
        self._app = app
        self._guard = Guard(mesh, verify, when_blind)
        self._public_paths = parse_public_paths(public_paths)

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        if environ.get("PATH_INFO") not in self._public_paths:
            try:
                environ[CLAIMS_KEY] = self._guard.authenticate(environ.get("HTTP_AUTHORIZATION", ""))
            except Refused as error:
                headers, body = render(error)
                start_response(f"{error.status} {HTTPStatus(error.status).phrase}", headers)
                return [] if environ.get("REQUEST_METHOD") == "HEAD" else [body]
        return self._app(environ, start_response)
