"""The results of the nodes for valid tokens."""

from __future__ import annotations

import hashlib
import math
import sys
import time
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any

from .._claims import Claims, Terms, to_node_claims
from .._stream.instant import Instant
from .._stream.state import State

_MAX_ENTRIES_PER_TOKEN = 8
#: For how many seconds after its deadline an entry may be served while no node responds.
MAX_OVERDUE_TIME = 300.0
#: After this many tokens, a sweep pauses for the service's requests.
_SWEEP_SLICE = 500
_SWEEP_PAUSE_SECONDS = 0.001
#: From about this many tokens, the memory of all is estimated.
_MEMORY_SAMPLES = 16
#: The memory of an entry without its claims and scope names, in 64-bit CPython.
_ENTRY_BYTES = 800
#: Copying it is faster than letting OpenSSL look up the algorithm again.
SHA256 = hashlib.sha256()
_NOTHING_HIDDEN: Claims = {}


def hash_token(token: str) -> bytes:
    hasher = SHA256.copy()
    hasher.update(token.encode("utf-8", "surrogatepass"))
    return hasher.digest()


class Entry:
    """A node's response to a valid token."""

    __slots__ = (
        "accepted_version",
        "claims",
        "is_stale",
        "issued_at",
        "key",
        "lifetime",
        "names",
        "pointers",
        "sent_at",
        "tag",
        "tag_ttl",
        "ttl",
        "was_revoked",
    )

    def __init__(
        self, response: Mapping[str, Any], sent_at: Instant, pointers: frozenset[str], max_age_ms: int | None
    ) -> None:
        """Raises `LookupError`, `TypeError` or `ValueError` if the response is malformed."""
        claims = response["claims"]
        names = response["names"]
        named = response.get("named", _NOTHING_HIDDEN)
        if not (isinstance(claims, dict) and isinstance(names, list) and isinstance(named, dict)):
            raise TypeError("the claims or the names have the wrong type")
        # Joining also checks that the names are strings.
        if not "".join(names):
            raise ValueError("no revocation could cover a token without names")

        self.names = tuple(names)
        self.issued_at = int(response["iat"] or 0)
        self.key = sys.intern(response["key"])
        self.tag = None if (tag := response.get("tag")) is None else sys.intern(tag)
        self.pointers = pointers
        self.is_stale = bool(response.get("stale"))

        # The seconds below count from the request, so a response that was delayed on its way cannot extend them.
        self.sent_at = sent_at
        self.lifetime: float = math.inf if (left_ms := response["expires_in_ms"]) is None else left_ms / 1000
        limit = self.lifetime if max_age_ms is None else min(self.lifetime, max_age_ms / 1000)
        self.ttl: float = ttl if (ttl := response["ttl_ms"] / 1000) < limit else limit
        self.tag_ttl: float = ttl if (ttl := response.get("tag_ttl_ms", 0) / 1000) < limit else limit

        #: The version of the state in which the entry was last found to be current and not revoked.
        self.accepted_version: object = None
        #: Stays set, because a node with a wrong clock can make the table drop the revocation.
        self.was_revoked = False

        terms = Terms(
            self.names, self.issued_at, self.tag, sent_at, self.lifetime + response.get("leeway_ms", 0) / 1000
        )
        self.claims = to_node_claims(claims, named, terms)

    def time_left(self) -> float:
        """The seconds until the token expires."""
        return self.lifetime - self.sent_at.elapsed()

    def overdue_time(self, state: State) -> float:
        """The seconds since the entry's deadline. Negative before it."""
        age = self.sent_at.elapsed()
        if self.tag in state.tags.listed:
            return min(age - self.ttl, max(age - self.tag_ttl, state.tags_end.elapsed()))
        return age - self.ttl

    def is_withdrawn(self, state: State) -> bool:
        return state.tags.withdraws(self.tag, self.sent_at.monotonic)

    def is_useless(self, state: State) -> bool:
        """Whether the entry can never be served again."""
        age = self.sent_at.elapsed()
        return age >= self.lifetime or age >= max(self.ttl, self.tag_ttl) + MAX_OVERDUE_TIME or self.is_withdrawn(state)

    def is_revoked(self, state: State) -> bool:
        if state.covers(self.names, self.issued_at):
            self.was_revoked, self.accepted_version = True, None
        return self.was_revoked

    def lacks_pointer(self, state: State) -> bool:
        """Whether tokens have been revoked by a claim for which the entry has no scope names."""
        table = state.table
        return table is not None and table.key == self.key and not table.pointers <= self.pointers

    def is_acceptable(self, state: State) -> bool:
        """Whether the entry is not withdrawn, and the table proves that its token is not revoked."""
        # The version is read first, so that a change during the check causes another check.
        version, table = state.version, state.table
        if self.accepted_version is not version:
            if table is None or table.key != self.key or not table.pointers <= self.pointers:
                return False
            if self.is_withdrawn(state) or self.is_revoked(state) or table is not state.table:
                return False
            self.accepted_version = version
        return True


class TokenCache:
    """Evicts the least recently used token. Each step is one atomic operation on a dict, so a hit takes no lock."""

    def __init__(self, max_tokens: int) -> None:
        self._max_tokens = max_tokens
        #: By the token's hash, then by the maximum age of the request.
        self.tokens: OrderedDict[bytes, dict[int | None, Entry]] = OrderedDict()

    def __len__(self) -> int:
        return len(self.tokens)

    def estimate_bytes(self) -> int:
        """Measures a sample, so that neither a hit nor a miss has to keep count."""
        # Unlike the iterator of `OrderedDict`, that of `dict` is not disturbed by a hit.
        tokens: list[dict[int | None, Entry]] = list(dict.values(self.tokens))
        sample = tokens[:: len(tokens) // _MEMORY_SAMPLES + 1]
        entries = [entry for each in sample for entry in each.copy().values()]
        total = sum(_ENTRY_BYTES + _measure(entry.claims, entry.names) for entry in entries)
        return total * len(tokens) // max(len(sample), 1)

    def get(self, digest: bytes, max_age_ms: int | None) -> Entry | None:
        if (entries := self.tokens.get(digest)) is None:
            return None
        try:
            self.tokens.move_to_end(digest)
        except KeyError:
            return None
        return entries.get(max_age_ms)

    def put(self, digest: bytes, max_age_ms: int | None, entry: Entry) -> None:
        entries = self.tokens.setdefault(digest, {})
        if max_age_ms not in entries and len(entries) >= _MAX_ENTRIES_PER_TOKEN:
            entries.clear()
        entries[max_age_ms] = entry
        try:
            while len(self.tokens) > self._max_tokens:
                self.tokens.popitem(last=False)
        except KeyError:
            pass

    def sweep(self, state: State) -> None:
        for count, digest in enumerate(list(self.tokens), 1):
            for entry in self.tokens.get(digest, {}).copy().values():
                if not entry.is_useless(state):
                    break
            else:
                self.delete(digest)
            if count % _SWEEP_SLICE == 0:
                time.sleep(_SWEEP_PAUSE_SECONDS)

    def delete(self, digest: bytes) -> None:
        self.tokens.pop(digest, None)

    def clear(self) -> None:
        self.tokens.clear()


def _measure(*roots: object) -> int:
    """The bytes of JSON values, with everything in them."""
    values = list(roots)
    for value in values:
        if isinstance(value, dict):
            values += [*value, *value.values()]
        elif isinstance(value, (list, tuple)):
            values += value
    return sum(map(sys.getsizeof, values))
