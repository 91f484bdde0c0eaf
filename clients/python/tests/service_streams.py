"""Event streams whose token is revoked after the first event, for ASGI servers."""

import asyncio

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import StreamingHttpResponse
from django.urls import path
from service_streams_wsgi import EVENTS, busy, mesh, verify
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.responses import StreamingResponse

from authmesh import asgi
from authmesh.django import require_token


async def idle(claims):
    yield b"first"
    mesh.revoke(**claims)
    await asyncio.Event().wait()


async def respond_asgi(scope, receive, send):
    await StreamingResponse(BODIES[scope["path"]](scope["authmesh.claims"]), media_type=EVENTS)(scope, receive, send)


@require_token()
def respond_django(request, kind):
    return StreamingHttpResponse(BODIES[f"/{kind}"](request.claims), content_type=EVENTS)


def pass_through(inner):
    return BaseHTTPMiddleware(inner, lambda request, call_next: call_next(request))


settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, AUTHMESH={"MESH": mesh, "VERIFY": verify})
urlpatterns = [path("<kind>", respond_django)]
BODIES = {"/busy": busy, "/idle": idle}
APPS = {
    b"plain": asgi.AuthmeshMiddleware(respond_asgi, mesh, verify),
    b"wrapped": pass_through(pass_through(asgi.AuthmeshMiddleware(pass_through(respond_asgi), mesh, verify))),
    b"django": get_asgi_application(),
}


async def app(scope, receive, send):
    await APPS[scope["query_string"]](scope, receive, send)
