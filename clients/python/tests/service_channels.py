"""The Django service under ASGI, with a WebSocket of Channels at any path."""

import service_django  # noqa: F401
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.routing import ProtocolTypeRouter
from django.core.asgi import get_asgi_application
from service_common import mesh

from authmesh.asgi import AuthmeshMiddleware


class Feed(AsyncWebsocketConsumer):
    async def connect(self):
        await self.accept("bearer" if "bearer" in self.scope["subprotocols"] else None)
        await self.send(self.scope["authmesh.claims"]["sub"])


websockets = AuthmeshMiddleware(Feed.as_asgi(), mesh, websocket_subprotocol=True, cookie="session")
app = ProtocolTypeRouter({"http": get_asgi_application(), "websocket": websockets})
