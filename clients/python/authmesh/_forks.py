"""Keeps the process from forking while one of the package's threads holds a lock of a library.

A child has no copy of that thread, so the lock would stay held, and the child could never connect to a node. This
concerns the locks of OpenSSL, of the name resolver, and of the modules that Python imports for the first host name.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

# All times are in seconds.
#: A call that takes longer is waiting for a name server, and holds no lock meanwhile.
_MAX_FORK_DELAY = 3.0
#: A lock could not be shared by threads and by the greenlets of a later monkey patch, so both sides poll.
_POLL_INTERVAL = 0.001

#: One item for each call in progress.
_calls: set[object] = set()
#: This process's ID, once for each fork in progress.
_forks: list[int] = []


@contextmanager
def delay_forks() -> Iterator[None]:
    """Makes `os.fork` wait for the end of the block. The block does not begin during a fork."""
    call = object()
    try:
        # Each side announces itself before it looks for the other, so they cannot both proceed.
        _calls.add(call)
        while _forks and os.getpid() in _forks:
            _calls.discard(call)
            time.sleep(_POLL_INTERVAL)
            _calls.add(call)
        yield
    finally:
        _calls.discard(call)


def _before_fork() -> None:
    _forks.append(os.getpid())
    deadline = time.monotonic() + _MAX_FORK_DELAY
    while _calls and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL)


def _after_fork_in_parent() -> None:
    del _forks[-1:]


def _after_fork_in_child() -> None:
    _forks.clear()
    _calls.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
