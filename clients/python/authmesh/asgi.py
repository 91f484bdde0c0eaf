"""Middleware for Starlette, Django and other ASGI applications."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, MutableMapping
from typing import Any

from ._errors import Refused
from ._guard import CLAIMS_KEY, Guard, find_authorization, parse_public_paths, render
from ._mesh import Mesh
from ._own_verify import AsyncVerify
from ._websocket import WatchedWebSocket

__all__ = ["AuthmeshMiddleware"]

_Send = Callable[[Any], Awaitable[None]]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `scope["authmesh.claims"]`, or responds with 401, 403 or 503.

    If the token of a new WebSocket is rejected, the ASGI server responds with 403. An open WebSocket is closed when
    its token is revoked or expires, unless you pass `verify`.

    Args:
        verify: Verifies tokens instead of a node: the signature, expiry, issuer and audience. Returns the claims, and
            raises if the token is invalid. An ordinary function runs in a thread.
        public_paths: Paths that need no token. They must match exactly.
        scopes: The token must have all of these OAuth scopes.
        max_age: The maximum age of a cached result, in seconds. With 0, every request goes to a node.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
        fallback: Like `verify`, but it runs only if no node responds.
    """

    def __init__(
        self,
        app: Callable[[Any, Any, Any], Awaitable[None]],
        mesh: Mesh,
        verify: AsyncVerify | None = None,
        *,
        public_paths: Collection[str] = (),
        scopes: Collection[str] = (),
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: AsyncVerify | None = None,
    ) -> None:
        self._app = app
        self._guard = Guard(mesh, verify, scopes=scopes, max_age=max_age, when_blind=when_blind, fallback=fallback)
        self._public_paths = parse_public_paths(public_paths)
        self._watch = mesh.watch if verify is None else None

    async def __call__(self, scope: MutableMapping[str, Any], receive: Any, send: _Send) -> None:
        protocol = scope["type"]
        if protocol == "lifespan" or scope["path"] in self._public_paths:
            await self._app(scope, receive, send)
            return
        header = find_authorization(scope["headers"])
        try:
            claims = self._guard.find_cached(header) or await self._guard.authenticate_async(header.decode("latin-1"))
        except Refused as error:
            await _reject(protocol, error, send)
            return
        scope = {**scope, CLAIMS_KEY: claims}
        if protocol == "websocket" and self._watch:
            with self._watch(header) as watch:
                await WatchedWebSocket(watch, receive, send).serve(self._app, scope)
        else:
            await self._app(scope, receive, send)


async def _reject(protocol: str, error: Refused, send: _Send) -> None:
    if protocol == "websocket":
        await send({"type": "websocket.close"})
        return
    headers, body = render(error)
    encoded = [(name.lower().encode(), value.encode()) for name, value in headers]
    await send({"type": "http.response.start", "status": error.status, "headers": encoded})
    await send({"type": "http.response.body", "body": body})
