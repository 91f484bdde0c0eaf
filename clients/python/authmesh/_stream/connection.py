"""Reads one stream of Server-Sent Events from one node."""

from __future__ import annotations

import http.client
import json
import re
import socket
from collections.abc import Iterator
from typing import Any

from .._errors import SetupError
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
            self._socket = ProcessSocket(self._endpoint, _SILENCE_TIMEOUT, _BUFFER_BYTES)
            with self._socket:
                # Leases (a node's guarantees of completeness) count from this time, so take it after connecting.
                sent_at = Instant.now()
                for line in _read_lines(_request_stream(self._socket, cursor)):
                    if line.startswith(b"data:"):
                        yield _parse_message(line.removeprefix(b"data:")), sent_at
        except socket.timeout:
            raise TimeoutError("no data for 3 s: the node is unreachable, or a proxy buffers the stream") from None
        except (http.client.IncompleteRead, http.client.RemoteDisconnected):
            raise ConnectionError("the connection broke") from None
        except http.client.BadStatusLine:
            raise SetupError(f"the response is not HTTP: {_ADDRESS_HINT}") from None

    def interrupt(self) -> None:
        """Makes `read` end. Any thread may call this."""
        if self._socket:
            self._socket.shutdown()


def _request_stream(sock: ProcessSocket, cursor: str | None) -> http.client.HTTPResponse:
    headers = {"Accept": "text/event-stream"}
    if cursor:
        headers["Last-Event-ID"] = cursor
    response = sock.request("GET", "?v=1", headers)
    if response.status != 200 or response.headers.get_content_type() != "text/event-stream":
        raise _explain_response(response)
    return response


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
