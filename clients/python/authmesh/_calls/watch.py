"""The handle with which a stream waits for the end of its token."""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Callable
from contextlib import suppress

from .._errors import Reason
from .._threads import create_future


class Watch:
    """Ends when its token is revoked, expires or is rejected, or when it or the mesh is closed.

    `Mesh.watch` creates it. As a context manager, it closes itself at the end of the block.
    """

    def __init__(self, on_close: Callable[[Watch], None]) -> None:
        self._on_close = on_close
        self._future: concurrent.futures.Future[Reason] = create_future()

    @property
    def reason(self) -> Reason | None:
        """Why the watch has ended, or `None` while it lasts."""
        return self._future.result() if self._future.done() else None

    def wait(self, timeout: float | None = None) -> Reason | None:
        """Blocks until the watch ends, and returns the reason. Returns `None` after `timeout` seconds."""
        try:
            return self._future.result(timeout)
        except concurrent.futures.TimeoutError:
            return None

    async def wait_async(self) -> Reason:
        """Waits until the watch ends, and returns the reason."""
        return await asyncio.wrap_future(self._future)

    def close(self) -> None:
        self._end(Reason.CLOSED)
        self._on_close(self)

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _end(self, reason: Reason) -> None:
        # The first reason counts.
        with suppress(concurrent.futures.InvalidStateError):
            self._future.set_result(reason)
