"""The service for the behavior tests, with Flask and the WSGI middleware."""

import os

from flask import Flask, Response, request
from service_common import ROUTES, describe, mesh, show, status

from authmesh import SignOutError
from authmesh.wsgi import AuthmeshMiddleware

flask = Flask(__name__)
flask.get("/status")(status)


def show_claims():
    return request.environ["authmesh.claims"]


for path in ROUTES:
    flask.get(path)(show_claims)


@flask.get("/stream")
def stream():
    def lines(token):
        with mesh.watch(token) as watch:
            yield "open\n"
            watch.wait()
        yield "closed\n"

    return Response(lines(request.headers["Authorization"]), mimetype="text/plain")


@flask.post("/sign-out")
def sign_out():
    try:
        return show(mesh.sign_out(**request.get_json(force=True)))
    except (SignOutError, TypeError) as error:
        return {"error": str(error)}, 502


@flask.post("/sign-out/<kind>")
def sign_out_by_claims(kind):
    try:
        return {"succeeded": getattr(mesh, f"sign_out_{kind}")(request.get_json()).succeeded}
    except SignOutError as error:
        return describe(error), 502


protected = {path: AuthmeshMiddleware(flask, mesh, **options) for path, options in {**ROUTES, "/stream": {}}.items()}


def app(environ, start_response):
    def start_with_pid(status, headers, *rest):
        return start_response(status, [*headers, ("X-Pid", str(os.getpid()))], *rest)

    return protected.get(environ["PATH_INFO"], flask)(environ, start_with_pid)
