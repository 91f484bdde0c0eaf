"""A dependency for FastAPI. This is the only module that imports another package."""

# No `from __future__ import annotations`: older versions of FastAPI cannot resolve them on a callable object.
from collections.abc import Awaitable, Callable, Collection
from typing import Optional

from fastapi import HTTPException, WebSocketException, status
from fastapi.requests import HTTPConnection
from fastapi.security import HTTPBearer, SecurityScopes

from ._claims import Claims, require_scopes
from ._errors import Refused
from ._guard import Guard, find_authorization
from ._mesh import Mesh
from ._own_verify import AsyncVerify

__all__ = ["Claims", "require_token"]

#: For a service that calls the dependency itself, with only the request.
_NO_SCOPES = SecurityScopes()


def require_token(
    mesh: Mesh,
    verify: Optional[AsyncVerify] = None,
    *,
    scopes: Collection[str] = (),
    max_age: Optional[float] = None,
    when_blind: Optional[str] = None,
    fallback: Optional[AsyncVerify] = None,
) -> Callable[..., Awaitable[Claims]]:
    """Returns a dependency that provides the claims of the request's token, or responds with 401, 403 or 503.

    In `Security(dependency, scopes=[...])`, the token must have those scopes as well as `scopes`.

    It checks a WebSocket when it opens. To close the WebSocket later, await `mesh.until_revoked`.

    Args:
        verify: Verifies tokens instead of a node: the signature, expiry, issuer and audience. Returns the claims, and
            raises if the token is invalid. An ordinary function runs in a thread.
        scopes: The token must have all of these OAuth scopes.
        max_age: The maximum age of a cached result, in seconds. With 0, every request goes to a node.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
        fallback: Like `verify`, but it runs only if no node responds.
    """
    return _Dependency(Guard(mesh, verify, scopes=scopes, max_age=max_age, when_blind=when_blind, fallback=fallback))


class _Dependency(HTTPBearer):
    """The base class adds the security scheme to the OpenAPI document, without the cost of a second dependency."""

    def __init__(self, guard: Guard) -> None:
        super().__init__(scheme_name="HTTPBearer")
        self._guard = guard

    async def __call__(  # type: ignore[override]
        self, request: HTTPConnection, security_scopes: SecurityScopes = _NO_SCOPES
    ) -> Claims:
        header = find_authorization(request.scope["headers"])
        try:
            claims = self._guard.find_cached(header) or await self._guard.authenticate_async(header.decode("latin-1"))
            if security_scopes.scopes:
                require_scopes(claims, security_scopes.scopes)
            return claims
        except Refused as error:
            if request.scope["type"] == "websocket":
                raise WebSocketException(status.WS_1008_POLICY_VIOLATION, error.reason.description) from error
            raise HTTPException(error.status, error.reason.description, error.headers) from error
