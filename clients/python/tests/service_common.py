"""What the three services for the behavior tests share. Their settings are in the environment."""

import os
import ssl

from authmesh import follow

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
}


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


async def lines(token):
    yield "open\n"
    await mesh.until_revoked(token)
    yield "closed\n"


def with_pid(app):
    """ASGI middleware that adds the header `X-Pid`."""

    async def wrapped(scope, receive, send):
        async def send_with_pid(message):
            if message["type"] == "http.response.start":
                message["headers"] = [*message["headers"], (b"x-pid", b"%d" % os.getpid())]
            await send(message)

        await app(scope, receive, send_with_pid)

    return wrapped
