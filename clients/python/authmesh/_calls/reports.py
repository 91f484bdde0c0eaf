"""Reports the counters of one process to a node, and learns whether the nodes would refuse its calls."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from typing import Any

from .._counters import Counters
from .._http import Response, printable
from .._stream.state import State
from .._transport import Endpoint
from .nodes import Node, Nodes
from .usage import Usage

VERSION = "0.1.0"
#: In seconds.
_TIMEOUT = 3.0


class ReportSender:
    """One thread at a time may use it. It has its own connections, so that it never waits behind verifications."""

    def __init__(self, endpoints: Sequence[Endpoint], state: State) -> None:
        self._nodes = Nodes(endpoints, state)
        self._state = state
        self._process = os.urandom(16).hex()
        self._sequence = 0
        self._acknowledged = _to_counts(Counters())

    def send_last(self) -> None:
        # Under gevent, a socket works only in the thread that has opened it.
        self._nodes.close()
        self._post(self._nodes.order()[0], Usage(), is_closing=True)
        self._nodes.close()

    def send(self, usage: Usage) -> None:
        state = self._state
        self._nodes.sweep()
        order = self._nodes.order()

        problems = []
        for node in order:
            response = self._post(node, usage)
            body = response.json() if response and response.status == 200 else None
            if body is None:
                if node is order[0]:
                    self._nodes.preferred = order[-1].endpoint
                    return
            elif not body.get("problem"):
                state.setup_error = None
                return
            elif state.needs_verification or state.setup_error:
                problems.append(f"{node.endpoint.host}: {printable(body['problem'])}")
                # A load balancer may choose another node for the next report.
                node.disconnect()
            else:
                return

        if len(problems) == len(order) and state.needs_verification:
            state.setup_error = "; ".join(problems)
            state.reporter.warn("report", f"cannot verify tokens: {state.setup_error}")

    def _post(self, node: Node, usage: Usage, is_closing: bool = False) -> Response | None:
        self._sequence += 1
        counts = _to_counts(self._state.counters)
        report = {
            "process": self._process,
            "sequence": self._sequence,
            "package": "python",
            "version": VERSION,
            "counts": counts,
            "acknowledged": self._acknowledged,
            **usage._asdict(),
            "coherent": self._state.blind_time() < 0,
            "ready": self._state.is_ready(),
            "closing": is_closing,
        }

        response = node.exchange(node.endpoint.encode_post(b"/report", json.dumps(report).encode()), _TIMEOUT)
        if isinstance(response, str):
            return None
        if response.status == 200:
            self._acknowledged = counts
        return response


def _to_counts(counters: Counters) -> dict[str, Any]:
    return {
        "hits": counters.hits,
        "misses": counters.misses,
        "stale": counters.stale,
        "miss_ms": int(counters.miss_time * 1000),
        "blind_ms": int(counters.blind_time() * 1000),
        "rejections": counters.rejections.copy(),
    }
