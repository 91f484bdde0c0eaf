"""Cuts a `text/event-stream` response when the watch on its token ends."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from typing import Any, Generic, TypeVar

from .._calls.watch import Watch
from .connections import Disconnected, abort_daphne, abort_uvicorn, is_disconnection

_T = TypeVar("_T")
#: Breaks the connection, and returns the exception that the body must raise.
_Abort = Callable[[], BaseException]


def is_event_stream(content_type: str) -> bool:
    return content_type[:17].lower() == "text/event-stream"


class WatchedBody(Generic[_T]):
    """A WSGI body. A thread cannot be interrupted, so the body fails in place of its next chunk."""

    def __init__(self, body: Iterable[_T], start_watch: Callable[[], Watch | None], abort: _Abort) -> None:
        """`start_watch` is repeated until it returns a watch, because an application may send its headers late."""
        self._body = body
        self._start_watch = start_watch
        self._abort = abort
        self._watch: Watch | None = None

    def __iter__(self) -> Iterator[_T]:
        self._watch = self._watch or self._start_watch()
        for chunk in self._body:
            self._watch = self._watch or self._start_watch()
            if self._watch and self._watch._is_overdue():
                raise self._abort()
            yield chunk

    def close(self) -> None:
        if self._watch:
            self._watch.close()
        if close := getattr(self._body, "close", None):
            close()


async def watch_async_body(
    body: AsyncIterator[_T], start_watch: Callable[[], Watch], abort: _Abort
) -> AsyncIterator[_T]:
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
            return
        except asyncio.CancelledError:
            if not (reader and interrupter.done() and _uncancel(reader)):
                raise
        finally:
            interrupter.cancel()
    raise abort()


class WatchedResponse:
    """An ASGI response. To the application, the end of the watch looks like a client that has disconnected.

    If the server's connection is out of reach, the sending task is cancelled, and the server gets an exception.
    """

    def __init__(self, watch: Watch, scope: Any, receive: object, send: Callable[[Any], Awaitable[None]]) -> None:
        self._watch = watch
        self._abort: Callable[[], bool] = lambda: abort_uvicorn(scope, receive) or abort_daphne(scope)
        self._server_send = send
        self._closer: asyncio.Future[None] | None = None
        self._sender: asyncio.Task[Any] | None = None
        self._is_complete = self._is_aborted = self._has_cancelled = False

    async def start(self, message: Any) -> None:
        await self._server_send(message)
        self._sender = asyncio.current_task()
        self._closer = asyncio.ensure_future(self._cut_when_watch_ends())

    async def send(self, message: Any) -> None:
        if not self._is_complete:
            if self._watch._is_overdue():
                raise Disconnected
            self._is_complete = message["type"] == "http.response.body" and not message.get("more_body")
        await self._server_send(message)

    def close(self, error: BaseException | None = None) -> None:
        """Call this when the application has returned, or raised `error`. Raises what the server must see."""
        is_cut = self._watch.reason is not None and not self._is_complete
        self._watch.close()
        if self._closer:
            self._closer.cancel()
        if is_cut:
            self._is_aborted = self._is_aborted or self._abort()
        task = asyncio.current_task()
        is_own_cancellation = self._has_cancelled and task is not None and task is self._sender and _uncancel(task)
        if isinstance(error, asyncio.CancelledError):
            if not is_own_cancellation:
                raise error
        elif error is not None and not (is_cut and is_disconnection(error)):
            raise error
        if is_cut and not self._is_aborted:
            raise Disconnected from None

    async def _cut_when_watch_ends(self) -> None:
        await self._watch._wait_until_overdue()
        if not self._is_complete:
            self._is_aborted = self._abort()
            if self._sender and not self._is_aborted:
                self._has_cancelled = self._sender.cancel()


def _uncancel(task: asyncio.Task[Any]) -> bool:
    """Takes back one cancellation, and returns whether it was the only one."""
    return sys.version_info < (3, 11) or not task.uncancel()
