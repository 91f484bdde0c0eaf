"""The results of the nodes for valid tokens."""

from __future__ import annotations

import hashlib
import math
from collections import OrderedDict
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from .._claims import Claims, NodeClaims, freeze
from .._stream.instant import Instant
from .._stream.state import State

_MAX_ENTRIES_PER_TOKEN = 8


def hash_token(token: str) -> bytes:
    return hashlib.sha256(token.encode("utf-8", "surrogatepass")).digest()


class Entry:
    """A node's response to a valid token."""

    __slots__ = (
        "accepted_version",
        "claims",
        "deadline",
        "expiry",
        "is_stale",
        "issued_at",
        "key",
        "names",
        "pointers",
    )

    def __init__(
        self, response: Mapping[str, Any], sent_at: Instant, pointers: frozenset[str], max_age_ms: int | None
    ) -> None:
        """Raises `LookupError`, `TypeError` or `ValueError` if the response is malformed."""
        claims, names, lifetime = response["claims"], response["names"], response["expires_in_ms"]
        if not isinstance(claims, dict) or not isinstance(names, list):
            raise TypeError("the claims or the names have the wrong type")
        if not names:
            raise ValueError("no revocation could cover a token without names")
        lifetime = math.inf if lifetime is None else lifetime
        ttl = min(response["ttl_ms"], lifetime, math.inf if max_age_ms is None else max_age_ms)
        self.claims: Claims = NodeClaims(freeze(claims))
        self.names = tuple(map(str, names))
        self.issued_at = int(response["iat"] or 0)
        self.key: str = response["key"]
        self.pointers = pointers
        self.is_stale = bool(response.get("stale"))
        # Both count from the request, so a response that was delayed on its way cannot extend them.
        self.deadline = sent_at.plus(ttl / 1000)
        self.expiry = sent_at.plus(lifetime / 1000)
        #: The version of the state in which the entry was last found to be current and not revoked.
        self.accepted_version: object = None

    def is_revoked(self, state: State) -> bool:
        return state.covers(self.names, self.issued_at)

    def lacks_pointer(self, state: State) -> bool:
        """Whether tokens have been revoked by a claim for which the entry has no scope names."""
        table = state.table
        return table is not None and table.key == self.key and not table.pointers <= self.pointers

    def is_acceptable(self, state: State) -> bool:
        """Whether the table can tell if the token is revoked, and it is not."""
        # The version is read first, so that a change during the check causes another check.
        version, table = state.version, state.table
        if self.accepted_version is not version:
            if table is None or table.key != self.key or self.lacks_pointer(state) or self.is_revoked(state):
                return False
            self.accepted_version = version
        return True


class TokenCache:
    """Evicts the least recently used token. Each step is one atomic operation on a dict, so a hit takes no lock."""

    def __init__(self, max_tokens: int) -> None:
        self._max_tokens = max_tokens
        #: By the token's hash, then by the maximum age of the request.
        self._tokens: OrderedDict[bytes, dict[int | None, Entry]] = OrderedDict()

    def __len__(self) -> int:
        return len(self._tokens)

    def get(self, digest: bytes, max_age_ms: int | None) -> Entry | None:
        try:
            self._tokens.move_to_end(digest)
            return self._tokens[digest][max_age_ms]
        except KeyError:
            return None

    def put(self, digest: bytes, max_age_ms: int | None, entry: Entry) -> None:
        entries = self._tokens.setdefault(digest, {})
        if max_age_ms not in entries and len(entries) >= _MAX_ENTRIES_PER_TOKEN:
            entries.clear()
        entries[max_age_ms] = entry
        with suppress(KeyError):
            while len(self._tokens) > self._max_tokens:
                self._tokens.popitem(last=False)

    def delete(self, digest: bytes) -> None:
        self._tokens.pop(digest, None)

    def clear(self) -> None:
        self._tokens.clear()
