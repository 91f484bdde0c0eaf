"""The handle with which a stream waits for the end of its token."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from .._errors import Reason
from .._threads import create_future


class Watch:
    """Ends when its token is revoked, expires or is rejected, or when it or the mesh is closed.

    `Mesh.watch` creates it. As a context manager, it closes itself at the end of the block.
    """

    def __init__(self, on_close: Callable[[Watch], None]) -> None:
        self._on_close = on_close
        #: The first one counts. Unlike a comparison followed by an assignment, appending is atomic.
        self._reasons: list[Reason] = []
        self._has_ended = threading.Event()
        #: One future for each coroutine, because a shared one would keep the callbacks of those that were cancelled.
        self._waiters: set[Future[None]] = set()

    @property
    def reason(self) -> Reason | None:
        """Why the watch has ended, or `None` while it lasts."""
        return self._reasons[0] if self._reasons else None

    def wait(self, timeout: float | None = None) -> Reason | None:
        """Blocks until the watch ends, and returns the reason. Returns `None` after `timeout` seconds."""
        self._has_ended.wait(timeout)
        return self.reason

    async def wait_async(self) -> Reason:
        """Waits until the watch ends, and returns the reason."""
        waiter = create_future()
        self._waiters.add(waiter)
        try:
            if not self._reasons:
                await asyncio.wrap_future(waiter)
        finally:
            self._waiters.discard(waiter)
        return self._reasons[0]

    def close(self) -> None:
        self._end(Reason.CLOSED)
        self._on_close(self)

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _end(self, reason: Reason) -> None:
        self._reasons.append(reason)
        self._has_ended.set()
        with suppress(KeyError):
            while True:
                self._waiters.pop().set_result(None)
