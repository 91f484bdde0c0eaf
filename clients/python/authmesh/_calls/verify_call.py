"""The requests and the result of one call that verifies a token."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple, Union

from .._errors import Reason
from .._http import Response, printable
from .._stream.instant import Instant
from .._stream.state import State
from .cache import Entry
from .call import Call, Failure
from .decision import Outcome
from .nodes import Nodes

# All times are in seconds.
_SHORT_TIMEOUT = 3.0
#: For a node that may wait 10 s for its provider.
_LONG_TIMEOUT = 12.0

_REASONS = {
    "revoked": Reason.REVOKED,
    "inactive": Reason.REVOKED,
    "wrong_issuer": Reason.ISSUER,
    "lifetime_too_long": Reason.LIFETIME,
}


class Route(NamedTuple):
    path: bytes
    timeout_field: bytes


_FAST = Route(b"/verify", b',"timeout_ms":50')
_SLOW = Route(b"/verify/slow", b',"timeout_ms":10000')


class Rejection(NamedTuple):
    reason: Reason
    description: str
    code: str = ""


Result = Union[Entry, Rejection, Failure]


class Query(NamedTuple):
    """Concurrent calls with equal queries are shared."""

    digest: bytes
    max_age_ms: int | None
    max_blind_time: float
    #: Keeps a request from joining a call whose result was withdrawn before the request arrived.
    last_removal: float


class VerifyCall(Call[Union[Entry, Rejection]]):
    kind = "verify"
    #: The name of the issuer, once a node has responded that it has to wait.
    waits_for: str | None = None
    _route = _FAST

    def __init__(self, nodes: Nodes, state: State, token: str, query: Query) -> None:
        """The token must consist of visible ASCII."""
        Call.__init__(self, nodes, state)
        self.query = query
        self._token = token.replace("\\", "\\\\").replace('"', '\\"').encode()
        self._pointers = state.table.pointers if state.table else frozenset()

    @property
    def has_response(self) -> bool:
        return self.waits_for is not None or self._highest not in (None, Outcome.NO_RESPONSE)

    def request(self) -> bytes:
        options = _encode_options(self._pointers, self.query.max_age_ms, self.query.max_blind_time)
        body = b'{"token":"%b",%b%b}' % (self._token, options, self._route.timeout_field)
        return self.node.endpoint.encode_post(self._route.path, body)

    def timeout(self) -> float:
        return _SHORT_TIMEOUT if self._route is _FAST else _LONG_TIMEOUT

    def receive(self, response: Response | str, sent_at: Instant) -> Result | None:
        if self._route is not _FAST:
            self._route = _FAST
            if isinstance(response, Response) and response.status == 202:
                return Failure(Outcome.PROVIDER_FAILED, "the node is still waiting for the provider")
        return Call.receive(self, response, sent_at)

    def _wait(self, body: Mapping[str, Any]) -> None:
        self._route = _SLOW
        self.waits_for = str(body.get("waits_for"))

    def _parse(self, body: Mapping[str, Any], sent_at: Instant) -> Entry | Rejection:
        if body["active"] is True:
            return Entry(body, sent_at, self._pointers, self.query.max_age_ms)
        code = printable(body["reason"])
        return Rejection(_REASONS.get(code, Reason.INVALID), printable(body.get("description", "")), code)


@lru_cache(maxsize=64)
def _encode_options(pointers: frozenset[str], max_age_ms: int | None, max_blind_time: float) -> bytes:
    options: dict[str, Any] = {"claim_pointers": sorted(pointers)}
    if max_age_ms is not None:
        options["max_age_ms"] = max_age_ms
    if max_blind_time < math.inf:
        options["max_blind_ms"] = round(max_blind_time * 1000)
    return json.dumps(options)[1:-1].encode()
