"""A service with Starlette and the ASGI middleware. Its settings are in the environment."""

import os
from contextlib import asynccontextmanager

import jwt
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from authmesh import follow
from authmesh.asgi import AuthmeshMiddleware

ISSUER = os.environ["ISSUER"]
keys = jwt.PyJWKClient(f"{ISSUER}/jwks")
mesh = follow(os.environ["URL"], "orders-api", os.environ["AUTHMESH_SECRET"])


def verify(token: str) -> dict:
    key = keys.get_signing_key_from_jwt(token)
    return jwt.decode(token, key, algorithms=["RS256"], issuer=ISSUER, audience="orders-api")


@asynccontextmanager
async def lifespan(app):
    async with mesh:
        await mesh.ready_async(timeout=10)
        yield


async def orders(request):
    return PlainTextResponse(f"orders of {request.scope['authmesh.claims']['sub']}")


app = Starlette(routes=[Route("/orders", orders)], lifespan=lifespan)
app.add_middleware(AuthmeshMiddleware, mesh=mesh, verify=verify)
