"""Handles the usual miss on the event loop: one write and one read on a keep-alive connection.

Threads do the rest: they connect, try other nodes, and wait for providers. Only coroutines of the same loop share a
call here, because a loop can stop or be blocked while a thread or another loop would be waiting.

A miss through a thread and `http.client` costs more CPU time than verifying the signature with PyJWT. A second client
on asyncio's transports would duplicate connecting, TLS and pools. Its name lookups would wait in the service's own
executor, and its connections would end with each short-lived loop.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections import deque
from concurrent.futures import Future
from contextlib import suppress
from typing import Union

from .._arguments import is_bearer_token
from .._http import Response
from .._stream.instant import Instant
from .._stream.state import State
from .nodes import RECEIVE_BYTES, TIMED_OUT, CallSocket, Node, Nodes
from .verify_call import Query, Result, VerifyCall
from .verify_calls import CLOSED, MAX_CONNECTIONS, MAX_QUEUE_TIME, MAX_WAITING_CALLS, VerifyCalls

#: Further loops use the threads.
_MAX_LOOPS = 16
#: A longer request might not fit into the socket's buffer.
_MAX_TOKEN_BYTES = 8192
# All times are in seconds.
#: One timer checks all timeouts, which is cheaper than a timer for each call.
_TICK_INTERVAL = 0.1
#: The response to an older call may have been lying in the socket of a stopped loop.
_MAX_SHARING_TIME = 3.0

#: The result, or its future if a thread has taken over.
_Progress = Union[Result, "Future[Result]"]


class _Job:
    __slots__ = ("call", "created_at", "query", "response", "token", "waiters")
    call: VerifyCall
    response: Response

    def __init__(self, token: str, query: Query, waiter: asyncio.Future[_Progress]) -> None:
        self.token = token
        self.query = query
        self.created_at = Instant.now()
        #: One future for each coroutine, so that a cancellation affects no other.
        self.waiters = [waiter]


class LoopCalls:
    def __init__(self, calls: VerifyCalls, nodes: Nodes, state: State) -> None:
        self._calls = calls
        self._nodes = nodes
        self._state = state
        self._pools: dict[asyncio.AbstractEventLoop, _LoopPool] = {}

    def start(self, token: str, query: Query) -> asyncio.Future[_Progress] | None:
        """Returns `None` if the call is one for the threads."""
        if self._calls.is_needed_for(query) or len(token) > _MAX_TOKEN_BYTES or not is_bearer_token(token):
            return None
        loop = asyncio.get_running_loop()
        if not (pool := self._pools.get(loop)):
            self.sweep()
            if len(self._pools) >= _MAX_LOOPS:
                return None
            pool = self._pools[loop] = _LoopPool(loop, self._calls, self._nodes, self._state)
        return pool.start(token, query)

    def sweep(self) -> None:
        for loop in self._pools.copy():
            if loop.is_closed() and (pool := self._pools.pop(loop, None)):
                pool.hand_back()

    def close(self) -> None:
        self.sweep()
        for loop, pool in self._pools.copy().items():
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(pool.review)


class _LoopPool:
    """The connections of one loop. They stay registered with it, which saves several system calls for each miss."""

    def __init__(self, loop: asyncio.AbstractEventLoop, calls: VerifyCalls, nodes: Nodes, state: State) -> None:
        self._loop = loop
        self._calls = calls
        self._nodes = nodes
        self._state = state
        self._idle: list[CallSocket] = []
        self._busy: dict[CallSocket, _Job] = {}
        self._queue: deque[_Job] = deque()
        self._shared: dict[Query, _Job] = {}
        self._is_ticking = False

    def start(self, token: str, query: Query) -> asyncio.Future[_Progress]:
        waiter = self._loop.create_future()
        if (job := self._shared.get(query)) and job.created_at.elapsed() < _MAX_SHARING_TIME:
            job.waiters.append(waiter)
            return waiter
        job = _Job(token, query, waiter)
        if query.max_age_ms != 0:
            self._shared[query] = job
        # The misses of one iteration then leave together, which costs less CPU time both here and at the node.
        self._loop.call_soon(self._dispatch, job)
        return waiter

    def review(self) -> None:
        """Ends the attempts that are overdue, and closes the connections that are no longer of use."""
        for sock, job in list(self._busy.items()):
            if self._state.is_closed:
                self._discard(sock)
                self._finish(job, CLOSED)
            elif sock.used_at.elapsed() >= job.call.timeout():
                # If the loop was blocked, the response may have arrived long ago.
                self._read(sock)
                if self._busy.get(sock) is job:
                    self._discard(sock)
                    self._advance(job, TIMED_OUT, sock.used_at)
        for sock in [sock for sock in self._idle if not sock.is_current()]:
            self._discard(sock)
        self._send_queued()

    def hand_back(self) -> None:
        """Any thread may call this once the loop is closed."""
        for sock in self._busy:
            sock.close()
        for sock in self._idle:
            sock.node.put_idle(sock)

    def _dispatch(self, job: _Job) -> None:
        if len(self._busy) < MAX_CONNECTIONS:
            self._send(job, Instant.now())
        elif len(self._queue) < MAX_WAITING_CALLS:
            self._queue.append(job)
        else:
            self._finish(job, self._calls.report_overload())

    def _send(self, job: _Job, now: Instant) -> None:
        call = job.call = VerifyCall(self._nodes, self._state, job.token, job.query)
        if not (sock := self._take_idle(call.node)):
            return self._restart_in_thread(job)
        job.response = Response()
        sock.used_at = now
        self._busy[sock] = job
        try:
            sock.send(call.request())
        except OSError:
            self._discard(sock)
            self._restart_in_thread(job)

    def _send_queued(self) -> None:
        while self._queue and len(self._busy) < MAX_CONNECTIONS:
            job = self._queue.popleft()
            now = Instant.now()
            if self._calls.is_needed_for(job.query):
                self._restart_in_thread(job)
            elif now.monotonic - job.created_at.monotonic >= MAX_QUEUE_TIME:
                self._finish(job, self._calls.report_overload())
            else:
                self._send(job, now)

    def _take_idle(self, node: Node) -> CallSocket | None:
        while self._idle:
            if (own := self._idle.pop()).node is node and own.is_current():
                return own
            self._discard(own)
        if sock := node.take_idle():
            try:
                # In an empty context, the callbacks keep no variables of the current request alive.
                contextvars.Context().run(self._register, sock)
            except NotImplementedError:
                # The default loop on Windows has no readers.
                node.put_idle(sock)
                return None
        return sock

    def _register(self, sock: CallSocket) -> None:
        sock.stop_blocking()
        self._loop.add_reader(sock.fileno(), self._read, sock)
        if not self._is_ticking:
            self._is_ticking = True
            self._loop.call_later(_TICK_INTERVAL, self._tick)

    def _tick(self) -> None:
        self.review()
        self._is_ticking = bool(self._busy or self._idle)
        if self._is_ticking:
            self._loop.call_later(_TICK_INTERVAL, self._tick)

    def _read(self, sock: CallSocket) -> None:
        if not (job := self._busy.get(sock)):
            return self._discard(sock)

        response = job.response
        try:
            while not response.collect(sock.receive(RECEIVE_BYTES)):
                pass
        except BlockingIOError:
            return
        except (OSError, ValueError):
            # The node may have closed the connection before the request arrived.
            self._discard(sock)
            self._restart_in_thread(job)
        else:
            if response.is_reusable:
                del self._busy[sock]
                self._idle.append(sock)
            else:
                self._discard(sock)
            self._advance(job, response, sock.used_at)

        if self._queue:
            self._send_queued()

    def _advance(self, job: _Job, response: Response | str, sent_at: Instant) -> None:
        try:
            result = job.call.receive(response, sent_at)
            progress: _Progress = self._calls.record(job.query, result) if result else self._calls.resume(job.call)
        except Exception as error:  # The waiters raise it, and would otherwise wait forever.
            failed: Future[Result] = Future()
            failed.set_exception(error)
            progress = failed
        self._finish(job, progress)

    def _restart_in_thread(self, job: _Job) -> None:
        self._finish(job, self._calls.start(job.token, job.query))

    def _finish(self, job: _Job, progress: _Progress) -> None:
        self._shared.pop(job.query, None)
        for waiter in job.waiters:
            if not waiter.done():
                waiter.set_result(progress)

    def _discard(self, sock: CallSocket) -> None:
        if not self._busy.pop(sock, None) and sock in self._idle:
            self._idle.remove(sock)
        self._loop.remove_reader(sock.fileno())
        sock.close()
