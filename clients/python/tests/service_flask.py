"""The service for the behavior tests, with Flask, Flask-CORS and the decorator."""

import os

from flask import Flask, Response, request
from flask_cors import CORS
from service_common import ORIGIN, ROUTES, blocking_lines, blocking_ticks, mesh, sign_out, status, subject

from authmesh.flask import require_token

#: The view and the options of each protected route.
VIEWS = {
    **{path: (lambda: request.environ["authmesh.claims"], options) for path, options in ROUTES.items()},
    "/optional": (lambda: subject(request.environ["authmesh.claims"]), {"optional": True}),
    "/stream": (lambda: Response(blocking_lines(request.headers["Authorization"]), mimetype="text/plain"), {}),
    "/events": (lambda: Response(blocking_ticks(), mimetype="text/event-stream"), {}),
}


def create_app(views):
    flask = Flask(__name__)
    flask.get("/status")(status)
    for path, view in views.items():
        flask.add_url_rule(path, path, view)
    for path in ("/sign-out", "/sign-out/<kind>"):
        flask.post(path, endpoint=path)(lambda kind=None: sign_out(kind, request.get_json(force=True)))
    return flask


app = create_app({path: require_token(mesh, **options)(view) for path, (view, options) in VIEWS.items()})
CORS(app, origins=[ORIGIN])


@app.after_request
def add_pid(response):
    response.headers["X-Pid"] = os.getpid()
    return response
