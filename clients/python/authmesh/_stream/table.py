"""The revocations of one cluster, by "scope name": the keyed hash of a revoked subject, session or other ID."""

from __future__ import annotations

import hashlib
import math
import re
import time
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from .._errors import Reason
from .names import IssuerRule, decode_base64url, scope_names
from .revocations import Revocations, SignOuts

#: Accepted tokens are cached in two dicts of this size. When the newer one is full, it replaces the older one.
_CACHE_SIZE = 5_000
#: The memory of an accepted token with seven scope names, in 64-bit CPython.
_CACHE_ENTRY_BYTES = 1400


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

    def __init__(self, key: str, sign_outs: SignOuts | None = None) -> None:
        #: The HMAC key from which the cluster derives scope names.
        self.key = key
        #: Tells a node which revocations this table already has.
        self.cursor: str | None = None
        self._secret = decode_base64url(key)
        self._rules = _Rules((), frozenset())
        #: Limits on the lifetime of tokens: the first `iat` that each applies to, and the limit in seconds.
        self._lifetimes: list[tuple[int, int]] = []
        self._revocations = Revocations()
        self._sign_outs = sign_outs or SignOuts()
        #: The scope names of revoked signing keys that are no longer in the JWKS.
        self._withdrawn_keys: frozenset[str] = frozenset()
        self._pruned_until = 0
        #: Increases with every change that can affect an accepted token.
        self._version = 0
        self._newer_cache: dict[bytes, _CacheEntry] = {}
        self._older_cache: dict[bytes, _CacheEntry] = {}

    @property
    def size(self) -> int:
        """The number of revocations."""
        return self._revocations.size

    @property
    def pointers(self) -> frozenset[str]:
        """JSON pointers to the claims by which tokens have been revoked."""
        return self._rules.pointers

    def estimate_bytes(self) -> int:
        return self._revocations.estimate_bytes()

    def estimate_cache_bytes(self) -> int:
        return (len(self._newer_cache) + len(self._older_cache)) * _CACHE_ENTRY_BYTES

    def apply(self, message: Mapping[str, Any]) -> bool:
        """Applies a stream message (docs/design/protocol/followers.md). Returns whether it can affect a token."""
        issuers, pointers = self._rules
        if "issuers" in message:
            issuers = tuple(IssuerRule(*row[: len(IssuerRule._fields)]) for row in message["issuers"])
        rules = _Rules(issuers, pointers.union(message.get("claims", ())))
        if rules != self._rules:
            self._rules = rules

        if message.get("past", 0) > self._pruned_until:
            self._revocations.prune(message["past"])
            self._pruned_until = message["past"]
        self._revocations.add(message.get("marks", ()))
        if "withdrawn" in message:
            self._withdrawn_keys = frozenset(message["withdrawn"])
        self._lifetimes = message.get("lifetimes", self._lifetimes)

        # The version increases last, so that a token that another thread accepted during the changes is judged again.
        has_changed = not message.keys().isdisjoint(("marks", "claims", "withdrawn", "lifetimes"))
        if has_changed:
            self._version += 1
        self.cursor = message.get("cursor", self.cursor)
        return has_changed

    def judge(self, token: str, claims: Mapping[str, Any]) -> Reason | None:
        """Why a verified token must be rejected, or `None` if it is acceptable."""
        version, rules = self._version + self._sign_outs.version, self._rules
        digest = hashlib.sha256(token.encode(errors="surrogatepass")).digest()
        cached = self._newer_cache.get(digest) or self._older_cache.get(digest)

        # The service's function may report a token that it once accepted with a result such as `{"active": False}`.
        if cached and cached.rules is rules and "iss" in claims:
            if cached.version == version:
                return None
            names: frozenset[str] | None = cached.names
        else:
            if (rule := self.find_issuer(claims)) is None:
                return Reason.ISSUER
            names = scope_names(self._secret, rule, rules.pointers, token, claims)
        if names is None:
            return Reason.INVALID

        issued_at = to_seconds(claims.get("iat"))
        if self._lasts_too_long(issued_at, to_seconds(claims.get("exp"))):
            return Reason.LIFETIME
        if self.covers(names, issued_at or 0):
            return Reason.REVOKED

        if len(self._newer_cache) >= _CACHE_SIZE:
            self._older_cache, self._newer_cache = self._newer_cache, {}
        self._newer_cache[digest] = _CacheEntry(rules, names, version)
        return None

    def _lasts_too_long(self, issued_at: int | None, expires_at: int | None) -> bool:
        limits = (limit for since, limit in reversed(self._lifetimes) if since <= max(issued_at or 0, 0))
        start = int(time.time()) if issued_at is None else issued_at
        return expires_at is None or expires_at - start > next(limits, 0)

    def find_issuer(self, claims: Mapping[str, Any]) -> IssuerRule | None:
        if not isinstance(issuer := claims.get("iss"), str):
            return None
        return next((rule for rule in self._rules.issuers if re.fullmatch(rule.pattern, issuer)), None)

    def covers(self, names: Collection[str], issued_at: int) -> bool:
        """Whether a token with these scope names is revoked."""
        return (
            not self._withdrawn_keys.isdisjoint(names)
            or self._revocations.covers(names, issued_at)
            or self._sign_outs.covers(names, issued_at)
        )


def to_seconds(value: object) -> int | None:
    if isinstance(value, float):
        return math.floor(value) if math.isfinite(value) else None
    return value if isinstance(value, int) and not isinstance(value, bool) else None
