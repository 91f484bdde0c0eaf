"""A service that uses the Python package. `POST` signs the caller out, and `GET` only needs a valid token."""

import os
from wsgiref.simple_server import make_server
from wsgiref.types import StartResponse, WSGIEnvironment

from authmesh import SignOutError, follow
from authmesh.wsgi import AuthmeshMiddleware

mesh = follow(os.environ["AUTHMESH_URL"], os.environ["AUTHMESH_CLIENT"], os.environ["AUTHMESH_SECRET"])


def application(request: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    status = "200 OK"
    if request["REQUEST_METHOD"] == "POST":
        try:
            mesh.sign_out_user(request["authmesh.claims"], why="test")
        except SignOutError as error:
            print(error, flush=True)
            status = "403 Forbidden" if "followers_may_sign_out" in str(error) else "502 Bad Gateway"
    start_response(status, [])
    return []


make_server("", 8000, AuthmeshMiddleware(application, mesh=mesh)).serve_forever()
