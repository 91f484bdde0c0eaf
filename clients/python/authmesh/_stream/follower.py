"""Keeps a stream open to one of the nodes, and applies its messages to the state."""

from __future__ import annotations

import os
import random
import time
from collections.abc import Sequence
from typing import Any

from .._errors import SetupError
from .._threads import create_thread
from .._transport import Endpoint
from .connection import Connection
from .instant import Instant
from .state import State
from .table import Table

# A "lease" is the period for which a node guarantees that it has sent every revocation.
# All times are in seconds.
_MIN_RECONNECT_DELAY = 0.1
_MAX_RECONNECT_DELAY = 3.0
_REPORT_INTERVAL = 0.25
#: A new lease is late if less than this is left of it when it arrives.
_MIN_LEASE_LEFT = 1.0
#: Leases are late while the follower works through a backlog. If they stay late this long, it reconnects.
_MAX_LATE_TIME = 3.0

_NODE_IS_BLIND = "the node cannot prove that it has every revocation: it has lost Redis or the other nodes"
_LEASES_ARE_LATE = "leases arrive late: the network or this process is slow, or a clock has jumped"

# Unlike the default generator, this one differs between forked workers, and ignores the application's seed.
_random = random.SystemRandom()


class Follower:
    """The background thread of one process."""

    def __init__(self, endpoints: Sequence[Endpoint], state: State) -> None:
        self._endpoints = endpoints
        self._state = state
        self._pid = os.getpid()
        self._is_stopped = False
        self._connection: Connection | None = None
        self._thread = create_thread("authmesh", self._follow)

    def start(self) -> None:
        self._thread.start()

    def stop(self, wait: bool) -> None:
        self._is_stopped = True
        if self._connection:
            self._connection.interrupt()
        if wait:
            self._thread.join()

    def _is_active(self) -> bool:
        # Under gevent, a copy of this thread continues in a forked child.
        return not self._is_stopped and os.getpid() == self._pid

    def _follow(self) -> None:
        count = len(self._endpoints)
        # A random start spreads the followers over the nodes.
        index = _random.randrange(count)
        failures = 0

        while self._is_active():
            endpoint = self._endpoints[index]
            session = _Session(endpoint, self._state, has_other_nodes=count > 1)
            try:
                self._read_stream(endpoint, session)
            except Exception as error:  # Whatever the node has sent, the next attempt may succeed.
                if not self._is_active():
                    return
                message = str(error) or type(error).__name__
                self._state.record_failure(endpoint.host, message, isinstance(error, SetupError))
                index = (index + 1) % count

            if not self._is_active():
                return
            self._state.stream_endpoint = None
            failures = 0 if session.has_renewed else failures + 1

            # The delay grows only after every address has failed.
            rounds = 0 if failures % count else min(failures // count, 8)
            if failures >= count or self._state.table:
                self._state.report()
            self._sleep(_random.uniform(0, min(_MIN_RECONNECT_DELAY * 2**rounds, _MAX_RECONNECT_DELAY)))

    def _read_stream(self, endpoint: Endpoint, session: _Session) -> None:
        table = self._state.table
        self._connection = Connection(endpoint)
        for message, sent_at in self._connection.read(table.cursor if table else None):
            if not self._is_active():
                return
            session.receive(message, sent_at)
            if session.has_table:
                self._state.report()
        if not session.has_table:
            raise ConnectionError("the stream ended before all revocations had arrived")

    def _sleep(self, seconds: float) -> None:
        """Sleeps in steps, to log a warning if the lease expires in the meantime."""
        while seconds > _REPORT_INTERVAL and self._is_active():
            time.sleep(_REPORT_INTERVAL)
            seconds -= _REPORT_INTERVAL
            self._state.report()
        time.sleep(min(seconds, _REPORT_INTERVAL))


class _Session:
    """Applies the messages of one stream."""

    def __init__(self, endpoint: Endpoint, state: State, has_other_nodes: bool) -> None:
        #: Whether the node has sent its whole table.
        self.has_table = False
        #: Whether the stream has delivered a lease in time.
        self.has_renewed = False
        self._endpoint = endpoint
        self._host = endpoint.host
        self._has_tags = False
        self._state = state
        self._has_other_nodes = has_other_nodes
        self._table: Table | None = None
        #: The end of the latest lease, in milliseconds since the request.
        self._last_until = 0
        self._late_since: float | None = None

    def receive(self, message: Any, sent_at: Instant) -> None:
        """Raises if the stream should be closed."""
        state = self._state
        if self._table is None:
            key = message.get("key") if isinstance(message, dict) else None
            if not isinstance(key, str):
                raise SetupError("the stream is not from authmesh")
            # Another key means another cluster. The old table stays in use until the new one is complete.
            self._table = state.table if state.table and state.table.key == key else Table(key, state.sign_outs)
            if state.table and state.table is not self._table:
                state.withdraw_results()
            state.clear_failure(self._host)

        if "tags" in message:
            state.set_tags(state.tags.updated(message["tags"]))
            self._has_tags = True
        if self._table.apply(message):
            state.announce_change()

        if (until := message.get("until")) is not None:
            self.has_table = True
            self._accept_lease(self._table, until, sent_at)

    def _accept_lease(self, table: Table, until: int, sent_at: Instant) -> None:
        state = self._state
        # A lease counts from the request, so a message that was delayed on its way cannot extend it.
        lease = sent_at.plus(until / 1000) if until > 0 else None
        state.stream_endpoint = self._endpoint if lease else None
        state.confirm(table, lease, self._has_tags)

        if lease is None:
            if self._has_other_nodes:
                raise ConnectionError(_NODE_IS_BLIND)
            state.record_failure(self._host, _NODE_IS_BLIND)
        elif until > self._last_until:
            state.stream_count += not self._last_until
            self._last_until = until
            self._check_lateness(lease)

    def _check_lateness(self, lease: Instant) -> None:
        if lease.elapsed() <= -_MIN_LEASE_LEFT:
            self.has_renewed, self._late_since = True, None
            return
        if self._late_since is None:
            self._late_since = time.monotonic()
        if time.monotonic() - self._late_since >= _MAX_LATE_TIME:
            raise TimeoutError(_LEASES_ARE_LATE)
        self._state.record_failure(self._host, _LEASES_ARE_LATE)
