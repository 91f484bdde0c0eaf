"""Decides whether to accept a token: from the cache, from a node's result, or from an overdue entry."""

from __future__ import annotations

import asyncio
import hashlib
import time
from concurrent.futures import Future

from .._arguments import Policy
from .._claims import Claims, unverified_claims
from .._errors import Reason, Refused
from .._stream.state import State
from .cache import Entry, TokenCache, hash_token
from .nodes import Failure, Problem
from .verify_calls import Outcome, Query, Rejection, VerifyCalls

#: For how many seconds after its deadline an entry may be served while no node responds.
_MAX_OVERDUE_TIME = 300.0
#: A call is repeated if a claim pointer has arrived during it.
_MAX_CALLS = 4
_TOO_MANY_CALLS = "revocations by new claims keep arriving"
#: Copying it is faster than letting OpenSSL look up the algorithm again.
_SHA256 = hashlib.sha256()


class NoResponse(Exception):
    """No node has responded, and the cache cannot help."""

    def __init__(self, refusal: Refused, allows_fallback: bool) -> None:
        super().__init__()
        self.refusal = refusal
        self.allows_fallback = allows_fallback


class Verifier:
    def __init__(self, calls: VerifyCalls, state: State, cache: TokenCache, is_stream_starved: bool) -> None:
        """`is_stream_starved` says that the stream's thread runs only during requests."""
        self.cache = cache
        self.hits = self.misses = self.stale = 0
        self._calls = calls
        self._state = state
        self._is_stream_starved = is_stream_starved

    def find_unchanged(self, token: bytes, max_age_ms: int | None) -> Claims | None:
        """A shortcut for the usual hit: the mesh is coherent, and nothing has changed since the entry was checked.

        It compares the clocks itself, because each function call is a measurable part of a request's time.
        """
        hasher = _SHA256.copy()
        hasher.update(token)
        entry = self.cache.get(hasher.digest(), max_age_ms)
        if entry is not None:
            state, monotonic, wall = self._state, time.monotonic(), time.time()
            lease, deadline = state.lease_end, entry.deadline
            if (
                deadline.monotonic > monotonic < lease.monotonic
                and deadline.wall > wall < lease.wall
                and entry.accepted_version is state.version
            ):
                self.hits += 1
                return entry.claims
        return None

    def find(self, token: str, policy: Policy) -> Claims | None:
        """The cached claims, or `None` for a miss. Raises `Refused` if the cached token is revoked."""
        entry, state = self.cache.get(hash_token(token), policy.max_age_ms), self._state
        if entry is not None and entry.deadline.elapsed() < 0:
            # The lease is read first. A table that is read earlier could lack revocations that arrived in between.
            blind_time = state.blind_time()
            if entry.is_acceptable(state):
                if blind_time < 0:
                    self.hits += 1
                    return entry.claims
                # A starved stream is behind after every idle period, so being blind says nothing about the nodes.
                if blind_time < policy.max_blind_time and not self._is_stream_starved:
                    self.hits += 1
                    self.stale += 1
                    return entry.claims
            elif entry.is_revoked(state):
                self.hits += 1
                raise Refused(Reason.REVOKED)
        self.misses += 1
        return None

    def fetch(self, token: str, policy: Policy) -> Claims:
        """Handles a miss. Raises `Refused` or `NoResponse`."""
        for _ in range(_MAX_CALLS):
            if (claims := self._settle(token, policy, self._start(token, policy).result())) is not None:
                return claims
        raise Refused(Reason.UNAVAILABLE, _TOO_MANY_CALLS)

    async def fetch_async(self, token: str, policy: Policy) -> Claims:
        for _ in range(_MAX_CALLS):
            outcome = await asyncio.wrap_future(self._start(token, policy))
            if (claims := self._settle(token, policy, outcome)) is not None:
                return claims
        raise Refused(Reason.UNAVAILABLE, _TOO_MANY_CALLS)

    def _start(self, token: str, policy: Policy) -> Future[Outcome]:
        digest, limit = hash_token(token), policy.max_blind_time
        query = Query(digest, policy.max_age_ms, limit if self._state.blind_time() < limit else 0)
        entry = self._find_reserve(digest, policy)
        return self._calls.start(token, query, entry is not None and self._staleness(entry) < limit)

    def _settle(self, token: str, policy: Policy, outcome: Outcome) -> Claims | None:
        """Returns `None` if the call must be repeated."""
        if self._state.is_closed:
            raise Refused(Reason.CLOSED)
        if isinstance(outcome, Rejection):
            raise Refused(outcome.reason, outcome.description)
        if isinstance(outcome, Failure):
            return self._serve_stale(token, policy, outcome)
        if outcome.is_revoked(self._state):
            raise Refused(Reason.REVOKED)
        if outcome.lacks_pointer(self._state):
            return None
        self.stale += outcome.is_stale
        return outcome.claims

    def _serve_stale(self, token: str, policy: Policy, failure: Failure) -> Claims:
        digest = hash_token(token)
        if (known := self.cache.get(digest, None)) and known.is_revoked(self._state):
            raise Refused(Reason.REVOKED)
        reason = Reason.BLIND if failure.code == "blind" else Reason.UNAVAILABLE
        if failure.problem is Problem.NO_RESPONSE and (entry := self._find_reserve(digest, policy)):
            if self._staleness(entry) < policy.max_blind_time:
                self.stale += 1
                return entry.claims
            reason = Reason.BLIND
        if failure.problem > Problem.TOO_OLD:
            raise Refused(reason, failure.message)
        # Only a JWT can be checked against the revocations. A fallback would answer a valid API key with 401.
        raise NoResponse(Refused(reason, failure.message), allows_fallback=unverified_claims(token) is not None)

    def _find_reserve(self, digest: bytes, policy: Policy) -> Entry | None:
        """The entry that can replace a node's response if `when_blind` allows it."""
        entry = self.cache.get(digest, None) if policy.max_age_ms is None else None
        if entry and entry.deadline.elapsed() < _MAX_OVERDUE_TIME and entry.expiry.elapsed() < 0:
            return entry if entry.is_acceptable(self._state) else None
        return None

    def _staleness(self, entry: Entry) -> float:
        return max(self._state.blind_time(), entry.deadline.elapsed())
