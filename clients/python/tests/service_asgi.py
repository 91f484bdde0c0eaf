"""The service for the behavior tests, with Starlette and the ASGI middleware."""

from service_common import ROUTES, lifespan, lines, mesh, show, status, subject, ticks, with_pid
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.responses import JSONResponse, StreamingResponse
from starlette.routing import Route

from authmesh import SignOutError
from authmesh.asgi import AuthmeshMiddleware


def protected(path, endpoint, **options):
    return Route(path, endpoint, middleware=[Middleware(AuthmeshMiddleware, mesh=mesh, **options)])


async def show_claims(request):
    return JSONResponse(request.scope["authmesh.claims"])


async def stream(request):
    return StreamingResponse(lines(request.headers["authorization"]), media_type="text/plain")


async def sign_out(request):
    try:
        return JSONResponse(show(await mesh.sign_out_async(**await request.json())))
    except (SignOutError, TypeError) as error:
        return JSONResponse({"error": str(error)}, 502)


routes = [
    *(protected(path, show_claims, **options) for path, options in ROUTES.items()),
    protected("/stream", stream),
    protected("/optional", lambda request: JSONResponse(subject(request.scope["authmesh.claims"])), optional=True),
    protected("/events", lambda _: StreamingResponse(ticks(), media_type="text/event-stream")),
    Route("/sign-out", sign_out, methods=["POST"]),
    Route("/status", lambda _: JSONResponse(status())),
]
app = Starlette(routes=routes, lifespan=lifespan, middleware=[Middleware(with_pid)])
