"""Authenticates a request for the framework adapters."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Iterable

from ._arguments import parse_bearer, parse_policy, parse_scopes
from ._claims import Claims, require_scopes
from ._errors import Reason, Refused
from ._mesh import Mesh
from ._own_verify import AsyncVerify, OwnVerify
from ._stream.reporter import Reporter

#: The key of the claims in an ASGI scope or a WSGI environment.
CLAIMS_KEY = "authmesh.claims"


class Guard:
    """Turns an `Authorization` header into claims, or raises `Refused`."""

    def __init__(
        self,
        mesh: Mesh,
        verify: AsyncVerify | None,
        *,
        scopes: Collection[str],
        max_age: float | None,
        when_blind: str | None,
        fallback: AsyncVerify | None,
    ) -> None:
        for name, function in (("verify", verify), ("fallback", fallback)):
            if function is not None and not callable(function):
                raise TypeError(f"{name} must be a function that returns the claims")
        if verify is not None and (fallback is not None or max_age is not None):
            raise TypeError("fallback and max_age apply only if a node verifies the tokens: omit verify")
        self._max_age_ms = parse_policy("serve" if when_blind is None else when_blind, max_age).max_age_ms
        self._mesh = mesh
        self._own_verify = None if verify is None else OwnVerify(verify, Reporter())
        self._scopes = parse_scopes(scopes)
        self._max_age = max_age
        self._when_blind = when_blind
        self._fallback = fallback
        # A subclass, such as the fake, may have its own `verify`.
        self._has_shortcut = verify is None and type(mesh) is Mesh
        if self._has_shortcut:
            mesh._state.needs_verification = True

    def find_cached(self, header: bytes) -> Claims | None:
        """A shortcut for a cache hit, without parsing and coroutines. After `None`, call `authenticate`."""
        # Only valid tokens are in the cache, so a hit proves that the rest of the header is well-formed.
        if self._has_shortcut and header[:7] == b"Bearer " and (verifier := self._mesh._latest_verifier):
            claims = verifier.find_unchanged(header[7:], self._max_age_ms)
            if self._scopes and claims is not None:
                require_scopes(claims, self._scopes)
            return claims
        return None

    def authenticate(self, header: str) -> Claims:
        token = _find_token(header)
        if self._own_verify:
            claims = self._own_verify.call(token)
            self._mesh.check(token, claims, self._when_blind)
        else:
            claims = self._mesh.verify(
                token,
                max_age=self._max_age,
                when_blind=self._when_blind,
                fallback=self._fallback,  # type: ignore[arg-type]  # WSGI passes an ordinary function.
            )
        if self._scopes:
            require_scopes(claims, self._scopes)
        return claims

    async def authenticate_async(self, header: str) -> Claims:
        token = _find_token(header)
        if self._own_verify:
            claims = await self._own_verify.call_async(token, asyncio.to_thread)
            self._mesh.check(token, claims, self._when_blind)
        else:
            claims = await self._mesh.verify_async(
                token, max_age=self._max_age, when_blind=self._when_blind, fallback=self._fallback
            )
        if self._scopes:
            require_scopes(claims, self._scopes)
        return claims


def find_authorization(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """The `Authorization` headers of an ASGI request, joined as WSGI servers do, so that two tokens are rejected."""
    found = None
    for name, value in headers:
        if len(name) == 13 and name.lower() == b"authorization":
            found = value if found is None else found + b", " + value
    return found or b""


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
