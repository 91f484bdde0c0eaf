"""The address of a node, and a socket to it that is safe across a fork."""

from __future__ import annotations

import base64
import os
import re
import socket
import ssl
import time
from contextlib import suppress
from typing import Any
from urllib.parse import quote, urlsplit

from ._forks import delay_forks
from ._tls import TlsSession


class Endpoint:
    """The address of a node, and the credentials for it."""

    def __init__(self, url: str, credentials: str, ssl_context: ssl.SSLContext | None) -> None:
        if not url or not url.strip():
            raise ValueError("an address is empty or not set: it must look like http://authmesh:8400")

        try:
            parts = urlsplit(url.strip())
            port = parts.port
            host = (parts.hostname or "").encode("idna")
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

        self._path = quote(parts.path.rstrip("/"), safe="/%:@!$&'()*+,;=").encode() + b"/follow"
        host = self.host.encode() if self.host.isascii() else b"%b:%d" % (host, self.port)
        self._headers = b"Host: %b\r\nAuthorization: Basic %b\r\n" % (host, base64.b64encode(credentials.encode()))

    def encode_post(self, suffix: bytes, body: bytes) -> bytes:
        """A request for `/follow` plus `suffix`."""
        template = b"POST %b%b HTTP/1.1\r\n%bContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%b"
        return template % (self._path, suffix, self._headers, len(body), body)

    def encode_stream_request(self, cursor: str | None) -> bytes:
        headers = self._headers + b"Accept: text/event-stream\r\nAccept-Encoding: identity\r\n"
        if cursor and cursor.isprintable():
            headers += b"Last-Event-ID: %b\r\n" % cursor.encode()
        return b"GET %b?v=1 HTTP/1.1\r\n%b\r\n" % (self._path, headers)


class ProcessSocket:
    """A connection, with or without TLS. Only the process that opened it can use it.

    Under gevent the follower's thread is a greenlet, which survives a fork. Its copy in the child must not take data
    from the connection, or the parent would miss revocations and still believe that it has all of them.
    """

    def __init__(self, endpoint: Endpoint, timeout: float) -> None:
        """`timeout` applies to connecting after the name lookup, and to each read and write."""
        self.endpoint = endpoint
        self._deadline: float | None = None
        self._is_blocking = True
        self._pid = os.getpid()
        self._socket = _connect(endpoint, timeout)
        self._tls = self._start_tls(timeout) if endpoint.is_tls else None

    def set_deadline(self, deadline: float) -> None:
        """Lets reads and writes block until this monotonic time, and then fail even if data keeps trickling in."""
        self._deadline = deadline
        self._is_blocking = True

    def stop_blocking(self) -> None:
        """Lets reads and writes raise `BlockingIOError`. This is for an event loop, which does not survive a fork."""
        self._socket.setblocking(False)
        self._is_blocking = False

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, data: bytes) -> None:
        if self._tls:
            self._check_process()
            self._tls.write(data)
        else:
            self._send(data)

    def receive(self, max_bytes: int) -> bytes:
        if self._tls:
            self._check_process()
            return self._tls.read(max_bytes)
        return self._receive(max_bytes)

    def close(self) -> None:
        self._socket.close()

    def shutdown(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _start_tls(self, timeout: float) -> TlsSession:
        self._deadline = time.monotonic() + timeout
        try:
            session = TlsSession(self.endpoint.ssl_context, self.endpoint.hostname, self._send, self._receive)
        except BaseException:
            self.close()
            raise
        self._deadline = None
        self._socket.settimeout(timeout)
        return session

    def _send(self, data: bytes) -> None:
        if self._is_blocking:
            self._check_process()
            self._apply_deadline()
        self._socket.sendall(data)

    def _receive(self, max_bytes: int) -> bytes:
        if self._is_blocking:
            self._check_process()
            self._apply_deadline()
            # A fork can happen during the wait, so the wait takes no data.
            self._socket.recv(1, socket.MSG_PEEK)
            self._check_process()
        return self._socket.recv(max_bytes)

    def _apply_deadline(self) -> None:
        if self._deadline is not None:
            if (left := self._deadline - time.monotonic()) <= 0:
                raise socket.timeout("timed out")
            self._socket.settimeout(left)

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise ConnectionError("the connection belongs to the parent process")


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
        # The request that follows a TLS handshake would wait for a delayed ACK.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except BaseException:
        sock.close()
        raise
    return sock
