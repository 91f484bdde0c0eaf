"""The address of a node, and a socket to it that is safe across a fork."""

from __future__ import annotations

import base64
import http.client
import io
import os
import re
import socket
import ssl
import time
from contextlib import suppress
from typing import Any, cast
from urllib.parse import urlsplit

from ._forks import delay_forks
from ._tls import TlsSession


class Endpoint:
    """The address of a node, and the credentials for it."""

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
        self.path = parts.path.rstrip("/") + "/follow"
        self.authorization = "Basic " + base64.b64encode(credentials.encode()).decode()


class ProcessSocket:
    """The methods of a socket that `http.client` uses. Only the process that opened the socket can use it.

    Under gevent the follower's thread is a greenlet, which survives a fork. Its copy in the child must not take data
    from the connection, or the parent would miss revocations and still believe that it has all of them.
    """

    def __init__(self, endpoint: Endpoint, timeout: float, buffer_bytes: int = io.DEFAULT_BUFFER_SIZE) -> None:
        """`timeout` applies to connecting, and to each read and write unless `deadline` is set."""
        self.endpoint = endpoint
        #: The monotonic time at which reads and writes fail, even if data keeps trickling in.
        self.deadline: float | None = None
        self._buffer_bytes = buffer_bytes
        self._pid = os.getpid()
        self._socket = _connect(endpoint, timeout)
        self._tls = self._start_tls(timeout) if endpoint.is_tls else None

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        self.release()

    def request(
        self, method: str, suffix: str, headers: dict[str, str], body: bytes | None = None
    ) -> http.client.HTTPResponse:
        """Sends a request for `/follow` plus `suffix`, and reads the head of the response."""
        endpoint = self.endpoint
        connection = http.client.HTTPConnection(endpoint.hostname, endpoint.port)
        connection.sock = cast(socket.socket, self)
        headers = {"Host": endpoint.host, "Authorization": endpoint.authorization, **headers}
        connection.request(method, endpoint.path + suffix, body, headers)
        return connection.getresponse()

    def release(self) -> None:
        self._socket.close()

    def sendall(self, data: bytes) -> None:
        self._check_process()
        if self._tls:
            self._tls.write(data)
        else:
            self._send(data)

    def recv(self, max_bytes: int) -> bytes:
        self._check_process()
        return self._tls.read(max_bytes) if self._tls else self._receive(max_bytes)

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(_SocketReader(self), self._buffer_bytes)

    def close(self) -> None:
        """Does nothing, because `http.client` may call it before the body has been read."""

    def shutdown(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _start_tls(self, timeout: float) -> TlsSession:
        self.deadline = time.monotonic() + timeout
        try:
            session = TlsSession(self.endpoint.ssl_context, self.endpoint.hostname, self._send, self._receive)
        except BaseException:
            self.release()
            raise
        self.deadline = None
        self._socket.settimeout(timeout)
        return session

    def _send(self, data: bytes) -> None:
        self._check_process()
        self._apply_deadline()
        self._socket.sendall(data)

    def _receive(self, max_bytes: int) -> bytes:
        self._check_process()
        self._apply_deadline()
        # A fork can happen during the wait, so the wait takes no data.
        self._socket.recv(1, socket.MSG_PEEK)
        self._check_process()
        return self._socket.recv(max_bytes)

    def _apply_deadline(self) -> None:
        if self.deadline is not None:
            if (left := self.deadline - time.monotonic()) <= 0:
                raise socket.timeout("timed out")
            self._socket.settimeout(left)

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise ConnectionError("the connection belongs to the parent process")


class _SocketReader(io.RawIOBase):
    def __init__(self, sock: ProcessSocket) -> None:
        self._socket = sock

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._socket.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def _connect(endpoint: Endpoint, timeout: float) -> socket.socket:
    """Like `socket.create_connection`, but a fork waits for the name lookup, and only for that."""
    with delay_forks():
        addresses = socket.getaddrinfo(endpoint.hostname, endpoint.port, type=socket.SOCK_STREAM)
    *others, last = addresses
    for family, _, _, _, address in others:
        with suppress(OSError):
            return _connect_to(family, address, timeout)
    return _connect_to(last[0], last[4], timeout)


def _connect_to(family: int, address: Any, timeout: float) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
        # `http.client` writes the head and the body separately, and the body would wait for a delayed ACK.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except BaseException:
        sock.close()
        raise
    return sock
