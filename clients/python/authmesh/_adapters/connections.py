"""Breaks the connection of a response, so that the client cannot take a part of it for the whole.

WSGI and ASGI offer only an exception for that, which is not enough in the servers that this module names.
"""

from __future__ import annotations

import errno
import inspect
import socket
import struct
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

_MAX_WRAPPERS = 64


class Disconnected(ConnectionResetError):
    """ASGI specifies an `OSError` for a message to a closed connection. gunicorn logs no traceback for this one."""

    def __init__(self, *args: object) -> None:
        super().__init__(*args or (errno.ECONNRESET, "the token is no longer valid"))


def is_disconnection(error: BaseException) -> bool:
    """Whether an error is `Disconnected`, or what a framework has made of it."""
    if members := getattr(error, "exceptions", None):
        return all(map(is_disconnection, members))
    return isinstance(error, Disconnected) or (error.__context__ is not None and is_disconnection(error.__context__))


def abort_wsgi(environ: Mapping[str, Any]) -> BaseException:
    """Returns the exception that the body must raise."""
    with suppress(OSError):
        if "uwsgi.version" in environ and (uwsgi := sys.modules.get("uwsgi")):
            connection = socket.socket(fileno=uwsgi.connection_fd())
            try:
                _reset_on_close(connection)
            finally:
                connection.detach()
        elif environ.get("SERVER_PROTOCOL") == "HTTP/1.0" and "gunicorn.socket" in environ:
            _reset_on_close(environ["gunicorn.socket"])
            environ["gunicorn.socket"].close()
    return Disconnected()


def abort_uvicorn(scope: Mapping[str, Any], receive: object) -> bool:
    """Returns whether it found the connection. After an exception, `BaseHTTPMiddleware` would complete the response."""
    # Other requests share a connection of HTTP/2.
    if scope.get("http_version") not in ("1.0", "1.1"):
        return False
    for cycle in _find_owners(receive):
        if type(cycle).__module__.startswith("uvicorn.") and hasattr(cycle, "transport"):
            if scope["http_version"] == "1.0" and (connection := cycle.transport.get_extra_info("socket")):
                with suppress(OSError):
                    _reset_on_close(connection)
            cycle.disconnected = True
            cycle.transport.abort()
            return True
    return False


def abort_daphne(scope: Mapping[str, Any]) -> bool:
    """Returns whether it found the connection. After an exception, Daphne would leave that open."""
    if not (daphne := sys.modules.get("daphne.server")):
        return False
    # Django hides `send` from its middleware. But the server always has a timer, and shares the headers with the scope.
    owners = (getattr(getattr(timer, "func", None), "__self__", None) for timer in daphne.reactor.getDelayedCalls())
    headers = set(map(id, scope["headers"]))
    for server in {owner for owner in owners if isinstance(owner, daphne.Server)}:
        for request in list(server.connections):
            if not headers.isdisjoint(map(id, getattr(request, "clean_headers", ()))):
                if transport := getattr(request, "transport", None):
                    transport.abortConnection()
                return True
    return False


def _reset_on_close(connection: socket.socket) -> None:
    """Without chunked encoding, an orderly close would mark the end of the body."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def _find_owners(receive: object) -> Iterator[Any]:
    """The objects behind `receive` and behind the functions that it wraps, because middleware may have replaced it."""
    functions = [receive]
    for _, function in zip(range(_MAX_WRAPPERS), functions):
        yield (owner := getattr(function, "__self__", function))
        # A variable of a closure may have no value yet.
        with suppress(ValueError):
            variables = getattr(owner, "__dict__", {})
            if inspect.isfunction(owner):
                variables = dict(inspect.getclosurevars(owner).nonlocals)
            functions += [value for name, value in variables.items() if "receive" in name and callable(value)]
