"""Closes the WebSocket of an ASGI application when the watch on its token ends."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from .._calls.watch import Watch
from .._errors import Reason
from .connections import Disconnected, is_disconnection

# Close codes of RFC 6455.
_GOING_AWAY = 1001
_POLICY_VIOLATION = 1008
#: Daphne lets an application send only 1000, and codes from 3000, which IANA lists as "Unauthorized".
_SUBSTITUTES = {_GOING_AWAY: 1000, _POLICY_VIOLATION: 3000}

_logger = logging.getLogger("authmesh")


class WatchedWebSocket:
    """To the application, the end of the watch looks like a client that has disconnected."""

    def __init__(self, watch: Watch, receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]):
        self._watch = watch
        self._server_receive = receive
        self._server_send = send
        self._is_closed = False

    async def serve(self, app: Callable[[Any, Any, Any], Awaitable[None]], scope: Any) -> None:
        closer = asyncio.ensure_future(self._close_when_watch_ends())
        try:
            try:
                await app(scope, self._receive, self._send)
            except Exception as error:
                if not is_disconnection(error):
                    raise
            if reason := self._watch.reason:
                await (closer if self._is_closed else self._close(reason))
        finally:
            closer.cancel()

    async def _close_when_watch_ends(self) -> None:
        await self._close(await self._watch.wait_async())

    async def _close(self, reason: Reason) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        message = _closing_message("websocket.close", reason)
        for code in (message["code"], _SUBSTITUTES[message["code"]]):
            try:
                # The client may have left already. Depending on the server, that raises either exception.
                with suppress(OSError, RuntimeError):
                    await self._server_send({**message, "code": code})
                return
            except Exception:  # Daphne's error has no class of its own.
                if code != message["code"]:
                    _logger.exception("cannot close a WebSocket whose token is no longer valid")

    async def _receive(self) -> Any:
        if not (reason := self._watch.reason):
            message = await self._server_receive()
            if not (reason := self._watch.reason):
                return message
        return _closing_message("websocket.disconnect", reason)

    async def _send(self, message: Any) -> None:
        if self._watch.reason:
            if message["type"] != "websocket.close":
                raise Disconnected
            return
        if message["type"] in ("websocket.close", "websocket.http.response.start"):
            self._is_closed = True
        await self._server_send(message)


def _closing_message(kind: str, reason: Reason) -> dict[str, Any]:
    code = _GOING_AWAY if reason is Reason.CLOSED else _POLICY_VIOLATION
    return {"type": kind, "code": code, "reason": reason.description}
