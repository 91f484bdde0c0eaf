"""One FastAPI service with several ways to check a token. The Host header selects one."""

import gc
import hashlib
import json
import os
import time
import tracemalloc
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import jwt
import redis.asyncio
from fastapi import Depends, FastAPI
from starlette.types import ASGIApp, Receive, Scope, Send

from authmesh import Mesh, follow
from authmesh.asgi import AuthmeshMiddleware
from authmesh.fastapi import require_token

TTL_SECONDS = 3600

key = jwt.PyJWK.from_json(os.environ["JWK"])
secret = os.environ["JWT_SECRET"].encode()
local_cache: dict[bytes, tuple[object, float]] = {}
shared_cache = redis.asyncio.Redis.from_url(os.environ["REDIS_URL"])


def new_mesh(cache_size: int = 10_000) -> Mesh:
    return follow(os.environ["AUTHMESH_URL"], "orders-api", os.environ["AUTHMESH_SECRET"], cache_size=cache_size)


async def verify(token: bytes) -> object:
    return jwt.decode(token, key, ["RS256"], audience="orders-api", issuer=os.environ["ISSUER"])


async def verify_with_local_cache(token: bytes) -> object:
    entry = local_cache.get(token)
    if entry is None or entry[1] < time.monotonic():
        entry = local_cache[token] = (await verify(token), time.monotonic() + TTL_SECONDS)
    return entry[0]


async def verify_with_redis(token: bytes) -> object:
    name = hashlib.sha256(token).hexdigest()
    if cached := await shared_cache.get(name):
        return json.loads(cached)
    claims = await verify(token)
    await shared_cache.set(name, json.dumps(claims), ex=TTL_SECONDS)
    return claims


async def verify_hs256(token: bytes) -> dict[str, Any]:
    claims = jwt.decode(token, secret, ["HS256"])
    if claims["token_type"] != "access":
        raise jwt.InvalidTokenError("not an access token")
    return claims


async def verify_with_denylist(token: bytes) -> object:
    claims = await verify_hs256(token)
    is_denied, cutoff = await shared_cache.mget(f"denied:token:{claims['jti']}", f"denied:user:{claims['sub']}")
    if is_denied or (cutoff and claims["iat"] <= int(cutoff)):
        raise jwt.InvalidTokenError("revoked")
    return claims


async def verify_with_recipe(mesh: Mesh, token: bytes) -> object:
    await verify_hs256(token)
    return await mesh.verify_async(token)


async def empty_dependency() -> None:
    pass


def new_app(*dependencies: Callable[..., object]) -> ASGIApp:
    service = FastAPI()

    @service.get("/orders", dependencies=[Depends(dependency) for dependency in dependencies])
    async def list_orders() -> dict[str, list[str]]:
        return {"orders": []}

    return service


def protect(check: Callable[[bytes], Awaitable[object]]) -> ASGIApp:
    service = new_app()

    async def middleware(scope: Scope, receive: Receive, send: Send) -> None:
        header = next(value for name, value in scope["headers"] if name == b"authorization")
        scope["claims"] = await check(header.removeprefix(b"Bearer "))
        await service(scope, receive, send)

    return middleware


mesh, miss_mesh, unused_mesh, heap = new_mesh(), new_mesh(cache_size=1), new_mesh(), FastAPI()


@heap.get("/orders")
async def measure_heap() -> dict[str, int]:
    if not tracemalloc.is_tracing():
        tracemalloc.start()
    gc.collect()
    return {"bytes": tracemalloc.get_traced_memory()[0], "cached": unused_mesh.status().cached}


VARIANTS: dict[bytes, ASGIApp] = {
    b"none": new_app(),
    b"library": protect(verify),
    b"local": protect(verify_with_local_cache),
    b"redis": protect(verify_with_redis),
    b"hs256": protect(verify_hs256),
    b"denylist": protect(verify_with_denylist),
    b"hit": AuthmeshMiddleware(new_app(), mesh),
    b"miss": AuthmeshMiddleware(new_app(), miss_mesh),
    b"recipe-hit": protect(partial(verify_with_recipe, mesh)),
    b"recipe-miss": protect(partial(verify_with_recipe, miss_mesh)),
    b"empty-dependency": new_app(empty_dependency),
    b"dependency": new_app(require_token(mesh)),
    b"fill": AuthmeshMiddleware(new_app(), unused_mesh),
    b"heap": heap,
}


async def app(scope: Scope, receive: Receive, send: Send) -> None:
    # The benchmark sends Host as the first header.
    await VARIANTS[scope["headers"][0][1]](scope, receive, send)
