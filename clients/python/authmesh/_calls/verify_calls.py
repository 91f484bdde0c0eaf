"""Verifies tokens in a bounded number of shared calls, in threads, and caches the results."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from functools import partial

from .._arguments import is_bearer_token
from .._errors import Reason
from .._stream.instant import Instant
from .._stream.state import State
from .._threads import PoolFull, ThreadPool, create_future
from .cache import Entry, TokenCache
from .call import Failure
from .decision import Outcome
from .nodes import Nodes
from .verify_call import Query, Rejection, Result, VerifyCall

MAX_CONNECTIONS = 16
MAX_WAITING_CALLS = 1000
#: Calls that wait for a provider have a pool for each issuer, so that they delay no other tokens.
_MAX_SLOW_POOLS = 16
_MAX_SLOW_CONNECTIONS = 32
# All times are in seconds.
MAX_QUEUE_TIME = 12.0
#: The pause between calls during an outage.
_PROBE_INTERVAL = 1.0
#: The request that starts a probe waits this long, so that it succeeds if the outage is over.
_PROBE_WAIT = 0.25

_SETUP_MISTAKES = ("wrong_audience", "wrong_issuer", "bound")
CLOSED = Rejection(Reason.CLOSED, "")


class VerifyCalls:
    def __init__(self, nodes: Nodes, state: State, cache: TokenCache) -> None:
        self._nodes = nodes
        self._state = state
        self._cache = cache
        self._pool = ThreadPool("authmesh-verify", MAX_CONNECTIONS, MAX_WAITING_CALLS)
        self._slow_pools: dict[str, ThreadPool] = {}
        self._lock = threading.RLock()
        self._running: dict[Query, Future[Result]] = {}
        #: Set if the last call reached no node.
        self._last_failure: Failure | None = None
        self._probe: Future[Result] | None = None
        self._next_probe = Instant.now()

    def start(self, token: str, query: Query, can_serve_stale: bool = False) -> Future[Result]:
        """Does not block. The caller must check an `Entry` against the revocations when it gets it."""
        if not is_bearer_token(token):
            return _finished(Rejection(Reason.INVALID, "it is not a bearer token"))
        with self._lock:
            if outage := self._outage():
                return self._start_probe(token, query, outage, can_serve_stale)
            if not (future := self._running.get(query)):
                future = self._share(query)
                self._submit(self._pool, query, future, partial(VerifyCall, self._nodes, self._state, token, query))
            return future

    def is_needed_for(self, query: Query) -> bool:
        """Whether an event loop must leave this query to `start`."""
        return self._last_failure is not None or query in self._running or self._state.is_closed

    def resume(self, call: VerifyCall) -> Future[Result]:
        """Makes the remaining attempts of a call that an event loop has begun."""
        with self._lock:
            future = self._share(call.query)
            self._submit(self._find_pool(call), call.query, future, lambda: call)
            return future

    def record(self, query: Query, result: Result) -> Result:
        """Applies the result of a call to the cache and to the status."""
        state = self._state
        if isinstance(result, Failure):
            self._next_probe = Instant.now().plus(_PROBE_INTERVAL)
            self._last_failure = result if result.outcome is Outcome.NO_RESPONSE else None
            if result.outcome in (Outcome.REFUSED, Outcome.TOO_OLD):
                state.setup_error = result.message
            return self._log(result)
        self._last_failure = state.setup_error = None
        if not isinstance(result, Entry):
            self._cache.delete(query.digest)
            if result.code in _SETUP_MISTAKES:
                state.reporter.warn(result.code, f"a token was rejected ({result.code}): {result.description}")
        elif result.ttl > 0 and result.is_acceptable(state) and not state.is_closed:
            self._cache.put(query.digest, query.max_age_ms, result)
        return result

    def report_overload(self) -> Failure:
        return self._log(Failure(Outcome.UNDECIDED, "too many tokens are waiting for a node"))

    def sweep(self) -> None:
        with self._lock:
            for name, pool in list(self._slow_pools.items()):
                if pool.is_idle():
                    self._slow_pools.pop(name).close()

    def close(self) -> None:
        with self._lock:
            for pool in (self._pool, *self._slow_pools.values()):
                pool.close()

    def _outage(self) -> Failure | None:
        return self._last_failure if self._state.blind_time() >= 0 else None

    def _start_probe(self, token: str, query: Query, outage: Failure, can_serve_stale: bool) -> Future[Result]:
        if (self._probe and not self._probe.done()) or self._next_probe.elapsed() < 0:
            return _finished(outage)
        probe = self._probe = create_future()
        self._submit(self._pool, query, probe, partial(VerifyCall, self._nodes, self._state, token, query))
        if can_serve_stale:
            return _finished(outage)
        future = create_future()

        def wait_briefly() -> None:
            if wait([probe], _PROBE_WAIT).not_done and self._last_failure:
                future.set_result(outage)
            else:
                probe.add_done_callback(lambda _: future.set_result(outage if probe.exception() else probe.result()))

        try:
            self._pool.submit(wait_briefly)
        except PoolFull:
            future.set_result(outage)
        return future

    def _share(self, query: Query) -> Future[Result]:
        future = create_future()
        # A call that is under way may have been answered already, which is too early for a maximum age of 0.
        if query.max_age_ms != 0:
            self._running[query] = future
        return future

    def _find_pool(self, call: VerifyCall) -> ThreadPool:
        if (name := call.waits_for) is None:
            return self._pool
        # The node has responded.
        self._last_failure = None
        if name not in self._slow_pools and len(self._slow_pools) >= _MAX_SLOW_POOLS:
            name = ""
        if name not in self._slow_pools:
            self._slow_pools[name] = ThreadPool("authmesh-verify-slow", _MAX_SLOW_CONNECTIONS, MAX_WAITING_CALLS)
        return self._slow_pools[name]

    def _submit(self, pool: ThreadPool, query: Query, future: Future[Result], begin: Callable[[], VerifyCall]) -> None:
        """`begin` runs after the wait in the queue, so that a new call starts at the node that is best by then."""
        queued_at = Instant.now()

        def run() -> None:
            try:
                if result := self._run(begin(), future, queued_at):
                    self._finish(query, future, result)
            except BaseException as error:  # The waiters raise it, and would otherwise wait forever.
                self._finish(query, future, error)

        if self._state.is_closed:
            return self._finish(query, future, CLOSED)
        try:
            pool.submit(run)
        except PoolFull:
            self._finish(query, future, self.report_overload())

    def _run(self, call: VerifyCall, future: Future[Result], queued_at: Instant) -> Result | None:
        """Returns `None` if the call has moved to another pool."""
        if future is not self._probe and not call.has_response and (outage := self._outage()):
            return outage
        if queued_at.elapsed() >= MAX_QUEUE_TIME:
            return self.report_overload() if call.has_response else self._last_failure or self.report_overload()
        waits_for = call.waits_for
        while call.waits_for == waits_for:
            if self._state.is_closed:
                return CLOSED
            if result := call.attempt():
                return self.record(call.query, result)
        with self._lock:
            self._submit(self._find_pool(call), call.query, future, lambda: call)
        return None

    def _finish(self, query: Query, future: Future[Result], result: Result | BaseException) -> None:
        with self._lock:
            if self._running.get(query) is future:
                del self._running[query]
        if isinstance(result, BaseException):
            future.set_exception(result)
        else:
            future.set_result(result)

    def _log(self, failure: Failure) -> Failure:
        self._state.reporter.warn(failure.outcome.name + failure.code, f"cannot verify tokens: {failure.message}")
        return failure


def _finished(result: Result) -> Future[Result]:
    future = create_future()
    future.set_result(result)
    return future
