"""The nodes of one process, their keep-alive connections, and the order in which a call tries them."""

from __future__ import annotations

import math
import random
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress

from .._errors import SetupError
from .._http import Response
from .._stream.instant import Instant
from .._stream.state import State
from .._transport import Endpoint, ProcessSocket

# All times are in seconds.
_CONNECT_TIMEOUT = 1.0
#: A firewall may have dropped an older connection silently, and a request on it would wait for its whole timeout.
_MAX_IDLE_TIME = 30.0
#: For how long a node that has not responded is tried last.
_AVOID_TIME = 5.0
#: A request that can be abandoned waits at least this long, and then checks at the interval whether it is.
_MIN_WAIT = 3.0
_CHECK_INTERVAL = 0.25
RECEIVE_BYTES = 1 << 14
TIMED_OUT = "no response in time"


class CallSocket(ProcessSocket):
    """A keep-alive connection. One thread or event loop at a time owns it."""

    def __init__(self, node: Node) -> None:
        super().__init__(node.endpoint, _CONNECT_TIMEOUT)
        self.node = node
        self.used_at = Instant.now()
        self._generation = node.generation

    def is_current(self) -> bool:
        return self._generation is self.node.generation and self.used_at.elapsed() < _MAX_IDLE_TIME


class Node:
    """Any thread may use it. There are never more connections than there were concurrent calls."""

    def __init__(self, endpoint: Endpoint, state: State) -> None:
        self.endpoint = endpoint
        #: Replaced to retire all connections, including those that are in use or belong to an event loop.
        self.generation = object()
        #: The monotonic time at which the last call ended, if it got no response.
        self.failed_at = -math.inf
        self._state = state
        self._idle: deque[CallSocket] = deque()

    def exchange(
        self, request: bytes, timeout: float, is_abandoned: Callable[[], bool] | None = None
    ) -> Response | str:
        """Blocks until it has the response, or the reason why there is none."""
        try:
            if sock := self.take_idle():
                # The node may have closed the connection in the meantime.
                with suppress(ConnectionError, ssl.SSLError):
                    return self._send(sock, request, timeout, is_abandoned)
            return self._send(CallSocket(self), request, timeout, is_abandoned)
        except socket.timeout:
            return TIMED_OUT
        except (OSError, SetupError, ValueError) as error:
            return str(error) or type(error).__name__

    def take_idle(self) -> CallSocket | None:
        with suppress(IndexError):
            while not (sock := self._idle.pop()).is_current():
                sock.close()
            return sock
        return None

    def put_idle(self, sock: CallSocket) -> None:
        self._idle.append(sock)
        if self._state.is_closed:
            self.disconnect()

    def disconnect(self) -> None:
        self.generation = object()
        self.sweep()

    def sweep(self) -> None:
        """Closes the connections that have been idle for too long."""
        with suppress(IndexError):
            while not self._idle[0].is_current():
                self._idle.popleft().close()

    def _send(
        self, sock: CallSocket, request: bytes, timeout: float, is_abandoned: Callable[[], bool] | None
    ) -> Response:
        response = Response()
        sock.used_at = Instant.now()
        deadline = sock.used_at.monotonic + timeout
        sock.set_deadline(deadline)

        try:
            sock.send(request)
            if is_abandoned:
                sock.set_deadline(min(deadline, sock.used_at.monotonic + _MIN_WAIT))
            while not response.is_complete:
                try:
                    response.collect(sock.receive(RECEIVE_BYTES))
                except socket.timeout:
                    if not is_abandoned or is_abandoned() or time.monotonic() >= deadline:
                        raise
                    sock.set_deadline(min(deadline, time.monotonic() + _CHECK_INTERVAL))
        except BaseException:
            sock.close()
            raise

        if response.is_reusable:
            self.put_idle(sock)
        else:
            sock.close()
        return response


class Nodes:
    def __init__(self, endpoints: Sequence[Endpoint], state: State) -> None:
        self.all = [Node(endpoint, state) for endpoint in endpoints]
        #: Where calls start while there is no stream. Unlike the default generator, this one differs after a fork.
        self.preferred = random.SystemRandom().choice(endpoints)
        self._state = state
        self._orders = {node.endpoint: self.all[index:] + self.all[:index] for index, node in enumerate(self.all)}

    def order(self) -> Sequence[Node]:
        nodes = self._orders[self._state.stream_endpoint or self.preferred]
        cutoff = time.monotonic() - _AVOID_TIME
        for node in nodes:
            if node.failed_at > cutoff:
                return sorted(nodes, key=lambda each: max(each.failed_at, cutoff))
        return nodes

    def sweep(self) -> None:
        for node in self.all:
            node.sweep()

    def close(self) -> None:
        for node in self.all:
            node.disconnect()
