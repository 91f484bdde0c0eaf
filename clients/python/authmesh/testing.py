"""A fake for the unit tests of services."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from datetime import datetime, timezone
from typing import Any

from ._arguments import parse_token, parse_when_blind
from ._errors import Reason, Refused
from ._mesh import Mesh, Status
from ._stream.names import claim_values

__all__ = ["FakeMesh"]


class FakeMesh(Mesh):
    """A mesh that needs no node. It accepts any string as a token until you revoke it."""

    def __init__(self, when_blind: str = "serve") -> None:
        # The base class is not initialized, because it would connect. This class overrides all of its methods.
        self._max_blind_time = parse_when_blind(when_blind)
        # One predicate for each revocation, which returns whether it covers a token.
        self._revocations: list[Callable[[str, Mapping[str, Any]], bool]] = []
        self._blind_since: float | None = None

    def revoke(self, **wanted: str | int) -> None:
        """Revokes the tokens that have all of these claims and were issued up to now, for example `sub="alice"`."""
        if not wanted:
            raise TypeError('revoke needs claims, such as sub="alice"')
        cutoff = int(time.time()) + 1

        def covers(_: str, claims: Mapping[str, Any]) -> bool:
            matches = (set(claim_values(value)) & set(claim_values(claims.get(name))) for name, value in wanted.items())
            return all(matches) and bool(claims.get("iat", 0) < cutoff)

        self._revocations.append(covers)

    def revoke_token(self, token: str | bytes) -> None:
        """Revokes one token."""
        revoked = parse_token(token, {})
        self._revocations.append(lambda jwt, _: jwt == revoked)

    def go_blind(self, seconds: float = 0) -> None:
        """Simulates an outage that began `seconds` ago. The mesh is then "blind": revocations may be missing."""
        self._blind_since = time.time() - seconds

    def recover(self) -> None:
        """Ends the outage."""
        self._blind_since = None

    @property
    def coherent(self) -> bool:
        return self._blind_since is None

    def ready(self, timeout: float | None = None) -> bool:
        return True

    async def ready_async(self, timeout: float | None = None) -> bool:
        return True

    def check(self, token: str | bytes, claims: Mapping[str, Any], when_blind: str | None = None) -> None:
        max_blind_time = self._max_blind_time if when_blind is None else parse_when_blind(when_blind)
        jwt = parse_token(token, claims)
        if any(covers(jwt, claims) for covers in self._revocations):
            raise Refused(Reason.REVOKED)
        if self._blind_since is not None and time.time() - self._blind_since >= max_blind_time:
            raise Refused(Reason.BLIND)

    def status(self) -> Status:
        since = self._blind_since
        return Status(
            loaded=True,
            coherent=since is None,
            cause=None if since is None else "the outage is simulated",
            blind_since=None if since is None else datetime.fromtimestamp(since, timezone.utc),
            revocations=len(self._revocations),
        )

    def close(self) -> None:
        pass
