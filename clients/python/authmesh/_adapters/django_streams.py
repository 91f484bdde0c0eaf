"""Cuts Django's event streams, under WSGI and ASGI."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import django
from asgiref.sync import async_to_sync
from django.core.exceptions import RequestAborted

from .._calls.watch import Watch
from .connections import abort_daphne, abort_wsgi
from .event_streams import WatchedBody, is_event_stream, watch_async_body

#: Django takes this for a client that has left. It cleans up, and does not complete the response.
_ClientGone: type[BaseException] = RequestAborted if django.VERSION >= (6, 1) else asyncio.CancelledError


def watch_event_stream(request: Any, response: Any, start_watch: Callable[[], Watch]) -> None:
    """If this streaming response is an event stream, it ends with the watch."""
    if is_event_stream(response.get("Content-Type", "")):
        wrap = watch_async_body if response.is_async else WatchedBody
        abort = partial(_abort, request, is_in_thread=not response.is_async)
        response.streaming_content = wrap(response.streaming_content, start_watch, abort)


def _abort(request: Any, is_in_thread: bool) -> BaseException:
    async def abort_on_loop() -> None:
        abort_daphne(request.scope)

    if "wsgi.version" in request.META or not hasattr(request, "scope"):
        return abort_wsgi(request.META)
    if is_in_thread:
        async_to_sync(abort_on_loop)()
    else:
        abort_daphne(request.scope)
    return _ClientGone()
