"""The WSGI part of `service_streams`."""

from authmesh import wsgi
from authmesh.testing import FakeMesh

EVENTS = "text/event-stream"
mesh = FakeMesh()


def verify(token):
    return {"sub": token}


def busy(claims):
    yield b"first"
    mesh.revoke(**claims)
    yield b"second"


def respond_wsgi(environ, start):
    start("200 OK", [("Content-Type", EVENTS)])
    return busy(environ["authmesh.claims"])


wsgi_app = wsgi.AuthmeshMiddleware(respond_wsgi, mesh, verify)
