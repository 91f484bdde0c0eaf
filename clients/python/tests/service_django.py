"""The service for the behavior tests, with Django's middleware, REST framework and django-cors-headers."""

import json
import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse, StreamingHttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from service_common import ORIGIN, ROUTES, blocking_lines, blocking_ticks, lines, sign_out, status, subject, ticks

from authmesh.django import require_token

settings.configure(
    SECRET_KEY="only-for-this-test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=[
        f"{__name__}.with_pid",
        "corsheaders.middleware.CorsMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "authmesh.django.AuthmeshMiddleware",
    ],
    CORS_ALLOWED_ORIGINS=[ORIGIN],
    AUTHMESH={
        "MESH": "service_common.mesh",
        "OPTIONAL": True,
        "PUBLIC_PATHS": ["/status", "/orders", "/deny", "/fresh"],
    },
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": ["authmesh.rest_framework.AuthmeshAuthentication"],
        "UNAUTHENTICATED_USER": None,
    },
)


def with_pid(get_response):
    def middleware(request):
        response = get_response(request)
        response["X-Pid"] = os.getpid()
        return response

    return middleware


def show_claims(options):
    # REST framework reads the settings when it is imported.
    from rest_framework.decorators import api_view, permission_classes
    from rest_framework.permissions import IsAuthenticated
    from rest_framework.response import Response

    from authmesh.rest_framework import has_token

    if options.keys() & {"when_blind", "max_age"}:
        return require_token(**options)(lambda request: JsonResponse(request.claims))
    permission = has_token(**options) if options else IsAuthenticated
    return api_view()(permission_classes([permission])(lambda request: Response(request.auth)))


@require_token()
def stream(request):
    generate = lines if hasattr(request, "scope") else blocking_lines
    return StreamingHttpResponse(generate(request.headers["Authorization"]), content_type="text/plain")


@require_token()
def events(request):
    generate = ticks if hasattr(request, "scope") else blocking_ticks
    return StreamingHttpResponse(generate(), content_type="text/event-stream")


@csrf_exempt
def sign_out_view(request, kind=None):
    body, code = sign_out(kind, json.loads(request.body))
    return JsonResponse(body, status=code)


app = get_wsgi_application()
urlpatterns = [
    *(path(route[1:], show_claims(options)) for route, options in ROUTES.items()),
    path("optional", lambda request: JsonResponse(subject(request.claims))),
    path("stream", stream),
    path("events", events),
    path("sign-out", sign_out_view),
    path("sign-out/<kind>", sign_out_view),
    path("status", lambda _: JsonResponse(status())),
]
