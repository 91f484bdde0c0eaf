"""A dependency for FastAPI."""

# No `from __future__ import annotations`: older versions of FastAPI cannot resolve them on a callable object.
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Literal, Optional, overload

from fastapi import HTTPException, Response, WebSocketException, status
from fastapi.requests import HTTPConnection
from fastapi.security import HTTPBearer, SecurityScopes

from ._adapters.guard import Guard
from ._adapters.options import Options
from ._adapters.requirements import Requirements
from ._adapters.tokens import find_authorization
from ._adapters.vary import VARY_WITH_COOKIE, vary_asgi
from ._claims import Claims
from ._errors import Refused
from ._own_verify import AsyncVerify
from ._protocol import AdapterMesh

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["require_token"]

#: For a service that calls the dependency itself, with only the request.
_NO_SCOPES = SecurityScopes()
_NO_RESPONSE = Response()


@overload
def require_token(
    mesh: AdapterMesh,
    verify: Optional[AsyncVerify] = None,
    *,
    optional: Literal[False] = False,
    **options: "Unpack[Options]",
) -> Callable[..., Awaitable[Claims]]: ...
@overload
def require_token(
    mesh: AdapterMesh, verify: Optional[AsyncVerify] = None, *, optional: bool, **options: "Unpack[Options]"
) -> Callable[..., Awaitable[Optional[Claims]]]: ...
def require_token(
    mesh: AdapterMesh, verify: Optional[AsyncVerify] = None, *, optional: bool = False, **options: "Unpack[Options]"
) -> Callable[..., Awaitable[Optional[Claims]]]:
    """Returns a dependency that provides the claims of the request's token, or responds with 401, 403 or 503.

    In `Security(dependency, scopes=[...])`, the token must have those scopes as well as `scopes`. If your own
    dependency calls this one directly, pass its `SecurityScopes` as the second argument.

    The dependencies of one request share a verification, unless a later one is stricter, a revocation has arrived, or
    1 s has passed.

    It checks a WebSocket or an event stream only when it opens. To close it later, use the middleware of
    `authmesh.asgi`, or await `mesh.until_revoked`.

    Args:
        verify: Verifies tokens instead of a node: the signature, expiry, issuer and audience. Returns the claims, and
            raises if the token is invalid. An ordinary function runs in a thread.
        optional: Provides `None` for a request without a token.
        options: See `authmesh.Options`.
    """
    guard = Guard(mesh, verify, optional, options)
    return _CookieDependency(guard) if guard.cookie else _Dependency(guard)


class _Dependency(HTTPBearer):
    """The base class adds the security scheme to the OpenAPI document, without the cost of a second dependency."""

    def __init__(self, guard: Guard) -> None:
        super().__init__(scheme_name="HTTPBearer")
        self._guard = guard

    async def __call__(  # type: ignore[override]
        self, request: HTTPConnection, security_scopes: SecurityScopes = _NO_SCOPES
    ) -> Optional[Claims]:
        guard, scope = self._guard, request.scope
        headers = scope["headers"]
        header = find_authorization(headers)

        try:
            claims = guard.find_known(header, scope)
            if claims is None and (caller := await guard.authenticate_async(guard.to_environ(header, headers), scope)):
                claims = caller.claims
            if security_scopes.scopes:
                guard.authorize(claims, Requirements(tuple(security_scopes.scopes)))
            return claims
        except Refused as error:
            if scope["type"] == "websocket":
                raise WebSocketException(status.WS_1008_POLICY_VIOLATION, error.reason.description) from error
            if guard.cookie:
                error.headers["Vary"] = VARY_WITH_COOKIE
            raise HTTPException(error.status, error.reason.description, error.headers) from error


class _CookieDependency(_Dependency):
    async def __call__(  # type: ignore[override]
        self, request: HTTPConnection, security_scopes: SecurityScopes = _NO_SCOPES, response: Response = _NO_RESPONSE
    ) -> Optional[Claims]:
        # FastAPI ignores `response` if the handler returns its own, and gives a dependency no other hook. But every
        # response passes through a closure that Starlette creates around the `send` of this request.
        try:
            sender = request._send  # type: ignore[attr-defined]
            send = sender.__closure__[sender.__code__.co_freevars.index("send")]
            send.cell_contents = vary_asgi(send.cell_contents)
        except (AttributeError, ValueError):
            if response is not _NO_RESPONSE:
                response.headers.add_vary_header(VARY_WITH_COOKIE)
        return await super().__call__(request, security_scopes)
