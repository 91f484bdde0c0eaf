"""The revocations of one cluster, by "scope name": the keyed hash of a revoked subject, session or other ID."""

from __future__ import annotations

import math
import re
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from .._errors import Reason
from .names import IssuerRule, decode_base64url, scope_names

#: Accepted tokens are cached in two dicts of this size. When the newer one is full, it replaces the older one.
_CACHE_SIZE = 5_000

#: The latest revoked `iat`, and when the revocation expires. A plain tuple costs the garbage collector nothing.
_Revocation = tuple[float, int]


class _Rules(NamedTuple):
    """Everything that the scope names of a token depend on."""

    issuers: tuple[IssuerRule, ...]
    #: JSON pointers to the claims by which tokens have been revoked.
    pointers: frozenset[str]


class _CacheEntry(NamedTuple):
    rules: _Rules
    names: frozenset[str]
    version: int


class Table:
    """One thread calls `apply`, and any thread calls `judge`.

    There is no lock, because a fork could copy it while it is held. Instead, `judge` iterates only over values that
    `apply` replaces as a whole, or over copies.
    """

    def __init__(self, key: str) -> None:
        #: The HMAC key from which the cluster derives scope names.
        self.key = key
        #: Tells a node which revocations this table already has.
        self.cursor: str | None = None
        self._secret = decode_base64url(key)
        self._rules = _Rules((), frozenset())
        #: Limits on the lifetime of tokens: the first `iat` that each applies to, and the limit in seconds.
        self._lifetimes: list[tuple[int, int]] = []
        #: By scope name.
        self._unconditional: dict[str, _Revocation] = {}
        #: By scope name, then by condition (see `_is_revoked`).
        self._conditional: dict[str, dict[str, _Revocation]] = {}
        #: The scope names of revoked signing keys that are no longer in the JWKS.
        self._withdrawn_keys: frozenset[str] = frozenset()
        self._pruned_until = 0
        #: Increases with every change that can affect an accepted token.
        self._version = 0
        self._newer_cache: dict[str, _CacheEntry] = {}
        self._older_cache: dict[str, _CacheEntry] = {}

    @property
    def size(self) -> int:
        """The number of revocations."""
        return len(self._unconditional) + sum(map(len, self._conditional.copy().values()))

    def apply(self, message: Mapping[str, Any]) -> None:
        """Applies a message of the stream, whose `marks` are revocations. See docs/reference/stream.md."""
        issuers, pointers = self._rules
        if "issuers" in message:
            issuers = tuple(IssuerRule(*row[: len(IssuerRule._fields)]) for row in message["issuers"])
        rules = _Rules(issuers, pointers.union(message.get("claims", ())))
        if rules != self._rules:
            self._rules = rules
        if message.get("past", 0) > self._pruned_until:
            self._prune(message["past"])
        for name, not_before, expires, *rest in message.get("marks", ()):
            revocations, key = (
                (self._conditional.setdefault(name, {}), rest[0]) if rest else (self._unconditional, name)
            )
            known = revocations.get(key, (0, 0))
            revocations[key] = (max(math.inf if not_before is None else not_before, known[0]), max(expires, known[1]))
        if "withdrawn" in message:
            self._withdrawn_keys = frozenset(message["withdrawn"])
        self._lifetimes = message.get("lifetimes", self._lifetimes)
        # The version increases last, so that a token that another thread accepted during the changes is judged again.
        if message.keys() & {"marks", "withdrawn", "lifetimes"}:
            self._version += 1
        self.cursor = message.get("cursor", self.cursor)

    def judge(self, token: str, claims: Mapping[str, Any]) -> Reason | None:
        """Why a verified token must be rejected, or `None` if it is acceptable."""
        version, rules = self._version, self._rules
        cached = self._newer_cache.get(token) or self._older_cache.get(token)
        if cached and cached.rules is rules:
            if cached.version == version:
                return None
            names: frozenset[str] | None = cached.names
        else:
            issuer = claims.get("iss")
            matches = (rule for rule in rules.issuers if isinstance(issuer, str) and re.fullmatch(rule.pattern, issuer))
            if (rule := next(matches, None)) is None:
                return Reason.ISSUER
            names = scope_names(self._secret, rule, rules.pointers, token, claims)
        if names is None:
            return Reason.INVALID
        issued_at, expires_at = _to_seconds(claims.get("iat")), _to_seconds(claims.get("exp"))
        limits = (limit for since, limit in reversed(self._lifetimes) if since <= max(issued_at or 0, 0))
        start = int(time.time()) if issued_at is None else issued_at
        if expires_at is None or expires_at - start > next(limits, 0):
            return Reason.LIFETIME
        if self._is_revoked(names, issued_at or 0):
            return Reason.REVOKED
        if len(self._newer_cache) >= _CACHE_SIZE:
            self._older_cache, self._newer_cache = self._newer_cache, {}
        self._newer_cache[token] = _CacheEntry(rules, names, version)
        return None

    def _is_revoked(self, names: frozenset[str], issued_at: int) -> bool:
        if not names.isdisjoint(self._withdrawn_keys):
            return True
        for name in names:
            if (revocation := self._unconditional.get(name)) and issued_at <= revocation[0]:
                return True
            for condition, (not_before, _) in self._conditional.get(name, {}).copy().items():
                # "+NAME" requires the token to have that scope name, and "-NAME" exempts a token that has it.
                if issued_at <= not_before and (condition[1:] in names) == condition.startswith("+"):
                    return True
        return False

    def _prune(self, past: int) -> None:
        """Deletes the revocations that expired up to this Unix time."""

        def unexpired(revocations: dict[str, _Revocation]) -> dict[str, _Revocation]:
            return {key: revocation for key, revocation in revocations.items() if revocation[1] > past}

        self._unconditional = unexpired(self._unconditional)
        self._conditional = {name: kept for name, old in self._conditional.items() if (kept := unexpired(old))}
        self._pruned_until = past


def _to_seconds(value: object) -> int | None:
    if isinstance(value, float):
        return math.floor(value) if math.isfinite(value) else None
    return value if isinstance(value, int) and not isinstance(value, bool) else None
