"""Middleware for Starlette, Django and other ASGI applications."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, MutableMapping
from typing import Any

from ._errors import Refused
from ._guard import CLAIMS_KEY, AsyncVerify, Guard, parse_public_paths, render
from ._mesh import Mesh

__all__ = ["AuthmeshMiddleware"]

_Send = Callable[[Any], Awaitable[None]]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `scope["authmesh.claims"]`, or responds with 401 or 503.

    A WebSocket is checked once, when it opens. If its token is rejected, the ASGI server responds with 403.

    Args:
        verify: Verifies the signature, expiry, issuer and audience. Returns the claims, and raises if the token is
            invalid. An ordinary function runs in a thread.
        public_paths: Paths that need no token. They must match exactly.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
    """

    def __init__(
        self,
        app: Callable[[Any, Any, Any], Awaitable[None]],
        mesh: Mesh,
        verify: AsyncVerify,
        *,
        public_paths: Collection[str] = (),
        when_blind: str | None = None,
    ) -> None:
        self._app = app
        self._guard = Guard(mesh, verify, when_blind)
        self._public_paths = parse_public_paths(public_paths)

    async def __call__(self, scope: MutableMapping[str, Any], receive: Any, send: _Send) -> None:
        if scope["type"] != "lifespan" and scope["path"] not in self._public_paths:
            # Joined as WSGI servers do, so that a request with two tokens is rejected.
            header = b", ".join(value for name, value in scope["headers"] if name.lower() == b"authorization")
            try:
                claims = await self._guard.authenticate_async(header.decode("latin-1"))
            except Refused as error:
                await _reject(scope["type"], error, send)
                return
            scope = {**scope, CLAIMS_KEY: claims}
        await self._app(scope, receive, send)


async def _reject(protocol: str, error: Refused, send: _Send) -> None:
    if protocol == "websocket":
        await send({"type": "websocket.close"})
        return
    headers, body = render(error)
    encoded = [(name.lower().encode(), value.encode()) for name, value in headers]
    await send({"type": "http.response.start", "status": error.status, "headers": encoded})
    await send({"type": "http.response.body", "body": body})
