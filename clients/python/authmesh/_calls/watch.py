"""The handle with which a stream waits for the end of its token."""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from weakref import WeakValueDictionary

from .._errors import Reason
from .._threads import create_future

#: A node's default leeway, in seconds. It is added to the `exp` of a token for which no node has stated the expiry.
DEFAULT_LEEWAY = 30.0
#: For how many seconds the middleware leaves an event stream to a service that also watches the token.
_FAREWELL_TIME = 2.0
#: By the hash of a token, the IDs of the service's own watches, except for those that it has closed before their end.
_own_watches: WeakValueDictionary[int, set[int]] = WeakValueDictionary()


class Watch:
    """Ends when its token is revoked, expires or is rejected, or when it or the mesh is closed.

    `Mesh.watch` creates it. As a context manager, it closes itself at the end of the block.
    """

    def __init__(self, on_close: Callable[[Watch], None], token: str = "") -> None:
        self._on_close = on_close
        self._own_watches = _own_watches.setdefault(hash(token), set())
        self._own_watches.add(id(self))
        self._ended_at = 0.0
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
        if not self._reasons:
            self._disown()
        self._end(Reason.CLOSED)
        self._on_close(self)

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _disown(self) -> None:
        """Records that the service will not react to the end of this watch."""
        self._own_watches.discard(id(self))

    def _is_overdue(self) -> bool:
        """Whether the middleware must end its event stream."""
        return bool(self._reasons) and (not self._own_watches or time.monotonic() - self._ended_at >= _FAREWELL_TIME)

    async def _wait_until_overdue(self) -> None:
        await self.wait_async()
        if not self._is_overdue():
            await asyncio.sleep(self._ended_at + _FAREWELL_TIME - time.monotonic())
        # A timer may fire early, and the service may start another watch.
        self._ended_at = -math.inf

    def _end(self, reason: Reason) -> None:
        self._ended_at = self._ended_at or time.monotonic()
        self._reasons.append(reason)
        self._has_ended.set()
        with suppress(KeyError):
            while True:
                self._waiters.pop().set_result(None)
