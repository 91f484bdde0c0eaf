"""The attempts of one call, from node to node. A thread or an event loop sends the requests."""

from __future__ import annotations

import abc
import math
import time
from collections.abc import Callable, Mapping
from typing import Any, Generic, NamedTuple, TypeVar

from .._http import Response, printable
from .._stream.instant import Instant
from .._stream.state import State
from .decision import CallKind, Outcome, StatusAndBody, decide
from .nodes import Node, Nodes

#: A single address may be a load balancer, at which a new connection can reach another node.
_MAX_ATTEMPTS_AT_ONE_ADDRESS = 3
#: A follower that has been blind for fewer seconds may still be on its way to a coherent node.
_MOVE_TIME = 3.0

_T = TypeVar("_T")


class Failure(NamedTuple):
    outcome: Outcome
    message: str
    #: The `reason` of a node that cannot decide.
    code: str = ""


class Call(abc.ABC, Generic[_T]):
    kind: CallKind
    #: The nodes of the attempts before the current one.
    _earlier_nodes: tuple[Node, ...] = ()
    _highest: Outcome | None = None
    _failures: tuple[Failure, ...] = ()
    _blind_result: _T | None = None

    def __init__(self, nodes: Nodes, state: State) -> None:
        self._nodes = nodes
        self._state = state
        #: Where the stream was when the current attempt started.
        self._stream_at_start = state.stream_endpoint
        #: The node of the current attempt.
        self.node = nodes.order()[0]

    @abc.abstractmethod
    def request(self) -> bytes:
        """The request of the current attempt."""

    @abc.abstractmethod
    def timeout(self) -> float:
        """For how many seconds the current attempt waits."""

    @abc.abstractmethod
    def _parse(self, body: Mapping[str, Any], sent_at: Instant) -> _T:
        """Raises `LookupError`, `TypeError` or `ValueError` if the body of a 200 is malformed."""

    def _wait(self, body: Mapping[str, Any]) -> None:
        """Prepares the request that follows a 202."""

    def attempt(self, is_abandoned: Callable[[], bool] | None = None) -> _T | Failure | None:
        """Makes the current attempt in this thread."""
        sent_at = Instant.now()
        return self.receive(self.node.exchange(self.request(), self.timeout(), is_abandoned), sent_at)

    def has_better_node(self) -> bool:
        """Whether the stream has moved to an untried node. If it was there all along, that node has failed calls."""
        stream = self._state.stream_endpoint
        return stream is not self._stream_at_start and any(node.endpoint is stream for node in self._untried_nodes())

    def receive(self, response: Response | str, sent_at: Instant) -> _T | Failure | None:
        """Takes a response, or the reason why there is none. Returns `None` if the call needs another attempt."""
        result = None
        body: Mapping[str, Any] = {}
        received: StatusAndBody | None = None
        if not isinstance(response, str):
            body = response.json() or body
            try:
                result = self._parse(body, sent_at) if response.status == 200 else None
                received = (response.status, body)
            except (LookupError, TypeError, ValueError, OverflowError, RecursionError):
                response = "the response is not from authmesh"

        expects_coherent = self._state.blind_time() < _MOVE_TIME
        outcome, action = decide(self.kind, received, self._highest, True, expects_coherent)
        self.node.failed_at = time.monotonic() if outcome is Outcome.NO_RESPONSE else -math.inf

        if action == "next":
            if outcome is not Outcome.TOO_OLD:
                self.node.disconnect()
            if not self._has_next(outcome, expects_coherent):
                _, action = decide(self.kind, received, self._highest, False, expects_coherent)

        if action == "use":
            if outcome is Outcome.ANSWER:
                self._nodes.preferred = self.node.endpoint
            return result
        if action == "use_earlier":
            return self._blind_result
        if action == "wait":
            self._wait(body)
            return None

        self._highest = max(outcome, self._highest or outcome)
        if outcome is Outcome.BLIND:
            self._blind_result = result
        else:
            self._failures += (self._explain(outcome, response, body),)

        if action == "next":
            self._earlier_nodes += (self.node,)
            self._stream_at_start = self._state.stream_endpoint
            self.node = next(iter(self._untried_nodes()), self.node)
            return None

        messages = dict.fromkeys(failure.message for failure in self._failures)
        return max(self._failures)._replace(message="; ".join(messages))

    def _untried_nodes(self) -> list[Node]:
        return [node for node in self._nodes.order() if node is not self.node and node not in self._earlier_nodes]

    def _has_next(self, outcome: Outcome, expects_coherent: bool) -> bool:
        if len(self._nodes.all) > 1:
            return bool(self._untried_nodes())
        can_improve = expects_coherent if outcome is Outcome.BLIND else outcome in (Outcome.UNDECIDED, Outcome.REFUSED)
        return can_improve and len(self._earlier_nodes) + 1 < _MAX_ATTEMPTS_AT_ONE_ADDRESS

    def _explain(self, outcome: Outcome, response: Response | str, body: Mapping[str, Any]) -> Failure:
        message = response if isinstance(response, str) else response.describe()
        if outcome is Outcome.TOO_OLD:
            message += ": check the proxy, and that the address has no path"
        code = printable(body["reason"]) if outcome in (Outcome.UNDECIDED, Outcome.PROVIDER_FAILED) else ""
        return Failure(outcome, f"{self.node.endpoint.host}: {message}", code)
