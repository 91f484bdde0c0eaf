"""Keeps the process from forking while one of the package's threads holds a lock of a library.

A child has no copy of that thread, so the lock would stay held, and the child could never connect to a node. This
concerns the locks of OpenSSL, of the name resolver, and of the modules that Python imports for the first host name.
"""

from __future__ import annotations

import os
import time

from ._gate import CallGate

#: In seconds. A call that takes longer is waiting for a name server, and holds no lock meanwhile.
_MAX_FORK_DELAY = 3.0

#: This process's ID, once for each fork in progress.
_forks: list[int] = []
_gate = CallGate(is_closed=lambda: bool(_forks) and os.getpid() in _forks)

#: Makes `os.fork` wait for the end of a `with` block. The block does not begin during a fork.
delay_forks = _gate.enter


def _before_fork() -> None:
    _forks.append(os.getpid())
    _gate.wait_for_calls(time.monotonic() + _MAX_FORK_DELAY)


def _after_fork_in_parent() -> None:
    del _forks[-1:]


def _after_fork_in_child() -> None:
    _forks.clear()
    _gate.forget_calls()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
