"""Reads one stream of Server-Sent Events from one node."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

from .._errors import SetupError
from .._http import NotHttp, Response, printable
from .._transport import Endpoint, ProcessSocket
from .instant import Instant

#: The stream is closed after this many seconds without data.
_SILENCE_TIMEOUT = 3.0
_MAX_LINE_BYTES = 1 << 20
_MAX_ERROR_BYTES = 1000
#: Large, because in a busy process every system call has to wait for the GIL afterwards.
_BUFFER_BYTES = 1 << 18
_ADDRESS_HINT = "use the node's server.listen address, without a path"


class Connection:
    """One request for the stream."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._socket: ProcessSocket | None = None

    def read(self, cursor: str | None) -> Iterator[tuple[Any, Instant]]:
        """Yields each message with the time of the request, until the node ends the stream.

        Raises `SetupError` if trying again will not help.
        """
        try:
            self._socket = ProcessSocket(self._endpoint, _SILENCE_TIMEOUT)
            with closing(self._socket):
                # Leases (a node's guarantees of completeness) count from this time, so take it after connecting.
                sent_at = Instant.now()
                for line in _read_lines(_read_body(self._socket, cursor)):
                    if line.startswith(b"data:"):
                        yield _parse_message(line.removeprefix(b"data:")), sent_at
        except socket.timeout:
            raise TimeoutError("no data for 3 s: the node is unreachable, or a proxy buffers the stream") from None
        except NotHttp:
            raise SetupError(f"the response is not HTTP: {_ADDRESS_HINT}") from None

    def interrupt(self) -> None:
        """Makes `read` end. Any thread may call this."""
        if self._socket:
            self._socket.shutdown()


def _read_body(sock: ProcessSocket, cursor: str | None) -> Iterator[bytes]:
    sock.send(sock.endpoint.encode_stream_request(cursor))
    response = Response()
    while not response.status:
        response.collect(sock.receive(_MAX_ERROR_BYTES))
    if response.status != 200 or not response.header("Content-Type").lower().startswith("text/event-stream"):
        with suppress(OSError, ValueError):
            while not response.is_complete and len(response.body) < _MAX_ERROR_BYTES:
                response.collect(sock.receive(_MAX_ERROR_BYTES))
        raise _explain_response(response)
    yield response.body
    while not response.is_complete:
        yield response.decode(sock.receive(_BUFFER_BYTES))


def _read_lines(body: Iterator[bytes]) -> Iterator[bytes]:
    rest = b""
    for data in body:
        *lines, rest = (rest + data).split(b"\n")
        if len(rest) > _MAX_LINE_BYTES:
            raise ValueError("a message is longer than 1 MiB")
        yield from lines


def _parse_message(text: bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        raise ValueError("a message is not JSON") from None


def _explain_response(response: Response) -> Exception:
    """Describes a response that is not a stream."""
    if response.status >= 500 or response.status in (408, 429):
        return ConnectionError(response.describe())
    if response.status == 401:
        return SetupError(response.describe("check the secret, and that server.followers lists the client"))
    if location := response.header("Location"):
        return SetupError(f"status {response.status}: the address redirects to {printable(location)}")
    return SetupError(response.describe(f"{_ADDRESS_HINT}, and set server.followers"))
