"""Asks the nodes about tokens, in a bounded number of shared calls, and caches their results."""

from __future__ import annotations

import math
import threading
from collections.abc import Mapping
from concurrent.futures import Future
from typing import Any, NamedTuple, Union

from .._arguments import is_bearer_token
from .._errors import Reason
from .._stream.instant import Instant
from .._stream.state import State
from .._threads import PoolFull, ThreadPool, create_future
from .cache import Entry, TokenCache
from .nodes import Failure, Nodes, Problem, printable

_MAX_CONNECTIONS = 16
_MAX_WAITING_CALLS = 1000
# All times are in seconds.
#: For a response, if another node or an overdue entry can replace it.
_SHORT_TIMEOUT = 3.0
#: Otherwise, because a node may wait 10 s for its provider. It also bounds the wait for a connection.
_LONG_TIMEOUT = 12.0
#: The pause between calls during an outage.
_PROBE_INTERVAL = 1.0

_REASONS = {
    "revoked": Reason.REVOKED,
    "inactive": Reason.REVOKED,
    "wrong_issuer": Reason.ISSUER,
    "lifetime_too_long": Reason.LIFETIME,
}
_SETUP_MISTAKES = ("wrong_audience", "wrong_issuer", "bound")
_OVERLOAD = Failure(Problem.UNDECIDED, "too many tokens are waiting for a node")


class Rejection(NamedTuple):
    reason: Reason
    description: str


Outcome = Union[Entry, Rejection, Failure]


class Query(NamedTuple):
    """Concurrent calls with equal queries are shared."""

    digest: bytes
    max_age_ms: int | None
    max_blind_time: float


class VerifyCalls:
    def __init__(self, nodes: Nodes, state: State, cache: TokenCache) -> None:
        self._nodes = nodes
        self._state = state
        self._cache = cache
        self._pool = ThreadPool("authmesh-verify", _MAX_CONNECTIONS, _MAX_WAITING_CALLS)
        self._lock = threading.Lock()
        self._running: dict[Query, Future[Outcome]] = {}
        #: Set if the last call reached no node.
        self._last_failure: Failure | None = None
        self._next_probe = Instant.now()

    def start(self, token: str, query: Query, can_serve_stale: bool = False) -> Future[Outcome]:
        """Does not block. The caller must check an `Entry` against the revocations when it gets it."""
        if not is_bearer_token(token):
            return _finished(Rejection(Reason.INVALID, "it is not a bearer token"))
        if self._state.is_closed:
            return _finished(Rejection(Reason.CLOSED, ""))
        with self._lock:
            if outage := self._outage():
                if self._next_probe.elapsed() < 0:
                    return _finished(outage)
                self._next_probe = Instant.now().plus(_PROBE_INTERVAL)
            if future := self._running.get(query):
                return future
            queued_at, is_probe = Instant.now(), outage is not None
            try:
                future = self._pool.submit(lambda: self._run(token, query, can_serve_stale, queued_at, is_probe))
            except PoolFull:
                return _finished(self._report(_OVERLOAD))
            # A call that is under way may have been answered already, which is too early for a maximum age of 0.
            if query.max_age_ms != 0:
                self._running[query] = future
            return future

    def close(self) -> None:
        self._pool.close()

    def _outage(self) -> Failure | None:
        return self._last_failure if self._state.blind_time() >= 0 else None

    def _run(self, token: str, query: Query, can_serve_stale: bool, queued_at: Instant, is_probe: bool) -> Outcome:
        try:
            if self._state.is_closed:
                return Rejection(Reason.CLOSED, "")
            if not is_probe and (outage := self._outage()):
                return outage
            if queued_at.elapsed() >= _LONG_TIMEOUT:
                return self._last_failure or self._report(_OVERLOAD)
            return self._call(token, query, _SHORT_TIMEOUT if can_serve_stale else _LONG_TIMEOUT)
        finally:
            with self._lock:
                self._running.pop(query, None)

    def _call(self, token: str, query: Query, last_timeout: float) -> Outcome:
        state = self._state
        pointers = state.table.pointers if state.table else frozenset()
        request: dict[str, Any] = {"token": token, "claim_pointers": sorted(pointers)}
        if query.max_age_ms is not None:
            request["max_age_ms"] = query.max_age_ms
        if query.max_blind_time < math.inf:
            request["max_blind_ms"] = round(query.max_blind_time * 1000)

        def parse(response: Mapping[str, Any], sent_at: Instant) -> Entry | Rejection:
            if response["active"] is not True:
                self._cache.delete(query.digest)
                return self._parse_rejection(response)
            entry = Entry(response, sent_at, pointers, query.max_age_ms)
            if entry.deadline != sent_at and entry.is_acceptable(state) and not state.is_closed:
                self._cache.put(query.digest, query.max_age_ms, entry)
            return entry

        outcome = self._nodes.post("/verify", request, parse, _SHORT_TIMEOUT, last_timeout)
        if isinstance(outcome, Failure) and outcome.problem is Problem.NO_RESPONSE:
            if self._last_failure is None:
                self._next_probe = Instant.now().plus(_PROBE_INTERVAL)
            self._last_failure = outcome
        else:
            self._last_failure = None
        return self._report(outcome) if isinstance(outcome, Failure) else outcome

    def _parse_rejection(self, response: Mapping[str, Any]) -> Rejection:
        code, description = response["reason"], printable(response.get("description", ""))
        if code in _SETUP_MISTAKES:
            self._state.reporter.warn(code, f"a token was rejected ({code}): {description}")
        return Rejection(_REASONS.get(code, Reason.INVALID), description)

    def _report(self, failure: Failure) -> Failure:
        self._state.reporter.warn(failure.problem.name + failure.code, f"cannot verify tokens: {failure.message}")
        return failure


def _finished(outcome: Outcome) -> Future[Outcome]:
    future = create_future()
    future.set_result(outcome)
    return future
