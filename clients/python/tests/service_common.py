"""What the services for the behavior tests share. Their settings are in the environment."""

import asyncio
import os
import ssl
import time
from contextlib import asynccontextmanager

from authmesh import SignOutError, follow

CA_FILE = os.environ.get("AUTHMESH_CA_FILE")
mesh = follow(
    os.environ["AUTHMESH_URL"].split(","),
    os.environ["AUTHMESH_CLIENT"],
    os.environ["AUTHMESH_SECRET"],
    ssl_context=ssl.create_default_context(cafile=CA_FILE) if CA_FILE else None,
)

#: The options of each protected route.
ROUTES = {
    "/orders": {},
    "/refunds": {"scopes": ["refunds"]},
    "/deny": {"when_blind": "deny"},
    "/fresh": {"max_age": 0},
    "/role": {"roles_any": ["admin"]},
    "/tenant": {"claims": {"tenant": "acme"}},
}
ORIGIN = "https://app.example.com"


def status():
    now = mesh.status()
    return {
        "pid": os.getpid(),
        **{name: getattr(now, name) for name in ("coherent", "hits", "misses", "stale", "cached")},
        **{name: getattr(now, name) for name in ("ready", "rejections", "setup_error", "miss_time", "blind_time")},
    }


def show(receipt):
    return {"state": receipt.state, "receipt": dict(receipt.fields)}


def describe(error):
    succeeded = error.receipt and error.receipt.succeeded
    return {"error": str(error), "retryable": error.retryable, "succeeded": succeeded}


def sign_out(kind, body):
    """The body and the status of the response. With a kind, the body of the request has claims."""
    try:
        if kind:
            return {"succeeded": getattr(mesh, f"sign_out_{kind}")(body).succeeded}, 200
        return show(mesh.sign_out(**body)), 200
    except SignOutError as error:
        return describe(error), 502
    except TypeError as error:
        return {"error": str(error)}, 502


def subject(claims):
    return {"sub": claims and claims["sub"]}


def blocking_ticks():
    while True:
        yield ": tick\n\n"
        time.sleep(0.2)


async def ticks():
    while True:
        yield ": tick\n\n"
        await asyncio.sleep(0.2)


def blocking_lines(token):
    with mesh.watch(token) as watch:
        yield "open\n"
        watch.wait()
    yield "closed\n"


async def lines(token):
    yield "open\n"
    await mesh.until_revoked(token)
    yield "closed\n"


@asynccontextmanager
async def lifespan(_):
    with mesh:
        yield


def with_pid(app):
    """ASGI middleware that adds the header `X-Pid`."""

    async def wrapped(scope, receive, send):
        async def send_with_pid(message):
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], (b"x-pid", b"%d" % os.getpid())]
            await send(message)

        await app(scope, receive, send_with_pid)

    return wrapped
