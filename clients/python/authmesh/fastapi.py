"""A dependency for FastAPI. This is the only module that imports another package."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Annotated

from fastapi import Depends, HTTPException, Request
from fastapi.security import HTTPBearer

from ._errors import Refused
from ._guard import AsyncVerify, Claims, Guard
from ._mesh import Mesh

__all__ = ["Claims", "require_token"]

# It only adds the security scheme to the OpenAPI document.
_bearer_scheme = HTTPBearer(auto_error=False)


def require_token(
    mesh: Mesh, verify: AsyncVerify, *, when_blind: str | None = None
) -> Callable[..., Awaitable[Claims]]:
    """Returns a dependency that provides the claims of the request's token, or responds with 401 or 503.

    Args:
        verify: Verifies the signature, expiry, issuer and audience. Returns the claims, and raises if the token is
            invalid. An ordinary function runs in a thread.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
    """
    guard = Guard(mesh, verify, when_blind)

    async def authenticate(request: Request, _: Annotated[object, Depends(_bearer_scheme)]) -> Claims:
        try:
            return await guard.authenticate_async(", ".join(request.headers.getlist("authorization")))
        except Refused as error:
            raise HTTPException(error.status, error.reason.description, error.headers) from error

    return authenticate
