"""Middleware for Starlette, FastAPI, Channels and other ASGI applications."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, MutableMapping
from typing import TYPE_CHECKING, Any

from ._adapters.event_streams import WatchedResponse, is_event_stream
from ._adapters.guard import CLAIMS_KEY, Guard, render
from ._adapters.options import Options, parse_public_paths
from ._adapters.tokens import find_authorization
from ._adapters.vary import vary_asgi
from ._adapters.websocket import WatchedWebSocket
from ._claims import Claims
from ._errors import Refused
from ._mesh import Mesh
from ._own_verify import AsyncVerify
from ._protocol import AdapterMesh

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["AuthmeshMiddleware"]

_Send = Callable[[Any], Awaitable[None]]


class AuthmeshMiddleware:
    """Puts the claims of the request's token into `scope["authmesh.claims"]`, or responds with 401, 403 or 503.

    If the token of a new WebSocket is rejected, the ASGI server responds with 403. An event stream ends when its token
    is revoked or expires (see `stream_grace`). So does a WebSocket, unless you pass `verify`. A revocation closes a
    WebSocket with code 1008, or 3000 in Daphne.

    Args:
        verify: Verifies tokens instead of a node: the signature, expiry, issuer and audience. Returns the claims, and
            raises if the token is invalid. An ordinary function runs in a thread.
        public_paths: Paths that need no token. They must match exactly, with or without the server's root path.
        optional: Lets a request without a token pass. Its claims are `None`.
        options: See `authmesh.Options`.
    """

    def __init__(
        self,
        app: Callable[[Any, Any, Any], Awaitable[None]],
        mesh: AdapterMesh,
        verify: AsyncVerify | None = None,
        *,
        public_paths: Collection[str] = (),
        optional: bool = False,
        **options: Unpack[Options],
    ) -> None:
        self._app = app
        self._mesh = mesh
        self._guard = Guard(mesh, verify, optional, options)
        self._public_paths = parse_public_paths(public_paths)
        self._watches_websockets = verify is None

    async def __call__(self, scope: MutableMapping[str, Any], receive: Any, send: _Send) -> None:
        protocol = scope["type"]
        if protocol == "lifespan":
            return await self._serve_lifespan(scope, receive, send)
        if (public := self._public_paths) and (
            scope["path"] in public or (scope.get("root_path") and _without_root_path(scope) in public)
        ):
            return await self._app(scope, receive, send)

        guard = self._guard
        if guard.cookie:
            send = vary_asgi(send)

        scope = {**scope}
        token: str | bytes
        token = header = find_authorization(scope["headers"])
        try:
            claims = guard.find_known(header, scope)
            if claims is None and (
                caller := await guard.authenticate_async(guard.to_environ(header, scope["headers"]), scope)
            ):
                claims = caller.claims
                token = caller.token
        except Refused as error:
            return await _reject(protocol, error, send)

        scope[CLAIMS_KEY] = claims
        if claims is None:
            return await self._app(scope, receive, send)
        if protocol == "websocket" and self._watches_websockets:
            with guard.watch(token, claims) as watch:
                return await WatchedWebSocket(watch, receive, send).serve(self._app, scope)

        stream: WatchedResponse | None = None
        # Each variable of a closure costs an allocation.
        request = (guard, token, claims, scope, receive)

        # Every response passes here, so this creates no coroutine, and compares lengths first.
        def send_and_watch(message: Any) -> Awaitable[None]:
            nonlocal stream
            if stream is not None:
                return stream.send(message)
            if "headers" in message:
                if type(headers := message["headers"]) is not list:
                    headers = message["headers"] = list(headers)
                for name, value in headers:
                    if len(value) >= 17 and len(name) == 12 and _starts_event_stream(message, name, value):
                        stream = _watch(*request, send)
                        return stream.start(message)
            return send(message)

        try:
            await self._app(scope, receive, send_and_watch)
        except BaseException as error:
            if stream is None:
                raise
            stream.close(error)
        else:
            if stream is not None:
                stream.close()

    async def _serve_lifespan(self, scope: Any, receive: Any, send: _Send) -> None:
        # uvicorn ends its process with a signal, so `atexit` does not run.
        async def receive_and_report() -> Any:
            message = await receive()
            if message["type"] == "lifespan.shutdown" and isinstance(self._mesh, Mesh):
                self._mesh._report_departure()
            return message

        await self._app(scope, receive_and_report, send)


def _without_root_path(scope: MutableMapping[str, Any]) -> str:
    path: str = scope["path"]
    # Daphne, which states no `spec_version`, lets the client choose the root path. That is harmless only if the router
    # removes it too, as that of Starlette does, which sets `app`.
    if "app" not in scope and "spec_version" not in scope.get("asgi", ()):
        return path
    # In a mounted application, `root_path` includes the mount, but the public path "/" must not open "/admin/".
    return path.removeprefix(scope.get("app_root_path", scope["root_path"]))


def _starts_event_stream(message: Any, name: bytes, value: bytes) -> bool:
    is_content_type = message["type"] == "http.response.start" and name.lower() == b"content-type"
    return is_content_type and is_event_stream(value.decode("latin-1"))


def _watch(guard: Guard, token: str | bytes, claims: Claims, scope: Any, receive: Any, send: _Send) -> WatchedResponse:
    return WatchedResponse(guard.watch(token, claims, scope.get("method", "GET")), scope, receive, send)


async def _reject(protocol: str, error: Refused, send: _Send) -> None:
    if protocol == "websocket":
        await send({"type": "websocket.close"})
        return
    headers, body = render(error)
    encoded = [(name.lower().encode(), value.encode()) for name, value in headers]
    await send({"type": "http.response.start", "status": error.status, "headers": encoded})
    await send({"type": "http.response.body", "body": body})
