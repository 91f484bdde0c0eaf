"""Reads one stream of Server-Sent Events from one node."""

from __future__ import annotations

import base64
import http.client
import io
import json
import os
import re
import socket
import ssl
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, cast
from urllib.parse import urlsplit

from .._errors import SetupError
from .instant import Instant

#: The stream is closed after this many seconds without data.
_SILENCE_TIMEOUT = 3.0
_MAX_LINE_BYTES = 1 << 20
_MAX_ERROR_BYTES = 1000
#: Large, because in a busy process every system call has to wait for the GIL afterwards.
_BUFFER_BYTES = 1 << 18
_ADDRESS_HINT = "use the node's server.listen address, without a path"


class Endpoint:
    """The address of a node's stream, and the credentials for it."""

    def __init__(self, url: str, credentials: str, ssl_context: ssl.SSLContext | None) -> None:
        try:
            parts = urlsplit(url.strip())
            port = parts.port
            is_valid = parts.scheme in ("http", "https") and parts.hostname and not re.search(r"[,\s]", parts.netloc)
        except ValueError:
            is_valid = False
        if not is_valid:
            # The message omits the address, which could contain a password.
            raise ValueError("an address must look like http://authmesh:8400. Pass several addresses as a list")
        if ssl_context and parts.scheme != "https":
            raise ValueError("ssl_context is set, but an address does not start with https://")
        self.is_tls = parts.scheme == "https"
        self.ssl_context = ssl_context
        #: The host name and the port, as in the address.
        self.host = parts.netloc.rpartition("@")[2]
        self.hostname = parts.hostname or ""
        self.port = port or (443 if self.is_tls else 80)
        self.path = parts.path.rstrip("/") + "/follow?v=1"
        self.authorization = "Basic " + base64.b64encode(credentials.encode()).decode()


class Connection:
    """One request for the stream."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._socket: _ProcessSocket | None = None

    def read(self, cursor: str | None) -> Iterator[tuple[Any, Instant]]:
        """Yields each message with the time of the request, until the node ends the stream.

        Raises `SetupError` if trying again will not help.
        """
        try:
            self._socket = _ProcessSocket(self._endpoint)
            with self._socket:
                # Leases (a node's guarantees of completeness) count from this time, so take it after connecting.
                sent_at = Instant.now()
                for line in _read_lines(self._request(cursor)):
                    if line.startswith(b"data:"):
                        yield _parse_message(line.removeprefix(b"data:")), sent_at
        except socket.timeout:
            raise TimeoutError("no data for 3 s: the node is unreachable, or a proxy buffers the stream") from None
        except (http.client.IncompleteRead, http.client.RemoteDisconnected, ssl.SSLEOFError):
            raise ConnectionError("the connection broke") from None
        except http.client.BadStatusLine:
            raise SetupError(f"the response is not HTTP: {_ADDRESS_HINT}") from None

    def interrupt(self) -> None:
        """Makes `read` end. Any thread may call this."""
        if self._socket:
            self._socket.shutdown()

    def _request(self, cursor: str | None) -> http.client.HTTPResponse:
        endpoint = self._endpoint
        headers = {"Host": endpoint.host, "Accept": "text/event-stream", "Authorization": endpoint.authorization}
        if cursor:
            headers["Last-Event-ID"] = cursor
        connection = http.client.HTTPConnection(endpoint.hostname, endpoint.port)
        connection.sock = cast(socket.socket, self._socket)
        connection.request("GET", endpoint.path, headers=headers)
        response = connection.getresponse()
        if response.status != 200 or response.headers.get_content_type() != "text/event-stream":
            raise _explain_response(response)
        return response


class _ProcessSocket:
    """The methods of a socket that `http.client` uses. Only the process that opened the socket can use it.

    Under gevent the follower's thread is a greenlet, which survives a fork. Its copy in the child must not take data
    from the connection, or the parent would miss revocations and still believe that it has all of them.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self._pid = os.getpid()
        self._socket = _connect(endpoint)

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def sendall(self, data: bytes) -> None:
        self._check_process()
        self._socket.sendall(data)

    def recv_into(self, buffer: memoryview) -> int:
        self._check_process()
        # A fork can happen during the wait, so this waits with MSG_PEEK. TLS sockets do not support that flag. They
        # do not need it either: if the child takes a TLS record, the parent's connection fails.
        if not isinstance(self._socket, ssl.SSLSocket):
            self._socket.recv(1, socket.MSG_PEEK)
            self._check_process()
        return self._socket.recv_into(buffer)

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(_SocketReader(self), _BUFFER_BYTES)

    def close(self) -> None:
        """Does nothing, because `http.client` may call it before the body has been read."""

    def shutdown(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise ConnectionError("the connection belongs to the parent process")


class _SocketReader(io.RawIOBase):
    def __init__(self, sock: _ProcessSocket) -> None:
        self._socket = sock

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._socket.recv_into(buffer)


def _connect(endpoint: Endpoint) -> socket.socket:
    sock = socket.create_connection((endpoint.hostname, endpoint.port), _SILENCE_TIMEOUT)
    if not endpoint.is_tls:
        return sock
    # `wrap_socket` takes over the file descriptor, so this closes it only after an early failure.
    with sock:
        context = endpoint.ssl_context or ssl.create_default_context()
        try:
            return context.wrap_socket(sock, server_hostname=endpoint.hostname)
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
            raise
        except ssl.SSLError as error:
            problem = getattr(error, "verify_message", None) or error.reason
            raise SetupError(f"TLS failed ({problem}): check the scheme of the address, and ssl_context") from error


def _read_lines(response: http.client.HTTPResponse) -> Iterator[bytes]:
    rest = b""
    while data := response.read1(_BUFFER_BYTES):
        *lines, rest = (rest + data).split(b"\n")
        if len(rest) > _MAX_LINE_BYTES:
            raise ValueError("a message is longer than 1 MiB")
        yield from lines


def _parse_message(text: bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        raise ValueError("a message is not JSON") from None


def _explain_response(response: http.client.HTTPResponse) -> Exception:
    """Describes a response that is not a stream."""
    status = response.status
    try:
        description = re.sub("[^ -~]", "?", json.loads(response.read(_MAX_ERROR_BYTES))["error_description"])
    except (OSError, http.client.HTTPException, ValueError, LookupError, TypeError):
        description = ""
    summary = f"status {status} ({description})" if description else f"status {status}"
    if status >= 500 or status in (408, 429):
        return ConnectionError(summary)
    if status == 401:
        return SetupError(f"{summary}: check the secret, and that server.followers lists the client")
    if location := response.getheader("Location"):
        return SetupError(f"{summary}: the address redirects to {location}")
    return SetupError(summary if description else f"{summary}: {_ADDRESS_HINT}, and set server.followers")
