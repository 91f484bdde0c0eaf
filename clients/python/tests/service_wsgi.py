"""The service for the behavior tests, with Flask and the WSGI middleware."""

import os

from service_common import mesh
from service_flask import VIEWS, create_app

from authmesh.wsgi import AuthmeshMiddleware

flask = create_app({path: view for path, (view, _) in VIEWS.items()})
protected = {path: AuthmeshMiddleware(flask, mesh, **options) for path, (_, options) in VIEWS.items()}


def app(environ, start_response):
    def start_with_pid(status, headers, *rest):
        return start_response(status, [*headers, ("X-Pid", str(os.getpid()))], *rest)

    return protected.get(environ["PATH_INFO"], flask)(environ, start_with_pid)
