"""Lets a fork or an exit hold back new calls into a library, and wait for those in progress."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

#: In seconds. A lock could not be shared by threads and by the greenlets of a later monkey patch, so both sides poll.
_POLL_INTERVAL = 0.001


class CallGate:
    def __init__(self, is_closed: Callable[[], bool]) -> None:
        self._is_closed = is_closed
        #: One item for each call in progress.
        self._calls: set[object] = set()

    @contextmanager
    def enter(self) -> Iterator[None]:
        """Waits until the gate is open, and counts the block as a call in progress."""
        call = object()
        try:
            # Each side announces itself before it looks for the other, so they cannot both proceed.
            self._calls.add(call)
            while self._is_closed():
                self._calls.discard(call)
                time.sleep(_POLL_INTERVAL)
                self._calls.add(call)
            yield
        finally:
            self._calls.discard(call)

    def wait_for_calls(self, deadline: float) -> None:
        """Gives up at this monotonic time. The caller must close the gate first."""
        while self._calls and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL)

    def forget_calls(self) -> None:
        self._calls.clear()
