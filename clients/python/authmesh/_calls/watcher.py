"""Ends the watches of a process, from one thread that sleeps until a revocation arrives or a timer is due."""

from __future__ import annotations

import heapq
import itertools
import math
import os
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

from .._claims import Claims, NodeClaims
from .._errors import Reason
from .._stream.instant import Instant
from .._stream.names import unverified_claims
from .._stream.state import State
from .._stream.table import to_seconds
from .._threads import create_thread
from .cache import Entry, TokenCache, hash_token
from .verify_call import Query, Rejection, Result
from .verify_calls import VerifyCalls
from .watch import DEFAULT_LEEWAY, Watch

# All times are in seconds.
_MIN_RETRY_DELAY = 1.0
_MAX_RETRY_DELAY = 30.0
#: Bounds a wait, which the operating system limits, and which does not advance while a machine sleeps.
_MAX_SLEEP = 60.0
#: A new claim pointer makes all watches due at once. They must leave connections for the service's requests.
_MAX_CALLS = 8


class _Stream:
    """What is known about the token of a watch."""

    def __init__(self, watch: Watch, token: str, claims: Claims | None, is_own: bool, grace: float) -> None:
        self.watch = watch
        self.token = token
        self.digest = hash_token(token)
        #: Set if the service has verified the token itself. The token then never becomes due.
        self.own_claims = claims if is_own else None
        self.terms = claims.terms if isinstance(claims, NodeClaims) else None
        self.grace = grace
        #: When a node reported that the token has expired.
        self.expired_at: Instant | None = None
        self.entry: Entry | None = None
        #: When to verify the token again. `None` while it waits for a call.
        self.due: Instant | None = None if is_own else Instant.now()
        self.retry_delay = _MIN_RETRY_DELAY
        self.timer: int | None = None

    def adopt(self, entry: Entry, state: State) -> None:
        self.entry, self.terms = entry, entry.claims.terms
        if (overdue_time := entry.overdue_time(state)) < 0 and not entry.is_withdrawn(state):
            self.due = Instant.now().plus(-overdue_time)
            self.retry_delay = _MIN_RETRY_DELAY

    def is_outdated(self, state: State) -> bool:
        """Whether something has changed since the entry's request, so that another call can have another result."""
        if not (entry := self.entry):
            return False
        has_missed_removal = entry.sent_at.monotonic < state.tags.last_removal and entry.is_withdrawn(state)
        return has_missed_removal or entry.lacks_pointer(state)

    def back_off(self) -> None:
        self.due = Instant.now().plus(self.retry_delay)
        self.retry_delay = min(self.retry_delay * 2, _MAX_RETRY_DELAY)

    def time_left(self) -> float:
        """The seconds until the token expires. Negative after that."""
        reported = -self.expired_at.elapsed() if self.expired_at else math.inf
        if self.terms:
            return min(reported, self.terms.lifetime - self.terms.sent_at.elapsed())
        expires_at = to_seconds((self.own_claims or unverified_claims(self.token) or {}).get("exp"))
        if expires_at is None:
            return reported
        return min(reported, max(0, min(expires_at, 1 << 53)) + DEFAULT_LEEWAY - time.time())

    def has_lost_key(self, state: State) -> bool:
        return self.terms is not None and state.tags.has_removed(self.terms.tag, self.terms.sent_at.monotonic)

    def is_revoked(self, state: State) -> bool:
        if self.entry and self.entry.is_acceptable(state):
            return False
        if self.entry and self.entry.is_revoked(state):
            return True
        if self.terms and state.covers(self.terms.names, self.terms.issued_at):
            return True
        # No node has supplied current scope names, as after a fallback. Those of a JWT can be computed here.
        claims = self.own_claims or unverified_claims(self.token)
        return claims is not None and state.covers_jwt(self.token, claims)


