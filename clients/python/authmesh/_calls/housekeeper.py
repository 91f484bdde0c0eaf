"""The thread that sweeps the cache and sends the reports of one process."""

from __future__ import annotations

import atexit
import os
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from .._stream.state import State
from .._threads import create_thread
from .._transport import Endpoint
from .client import Client
from .reports import ReportSender
from .usage import Usage

# All times are in seconds.
_INTERVAL = 10.0
#: Like the follower, this thread may start before gevent's monkey patch, so it polls instead of using a lock.
_POLL_INTERVAL = 0.5
_CLOSE_POLL_INTERVAL = 0.005
_CLOSE_TIMEOUT = 0.5

_random = random.SystemRandom()


class Housekeeper:
    def __init__(self, endpoints: Sequence[Endpoint], state: State, find_client: Callable[[], Client | None]) -> None:
        self._state = state
        self._find_client = find_client
        self._reports = ReportSender(endpoints, state)
        self._pid = os.getpid()
        self._stream_count = state.stream_count
        self._is_reporting = False
        self._is_departing = False

    def start(self) -> None:
        create_thread("authmesh-housekeeping", self._run).start()
        atexit.register(self.report_departure)

    def close(self) -> None:
        atexit.unregister(self.report_departure)
        self.report_departure()

    def report_departure(self) -> None:
        """Tells a node that this process ends on purpose. A thread does that, because a name lookup has no timeout."""
        if os.getpid() == self._pid and not self._is_departing:
            # The system may have no thread to spare.
            with suppress(RuntimeError):
                thread = create_thread("authmesh-report", self._send_last_report)
                thread.start()
                thread.join(_CLOSE_TIMEOUT)

    def _is_active(self) -> bool:
        return not self._state.is_closed and os.getpid() == self._pid

    def _run(self) -> None:
        due = time.monotonic() + _INTERVAL
        while self._is_active():
            self._state.reporter.read_level()
            if time.monotonic() >= due:
                due = time.monotonic() + _INTERVAL * _random.uniform(0.9, 1.05)
                self._work()
            if self._stream_count != self._state.stream_count:
                self._stream_count = self._state.stream_count
                due = 0
            time.sleep(_POLL_INTERVAL)

    def _work(self) -> None:
        try:
            if client := self._find_client():
                client.sweep()
            self._is_reporting = True
            if self._is_active() and not self._is_departing:
                self._reports.send(Usage.estimate(self._state, client.verifier.cache if client else None))
        except Exception as error:  # The next round may succeed.
            self._state.reporter.warn("housekeeping", f"cannot sweep the cache or send a report: {error!r}")
        finally:
            self._is_reporting = False

    def _send_last_report(self) -> None:
        self._is_departing = True
        try:
            while self._is_reporting:
                time.sleep(_CLOSE_POLL_INTERVAL)
            if os.getpid() == self._pid:
                self._reports.send_last()
        finally:
            self._is_departing = False
