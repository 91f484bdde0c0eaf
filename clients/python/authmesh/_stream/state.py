"""What the stream client (the "follower") knows: the revocations, their "lease", and connection errors."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from datetime import datetime, timezone
from typing import Any, NamedTuple

from .._counters import Counters
from .._transport import Endpoint
from .instant import Instant
from .names import IssuerRule, decode_base64url, scope_names
from .reporter import Reporter
from .revocations import SignOuts
from .table import Table, to_seconds
from .tags import Tags

# All times are in seconds.
#: During an outage, failures are at most this far apart. A longer gap means that the process was paused.
_MAX_FAILURE_GAP = 7.0
#: A node sends a lease every 500 ms, so after this time one is overdue.
_MAX_LEASE_GAP = 1.0
#: The first load is not worth a warning unless it fails or takes this long.
_STARTUP_GRACE = 10.0
#: For how long after their last lease the tags still extend the lifetime of results.
_TAG_GRACE = 30.0


class _Failure(NamedTuple):
    message: str
    #: Whether someone has to change the configuration.
    is_permanent: bool


class _Outage(NamedTuple):
    start: Instant
    last_failure: Instant


class State:
    """The follower's thread writes, and any thread reads. Values are replaced as a whole, so there is no lock."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        #: Set once a node has sent all revocations.
        self.table: Table | None = None
        self.sign_outs = SignOuts()
        #: Replaced after every change that can affect a token. Unlike with a counter, two writers cannot lose a change.
        self.version = object()
        self._on_change = on_change
        self.is_closed = False
        self.reporter = Reporter()
        #: Until when a node guarantees that the table is complete (the lease). At first, the time of creation.
        self.lease_end = Instant.now()
        self.tags = Tags({})
        self.tags_end = self.lease_end
        self.counters = Counters()
        #: The node of the stream, while that delivers leases.
        self.stream_endpoint: Endpoint | None = None
        #: The number of streams that have delivered a lease.
        self.stream_count = 0
        #: Whether an adapter relies on the nodes to verify tokens.
        self.needs_verification = False
        #: Why the nodes refuse to verify tokens.
        self.setup_error: str | None = None
        #: When a node last sent a lease, even an expired one.
        self._last_lease_at: Instant | None = None
        #: The last failure of each host since the last lease.
        self._failures: dict[str, _Failure] = {}
        self._outage: _Outage | None = None

    def announce_change(self) -> None:
        self.version = object()
        self._on_change()

    def covers(self, names: Collection[str], issued_at: int) -> bool:
        """Whether a token with these scope names is revoked."""
        return (self.table or self.sign_outs).covers(names, issued_at)

    def covers_jwt(self, token: str, claims: Mapping[str, Any]) -> bool:
        """Like `covers`, for a token whose scope names no node has supplied."""
        names = None
        if (table := self.table) and (rule := table.find_issuer(claims)):
            names = scope_names(decode_base64url(table.key), rule, table.pointers, token, claims)
        elif (key := self.sign_outs.key) and isinstance(claims.get("iss"), str):
            names = scope_names(decode_base64url(key), IssuerRule("", ()), (), token, claims)
        return names is not None and self.covers(names, to_seconds(claims.get("iat")) or 0)

    def blind_time(self) -> float:
        """For how long revocations may have been missing (the follower is "blind"). Negative while the lease lasts."""
        return self.lease_end.elapsed()

    def blind_since(self) -> datetime:
        return datetime.fromtimestamp(min(self.lease_end.wall, time.time()), timezone.utc)

    def set_tags(self, tags: Tags) -> None:
        if tags != self.tags:
            self.tags = tags
            self.announce_change()

    def withdraw_results(self) -> None:
        self.set_tags(Tags({}, time.monotonic()))

    def confirm(self, table: Table, lease: Instant | None, has_tags: bool) -> None:
        """Records that a node has sent its whole table. `lease` is `None` if the node is blind."""
        if table is not self.table:
            if self.blind_time() < 0:
                # A different table means a different cluster, so the old lease ends now.
                self.lease_end = Instant.now()
            self.table = table
            self.announce_change()

        self._last_lease_at = Instant.now()
        if lease and lease.elapsed() < 0 and not self.is_closed:
            if has_tags:
                self.tags_end = lease.plus(_TAG_GRACE)
            self.lease_end = min(self.lease_end, lease, key=Instant.elapsed)
            self.counters.record_lease(self.lease_end.monotonic)
            self._failures, self._outage = {}, None

    def record_failure(self, host: str, message: str, is_permanent: bool = False) -> None:
        self._failures = {**self._failures, host: _Failure(message, is_permanent)}
        outage, now = self._current_outage(), Instant.now()
        self._outage = _Outage(outage.start if outage else now, now)

    def clear_failure(self, host: str) -> None:
        """Records that a host has started a stream, so its last failure no longer explains anything."""
        self._failures = {other: failure for other, failure in self._failures.items() if other != host}

    def is_ready(self) -> bool:
        return self.table is not None and not self.is_closed and self.setup_error is None

    def is_misconfigured(self) -> bool:
        return any(failure.is_permanent for failure in self._failures.values())

    def outage_time(self) -> float:
        """For how long every attempt has failed."""
        outage = self._current_outage()
        return outage.start.elapsed() if outage else 0

    def cause(self) -> str:
        """Why there is no lease."""
        if self.is_closed:
            return "the mesh is closed"
        if failures := self._failures:
            return "; ".join(f"{host}: {failure.message}" for host, failure in failures.items())
        if self._last_lease_at is None:
            return "the revocations are still loading"
        if self._last_lease_at.elapsed() < _MAX_LEASE_GAP:
            return "the node responds, but has not renewed its lease"
        return "no lease has arrived in time: the node or the network is slow, or this process was busy or paused"

    def report(self) -> None:
        """Logs a change between coherent and blind, or a reminder if one is due."""
        blind_time = self.blind_time()
        if blind_time < 0:
            self.reporter.report_coherent()
        elif not self.is_closed and (self.table or self._failures or blind_time >= _STARTUP_GRACE):
            self.reporter.report_blind(self.cause(), blind_time)

    def _current_outage(self) -> _Outage | None:
        outage = self._outage
        return outage if outage and outage.last_failure.elapsed() < _MAX_FAILURE_GAP else None
