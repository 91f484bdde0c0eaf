"""Sends a JSON request to the first node that can answer it, on a keep-alive connection."""

from __future__ import annotations

import enum
import http.client
import json
import random
import re
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, TypeVar

from .._errors import SetupError
from .._stream.instant import Instant
from .._transport import Endpoint, ProcessSocket

# All times are in seconds.
_CONNECT_TIMEOUT = 1.0
#: A firewall may have dropped an older connection silently, and a request on it would wait for its whole timeout.
_MAX_IDLE_TIME = 30.0
_MAX_RESPONSE_BYTES = 4 << 20
_MAX_DESCRIPTION_LENGTH = 500

_T = TypeVar("_T")


class Problem(enum.IntEnum):
    """Why a call has no result. If the nodes fail in different ways, the highest value counts."""

    NO_RESPONSE = enum.auto()
    TOO_OLD = enum.auto()
    #: A node has responded that it cannot decide, or this process is overloaded.
    UNDECIDED = enum.auto()
    #: The request, the secret or the node's configuration is wrong.
    SETUP = enum.auto()


class Failure(NamedTuple):
    problem: Problem
    message: str
    #: The `reason` of a node that cannot decide.
    code: str = ""


class _Response(NamedTuple):
    status: int
    body: Mapping[str, Any]
    sent_at: Instant


class Nodes:
    """Any thread may call `post`. There are never more connections than there were concurrent calls."""

    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        self._endpoints = endpoints
        # A random start spreads the workers over the nodes. The default generator would not differ after a fork.
        self._preferred = random.SystemRandom().randrange(len(endpoints))
        self._idle: deque[tuple[ProcessSocket, Instant]] = deque()
        self._is_closed = False

    def post(
        self,
        path: str,
        request: Mapping[str, Any],
        parse: Callable[[Mapping[str, Any], Instant], _T],
        timeout: float,
        last_timeout: float,
    ) -> _T | Failure:
        """`parse` gets the body of a response and the time of its request. `last_timeout` applies to the last node."""
        body, count, first = json.dumps(request).encode(), len(self._endpoints), self._preferred
        failures = []
        for step in range(count):
            index = (first + step) % count
            endpoint = self._endpoints[index]
            try:
                response = self._exchange(endpoint, path, body, timeout if step < count - 1 else last_timeout)
                if response.status == 200:
                    result = parse(response.body, response.sent_at)
                    self._preferred = index
                    return result
                failure = _explain(response)
            except socket.timeout:
                failure = Failure(Problem.NO_RESPONSE, "no response in time")
            except (OSError, SetupError) as error:
                failure = Failure(Problem.NO_RESPONSE, str(error) or type(error).__name__)
            except (http.client.HTTPException, ValueError, LookupError, TypeError, RecursionError):
                failure = Failure(Problem.NO_RESPONSE, "the response is incomplete, or not from authmesh")
            failures.append(failure._replace(message=f"{endpoint.host}: {failure.message}"))
            # Every node asks the same provider, so another one would fail too.
            if failure.problem is Problem.SETUP or failure.code == "could_not_ask":
                break
        worst = max(failures, key=lambda failure: failure.problem)
        return worst._replace(message="; ".join(failure.message for failure in failures))

    def close(self) -> None:
        self._is_closed = True
        for sock, _ in self._take_idle():
            sock.release()

    def _exchange(self, endpoint: Endpoint, path: str, body: bytes, timeout: float) -> _Response:
        for sock, idle_since in self._take_idle():
            if sock.endpoint is endpoint and idle_since.elapsed() < _MAX_IDLE_TIME:
                # The node may have closed the connection in the meantime.
                with suppress(ConnectionError, ssl.SSLError):
                    return self._send(sock, path, body, timeout)
                break
            sock.release()
        return self._send(ProcessSocket(endpoint, _CONNECT_TIMEOUT), path, body, timeout)

    def _take_idle(self) -> Iterator[tuple[ProcessSocket, Instant]]:
        with suppress(IndexError):
            while True:
                yield self._idle.pop()

    def _send(self, sock: ProcessSocket, path: str, body: bytes, timeout: float) -> _Response:
        sent_at = Instant.now()
        sock.deadline = time.monotonic() + timeout
        try:
            response = sock.request("POST", path, {"Content-Type": "application/json"}, body)
            data = response.read(_MAX_RESPONSE_BYTES)
            if response.length or not response.isclosed():
                response.will_close = True
        except BaseException:
            sock.release()
            raise
        if response.will_close:
            sock.release()
        else:
            self._idle.append((sock, Instant.now()))
            if self._is_closed:
                self.close()
        return _Response(response.status, _parse_object(data), sent_at)


def printable(text: object) -> str:
    """A node's text, made safe for a log."""
    return re.sub("[^ -~]", "?", str(text)[:_MAX_DESCRIPTION_LENGTH])


def _parse_object(data: bytes) -> Mapping[str, Any]:
    """Empty for anything but a JSON object, such as a proxy's error page or a truncated response."""
    try:
        value = json.loads(data)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def _explain(response: _Response) -> Failure:
    status, description = response.status, response.body.get("error_description")
    summary = f"status {status} ({printable(description)})" if description else f"status {status}"
    if status == 404 and not description:
        return Failure(Problem.TOO_OLD, f"{summary}: upgrade the node, or check that the address has no path")
    if status == 401:
        return Failure(Problem.SETUP, f"{summary}: check the secret, and that server.followers lists the client")
    if status in (400, 403, 404):
        return Failure(Problem.SETUP, summary)
    if status == 503 and (code := response.body.get("reason")):
        return Failure(Problem.UNDECIDED, summary, printable(code))
    return Failure(Problem.NO_RESPONSE, summary)
