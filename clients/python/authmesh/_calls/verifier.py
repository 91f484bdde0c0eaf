"""Decides whether to accept a token: from the cache, from a node's result, or from an overdue entry."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from concurrent.futures import Future

from .._arguments import Policy
from .._claims import Claims
from .._errors import Reason, Refused
from .._stream.names import unverified_claims
from .._stream.state import State
from .cache import MAX_OVERDUE_TIME, SHA256, Entry, TokenCache
from .call import Failure
from .decision import Outcome
from .loop_calls import LoopCalls
from .verify_call import Query, Rejection, Result
from .verify_calls import VerifyCalls

#: A call is repeated if a claim pointer has arrived during it.
_MAX_CALLS = 4
_TOO_MANY_CALLS = "revocations by new claims keep arriving"

_logger = logging.getLogger("authmesh")


class NoResponse(Exception):
    """No node has responded, and the cache cannot help."""

    def __init__(self, refusal: Refused, allows_fallback: bool) -> None:
        super().__init__()
        self.refusal = refusal
        self.allows_fallback = allows_fallback


class Verifier:
    def __init__(
        self, calls: VerifyCalls, loop_calls: LoopCalls, state: State, cache: TokenCache, is_stream_starved: bool
    ) -> None:
        """`is_stream_starved` says that the stream's thread runs only during requests."""
        self.cache = cache
        self._loop_calls = loop_calls
        self._calls = calls
        self._state = state
        self._is_stream_starved = is_stream_starved

    def find_unchanged(self, token: bytes, max_age_ms: int | None) -> Claims | None:
        """A shortcut for the usual hit: the mesh is coherent, and nothing has changed since the entry was checked.

        It reads the cache and the clocks itself, because each function call is a measurable part of a request's time.
        """
        hasher = SHA256.copy()
        hasher.update(token)
        digest = hasher.digest()

        tokens = self.cache.tokens
        if digest not in tokens:
            return None
        try:
            tokens.move_to_end(digest)
            entry = tokens[digest][max_age_ms]
        except KeyError:
            return None

        state = self._state
        monotonic = time.monotonic()
        wall = time.time()
        lease = state.lease_end
        if monotonic < lease.monotonic and wall < lease.wall and entry.accepted_version is state.version:
            sent_at = entry.sent_at
            if monotonic - sent_at.monotonic < entry.ttl > wall - sent_at.wall or (
                monotonic - sent_at.monotonic < entry.tag_ttl > wall - sent_at.wall
                and monotonic < state.tags_end.monotonic
                and wall < state.tags_end.wall
                and entry.tag in state.tags.listed
            ):
                state.counters.hits += 1
                if state.reporter.is_debugging:
                    _logger.debug("cache hit")
                return entry.claims
        return None

    def find(self, digest: bytes, policy: Policy) -> Claims | None:
        """The cached claims, or `None` for a miss. Raises `Refused` if the cached token is revoked."""
        entry = self.cache.get(digest, policy.max_age_ms)
        state = self._state
        if entry is not None and entry.overdue_time(state) < 0:
            # The lease is read first. A table that is read earlier could lack revocations that arrived in between.
            blind_time = state.blind_time()
            if entry.is_acceptable(state):
                # A starved stream is behind after every idle period, so being blind says nothing about the nodes.
                if blind_time < 0 or (blind_time < policy.max_blind_time and not self._is_stream_starved):
                    state.counters.hits += 1
                    state.counters.stale += blind_time >= 0
                    _logger.debug("cache hit")
                    return entry.claims
            elif entry.is_revoked(state):
                state.counters.hits += 1
                _logger.debug("cache hit: the token is revoked")
                raise Refused(Reason.REVOKED)

        state.counters.misses += 1
        return None

    def fetch(self, token: str, digest: bytes, policy: Policy) -> Claims:
        """Handles a miss. Raises `Refused` or `NoResponse`."""
        started_at = time.monotonic()
        try:
            for _ in range(_MAX_CALLS):
                result = self._start_in_thread(token, self._query(digest, policy), policy).result()
                if (claims := self._settle(token, digest, policy, result)) is not None:
                    return claims
            raise Refused(Reason.UNAVAILABLE, _TOO_MANY_CALLS)
        finally:
            self._record_miss(started_at)

    async def fetch_async(self, token: str, digest: bytes, policy: Policy) -> Claims:
        started_at = time.monotonic()
        try:
            for _ in range(_MAX_CALLS):
                query = self._query(digest, policy)
                waiter = self._loop_calls.start(token, query)
                progress = self._start_in_thread(token, query, policy) if waiter is None else await waiter
                result = await asyncio.wrap_future(progress) if isinstance(progress, Future) else progress
                if (claims := self._settle(token, digest, policy, result)) is not None:
                    return claims
            raise Refused(Reason.UNAVAILABLE, _TOO_MANY_CALLS)
        finally:
            self._record_miss(started_at)

    def _record_miss(self, started_at: float) -> None:
        seconds = time.monotonic() - started_at
        self._state.counters.miss_time += seconds
        if _logger.isEnabledFor(logging.DEBUG):
            self._state.reporter.is_debugging = True
            _logger.debug("cache miss (%.1f ms)", seconds * 1000)

    def _query(self, digest: bytes, policy: Policy) -> Query:
        limit = policy.max_blind_time
        if limit < math.inf and self._state.blind_time() >= limit:
            limit = 0
        # This is faster than the generated constructor.
        return tuple.__new__(Query, (digest, policy.max_age_ms, limit, self._state.tags.last_removal))

    def _start_in_thread(self, token: str, query: Query, policy: Policy) -> Future[Result]:
        entry = self._find_reserve(query.digest, policy)
        return self._calls.start(token, query, entry is not None and self._staleness(entry) < policy.max_blind_time)

    def _settle(self, token: str, digest: bytes, policy: Policy, result: Result) -> Claims | None:
        """Returns `None` if the call must be repeated."""
        state = self._state
        if state.is_closed:
            raise Refused(Reason.CLOSED)
        if not isinstance(result, Entry):
            if isinstance(result, Rejection):
                raise Refused(result.reason, result.description, code=result.code)
            return self._serve_stale(token, digest, policy, result)
        if result.accepted_version is not state.version:
            if result.is_revoked(state):
                raise Refused(Reason.REVOKED)
            if result.lacks_pointer(state):
                return None
        state.counters.stale += result.is_stale
        return result.claims

    def _serve_stale(self, token: str, digest: bytes, policy: Policy, failure: Failure) -> Claims:
        if (known := self.cache.get(digest, None)) and known.is_revoked(self._state):
            raise Refused(Reason.REVOKED)
        reason = Reason.BLIND if failure.code == "blind" else Reason.UNAVAILABLE
        if failure.outcome is Outcome.NO_RESPONSE and (entry := self._find_reserve(digest, policy)):
            if self._staleness(entry) < policy.max_blind_time:
                self._state.counters.stale += 1
                return entry.claims
            reason = Reason.BLIND
        if failure.outcome > Outcome.TOO_OLD:
            raise Refused(reason, failure.message, code=failure.code)
        # Only a JWT can be checked against the revocations. A fallback would answer a valid API key with 401.
        raise NoResponse(Refused(reason, failure.message), allows_fallback=unverified_claims(token) is not None)

    def _find_reserve(self, digest: bytes, policy: Policy) -> Entry | None:
        """The entry that can replace a node's response if `when_blind` allows it."""
        entry = self.cache.get(digest, None) if policy.max_age_ms is None else None
        if entry and entry.overdue_time(self._state) < MAX_OVERDUE_TIME and entry.time_left() > 0:
            return entry if entry.is_acceptable(self._state) else None
        return None

    def _staleness(self, entry: Entry) -> float:
        return max(self._state.blind_time(), entry.overdue_time(self._state))
