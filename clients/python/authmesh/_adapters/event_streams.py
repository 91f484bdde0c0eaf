"""Ends a `text/event-stream` response when the watch on its token ends."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Generic, TypeVar

from .._calls.watch import Watch
from .websocket import Disconnected

_T = TypeVar("_T")


def is_event_stream(content_type: str) -> bool:
    return content_type[:17].lower() == "text/event-stream"


class WatchedBody(Generic[_T]):
    """A WSGI body. A thread cannot be interrupted, so the body ends in place of its next chunk."""

    def __init__(self, body: Iterable[_T], start_watch: Callable[[], Watch | None]) -> None:
        """`start_watch` is repeated until it returns a watch, because an application may send its headers late."""
        self._body = body
        self._start_watch = start_watch
        self._watch: Watch | None = None

    def __iter__(self) -> Iterator[_T]:
        self._watch = self._watch or self._start_watch()
        for chunk in self._body:
            self._watch = self._watch or self._start_watch()
            if self._watch and self._watch._is_overdue():
                return
            yield chunk

    def close(self) -> None:
        if self._watch:
            self._watch.close()
        if close := getattr(self._body, "close", None):
            close()


async def watch_async_body(body: AsyncIterator[_T], start_watch: Callable[[], Watch]) -> AsyncIterator[_T]:
    """Interrupts the body as `asyncio.timeout` would, so that it stays in one task."""
    reader: asyncio.Task[Any] | None = None

    async def interrupt() -> None:
        await watch._wait_until_overdue()
        if reader:
            reader.cancel()

    with start_watch() as watch:
        interrupter = asyncio.ensure_future(interrupt())
        try:
            while not watch._is_overdue():
                reader = asyncio.current_task()
                chunk = await body.__anext__()
                reader = None
                if not watch._is_overdue():
                    yield chunk
        except StopAsyncIteration:
            pass
        except asyncio.CancelledError:
            if not reader or not interrupter.done() or (sys.version_info >= (3, 11) and reader.uncancel()):
                raise
        finally:
            interrupter.cancel()


class WatchedResponse:
    """An ASGI response. To the application, the end of the watch looks like a client that has disconnected."""

    def __init__(self, watch: Watch, send: Callable[[Any], Awaitable[None]]) -> None:
        self._watch = watch
        self._server_send = send
        self._closer: asyncio.Future[None] | None = None
        self._is_complete = False

    async def start(self, message: Any) -> None:
        await self._server_send(message)
        self._closer = asyncio.ensure_future(self._complete_when_watch_ends())

    async def send(self, message: Any) -> None:
        if not self._is_complete:
            if self._watch._is_overdue():
                raise Disconnected("the token is no longer valid")
            self._is_complete = message["type"] == "http.response.body" and not message.get("more_body")
        await self._server_send(message)

    async def close(self) -> None:
        """Call this when the application has returned."""
        with self._watch:
            if self._closer and self._watch.reason and not self._is_complete:
                await self._closer
            elif self._closer:
                self._closer.cancel()

    async def _complete_when_watch_ends(self) -> None:
        await self._watch._wait_until_overdue()
        if not self._is_complete:
            # The server then passes `http.disconnect` to the application. The client may have left already.
            with suppress(OSError):
                await self._server_send({"type": "http.response.body", "body": b""})
