"""Authenticates a request for the framework adapters: verifies its token, and checks for a revocation."""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Union

from ._arguments import parse_bearer, parse_when_blind
from ._errors import Reason, Refused
from ._mesh import Mesh

Claims = Mapping[str, Any]
#: Verifies the signature, expiry, issuer and audience. Returns the claims, and raises if the token is invalid.
Verify = Callable[[str], Claims]
#: Like `Verify`, but it may also be a coroutine function.
AsyncVerify = Callable[[str], Union[Claims, Awaitable[Claims]]]

#: The key of the claims in an ASGI scope or a WSGI environment.
CLAIMS_KEY = "authmesh.claims"
_MAX_CAUSE_DEPTH = 8

_logger = logging.getLogger("authmesh")


class Guard:
    """Turns an `Authorization` header into claims, or raises `Refused`."""

    def __init__(self, mesh: Mesh, verify: AsyncVerify, when_blind: str | None) -> None:
        if not callable(verify):
            raise TypeError("verify must be a function that returns the claims")
        if when_blind is not None:
            parse_when_blind(when_blind)
        self._mesh = mesh
        self._verify = verify
        self._when_blind = when_blind

    def authenticate(self, header: str) -> Claims:
        token = _find_token(header)
        with _translate_errors():
            claims = self._verify(token)
        if inspect.isawaitable(claims):
            raise TypeError("WSGI cannot wait for a coroutine: verify must be an ordinary function")
        self._mesh.check(token, claims, self._when_blind)
        return claims

    async def authenticate_async(self, header: str) -> Claims:
        token = _find_token(header)
        result: Claims | Awaitable[Claims]
        with _translate_errors():
            if inspect.iscoroutinefunction(self._verify):
                result = self._verify(token)
            else:
                # `verify` may fetch the JWKS, which would block the event loop.
                result = await asyncio.to_thread(self._verify, token)
            claims: Claims = await result if inspect.isawaitable(result) else result
        self._mesh.check(token, claims, self._when_blind)
        return claims


def parse_public_paths(paths: Collection[str]) -> frozenset[str]:
    if isinstance(paths, str):
        raise TypeError('public_paths must be a list, such as ["/healthz"]')
    return frozenset(paths)


def render(error: Refused) -> tuple[list[tuple[str, str]], bytes]:
    """The headers and the body of the response."""
    body = json.dumps({"error": error.reason.value, "error_description": error.reason.description}).encode()
    return [*error.headers.items(), ("Content-Type", "application/json"), ("Content-Length", str(len(body)))], body


def _find_token(header: str) -> str:
    token = parse_bearer(header)
    if token is None:
        raise Refused(Reason.MISSING)
    return token


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except (Refused, NameError, ImportError):
        # No token can cause a NameError or an ImportError. They are bugs, which a 401 would hide.
        raise
    except Exception as error:
        # Only the type, because the message could contain a claim.
        _logger.debug("verify raised %s", type(error).__name__)
        raise Refused(Reason.UNAVAILABLE if _is_outage(error) else Reason.INVALID) from error


def _is_outage(error: BaseException) -> bool:
    """Whether verification failed because of the network. A 401 would make clients discard a valid token."""
    for _ in range(_MAX_CAUSE_DEPTH):
        if isinstance(error, (OSError, asyncio.TimeoutError)):
            return True
        cause = error.__cause__ or error.__context__
        if cause is None:
            break
        error = cause
    return False
