"""Keeps the process from exiting while one of the package's threads is inside OpenSSL.

OpenSSL frees its global state at the exit, and a daemon thread that still uses that state crashes the process.
"""

from __future__ import annotations

import atexit
import time

from ._gate import CallGate

# All times are in seconds.
_MAX_EXIT_DELAY = 3.0
#: The time that Python gets to stop its daemon threads. Calls then resume, because the process may not be exiting:
#: `multiprocessing` can clear the exit handlers of a new child.
_PAUSE = 0.1

_paused_until = 0.0
_gate = CallGate(is_closed=lambda: bool(_paused_until) and time.monotonic() < _paused_until)

#: Makes the exit wait for the end of a `with` block. The block does not begin during that wait.
delay_exit = _gate.enter


class _ExitGuard:
    def __del__(self) -> None:
        global _paused_until
        _paused_until = time.monotonic() + _MAX_EXIT_DELAY
        _gate.wait_for_calls(_paused_until)
        _paused_until = time.monotonic() + _PAUSE


# Any exit handler may still sign a user out, so the wait must follow all of them. CPython releases their arguments
# after the last one has run, just before it stops the daemon threads.
atexit.register(lambda _: None, _ExitGuard())
