"""Keeps the process from exiting while one of the package's threads is inside OpenSSL.

OpenSSL frees its global state at the exit, and a daemon thread that still uses that state crashes the process.
"""

from __future__ import annotations

import atexit
import time
from collections.abc import Iterator
from contextlib import contextmanager

# All times are in seconds.
_MAX_EXIT_DELAY = 3.0
#: The time that Python gets to stop its daemon threads. Calls then resume, because the process may not be exiting:
#: `multiprocessing` can clear the exit handlers of a new child.
_PAUSE = 0.1
#: Both sides poll, for the same reason as in `_forks`.
_POLL_INTERVAL = 0.001

#: One item for each call in progress.
_calls: set[object] = set()
_paused_until = 0.0


@contextmanager
def delay_exit() -> Iterator[None]:
    """Makes the exit wait for the end of the block. The block does not begin during that wait."""
    call = object()
    try:
        _calls.add(call)
        while _paused_until and time.monotonic() < _paused_until:
            _calls.discard(call)
            time.sleep(_POLL_INTERVAL)
            _calls.add(call)
        yield
    finally:
        _calls.discard(call)


class _ExitGuard:
    def __del__(self) -> None:
        global _paused_until
        _paused_until = time.monotonic() + _MAX_EXIT_DELAY
        while _calls and time.monotonic() < _paused_until:
            time.sleep(_POLL_INTERVAL)
        _paused_until = time.monotonic() + _PAUSE


# Any exit handler may still sign a user out, so the wait must follow all of them. CPython releases their arguments
# after the last one has run, just before it stops the daemon threads.
atexit.register(lambda _: None, _ExitGuard())