class Watcher:
    """Only its thread touches the timers and the inserted streams. Other threads send it tasks."""

    def __init__(
        self, calls: VerifyCalls, state: State, cache: TokenCache, set_following: Callable[[bool], None]
    ) -> None:
        """After `close`, `set_following` keeps the stream of revocations open for the watches that have a grace."""
        self._set_following = set_following
        self._closed_at: Instant | None = None
        self._calls = calls
        self._state = state
        self._cache = cache
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._is_running = False
        self._tasks: deque[Callable[[], None]] = deque()
        self._wakeup = threading.Event()

        self._streams: dict[Watch, _Stream] = {}
        self._version = state.version
        #: A heap of monotonic times and timer IDs. A timer is cancelled by deleting it from `_timers`.
        self._schedule: list[tuple[float, int]] = []
        self._timers: dict[int, _Stream] = {}
        self._timer_ids = itertools.count()
        #: The streams that wait for one of the calls, in order.
        self._backlog: dict[Watch, _Stream] = {}
        self._running_calls = 0

    def add(self, token: str, claims: Claims | None = None, is_own: bool = False, grace: float = 0) -> Watch:
        """The arguments are those of `Mesh._watch_response`."""
        watch = Watch(lambda watch: self._post(partial(self._remove, watch)), token)
        stream = _Stream(watch, token, claims, is_own, grace)
        if not is_own and (entry := self._cache.get(stream.digest, None)):
            stream.adopt(entry, self._state)

        with self._lock:
            if self._state.is_closed and not grace:
                watch._end(Reason.CLOSED)
                return watch
            # The thread would notice this only after the caller has sent its first message.
            if stream.is_revoked(self._state):
                watch._end(Reason.REVOKED)
                return watch

            if not self._is_running:
                create_thread("authmesh-watch", self._run).start()
                self._is_running = True
            self._post(partial(self._insert, stream))
        return watch

    def wake(self) -> None:
        """Call this after the revocations have changed."""
        self._wakeup.set()

    def close(self) -> None:
        self._closed_at = self._closed_at or Instant.now()
        if not self._is_running:
            self._set_following(False)
        self._post(self._review_all)

    def _post(self, task: Callable[[], None]) -> None:
        if os.getpid() == self._pid:
            self._tasks.append(task)
            self._wakeup.set()

    def _run(self) -> None:
        while os.getpid() == self._pid:
            self._wakeup.clear()
            self._work()
            if self._closed_at:
                # `add` either posts its stream before this check, or starts another thread.
                with self._lock:
                    self._is_running = bool(self._streams or self._tasks)
                    self._set_following(self._is_running)
                    if not self._is_running:
                        return
            delay = self._schedule[0][0] - time.monotonic() if self._schedule else _MAX_SLEEP
            self._wakeup.wait(max(0, min(delay, _MAX_SLEEP)))

    def _work(self) -> None:
        for _ in range(len(self._tasks)):
            self._tasks.popleft()()

        if self._version is not self._state.version:
            self._version = self._state.version
            for stream in list(self._streams.values()):
                if not (stream.entry and stream.entry.is_acceptable(self._state)):
                    self._review(stream, stream.is_outdated(self._state))

        now = time.monotonic()
        while self._schedule and self._schedule[0][0] <= now:
            if timed := self._timers.get(heapq.heappop(self._schedule)[1]):
                self._review(timed)

        while self._backlog and self._running_calls < _MAX_CALLS:
            self._verify(self._backlog.pop(next(iter(self._backlog))))

        # Cancelled timers stay in the heap until they outnumber the others.
        if len(self._schedule) > 2 * len(self._timers):
            self._schedule = sorted(timer for timer in self._schedule if timer[1] in self._timers)

    def _review_all(self) -> None:
        for stream in list(self._streams.values()):
            self._review(stream)

    def _insert(self, stream: _Stream) -> None:
        self._streams[stream.watch] = stream
        self._review(stream, stream.is_outdated(self._state))

    def _review(self, stream: _Stream, is_outdated: bool = False) -> None:
        """Ends the watch, or sets its timer."""
        if stream.is_revoked(self._state):
            return self._end(stream.watch, Reason.REVOKED)

        delay = min(stream.time_left(), -self._closed_at.elapsed() if self._closed_at else math.inf)
        if delay <= 0:
            # The token cannot be verified again, so only the stream of revocations can end the grace early.
            delay += stream.grace
            if delay <= 0 or stream.has_lost_key(self._state):
                return self._end(stream.watch, Reason.CLOSED if self._closed_at else Reason.INVALID)
        elif stream.due:
            if is_outdated or stream.due.elapsed() >= 0:
                stream.due = None
                self._backlog[stream.watch] = stream
            else:
                delay = min(delay, -stream.due.elapsed())

        self._set_timer(stream, delay)

    def _verify(self, stream: _Stream) -> None:
        # A lease may have extended the entry, or a request or another watch may have renewed it.
        for entry in (self._cache.get(stream.digest, None), stream.entry):
            if entry and entry.overdue_time(self._state) < 0 and entry.is_acceptable(self._state):
                return self._apply(stream, entry)
        self._running_calls += 1
        call = self._calls.start(stream.token, Query(stream.digest, None, math.inf, self._state.tags.last_removal))
        call.add_done_callback(lambda call: self._post(partial(self._finish_call, stream, call)))

    def _finish_call(self, stream: _Stream, call: Future[Result]) -> None:
        self._running_calls -= 1
        if stream.watch in self._streams:
            self._apply(stream, None if call.exception() else call.result())

    def _apply(self, stream: _Stream, result: Result | None) -> None:
        if isinstance(result, Rejection):
            if result.code == "expired":
                stream.expired_at = Instant.now()
            elif result.reason is not Reason.CLOSED:
                return self._end(stream.watch, result.reason)
        if isinstance(result, Entry):
            stream.adopt(result, self._state)
        if stream.due is None:
            stream.back_off()
        self._review(stream, is_outdated=isinstance(result, Entry) and stream.is_outdated(self._state))

    def _end(self, watch: Watch, reason: Reason) -> None:
        self._remove(watch)
        watch._end(reason)

    def _remove(self, watch: Watch) -> None:
        if stream := self._streams.pop(watch, None):
            self._backlog.pop(watch, None)
            self._cancel_timer(stream)

    def _set_timer(self, stream: _Stream, delay: float) -> None:
        self._cancel_timer(stream)
        stream.timer = next(self._timer_ids)
        self._timers[stream.timer] = stream
        heapq.heappush(self._schedule, (time.monotonic() + delay, stream.timer))

    def _cancel_timer(self, stream: _Stream) -> None:
        if stream.timer is not None:
            del self._timers[stream.timer]
