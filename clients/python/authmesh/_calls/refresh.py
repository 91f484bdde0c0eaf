"""Verifies a refresh token that the service has signed itself. Only a coherent node can accept it."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future

from .._arguments import is_bearer_token, parse_token
from .._claims import Claims
from .._errors import Reason, Refused
from .._http import Response
from .._stream.instant import Instant
from .._stream.state import State
from .._threads import PoolFull, ThreadPool
from .cache import Entry
from .call import Call, Failure
from .decision import Outcome
from .nodes import Nodes
from .verify_call import Query, Rejection, Result, Route, VerifyCall
from .verify_calls import CLOSED, MAX_CONNECTIONS, MAX_QUEUE_TIME, MAX_WAITING_CALLS

#: In seconds, for each node. The node never waits for a provider.
_TIMEOUT = 3.0
#: A call is repeated if a claim pointer has arrived during it.
_MAX_CALLS = 4
_QUERY = Query(digest=b"", max_age_ms=None, max_blind_time=0, last_removal=0)
_OVERLOADED = "too many refresh tokens are waiting for a node"


def parse_refresh_token(token: object) -> str:
    """A refresh token comes from the body of a request, so a wrong type is the client's mistake."""
    if token is None or token in ("", b""):
        raise Refused(Reason.MISSING)
    if not isinstance(token, (str, bytes)) or not is_bearer_token(text := parse_token(token)):
        raise Refused(Reason.INVALID, "it is not a token")
    return text


class RefreshVerifier:
    """It has its own threads, so that a flood of refresh tokens delays neither misses nor sign-outs."""

    def __init__(self, nodes: Nodes, state: State) -> None:
        self._nodes = nodes
        self._state = state
        self._pool = ThreadPool("authmesh-refresh", MAX_CONNECTIONS, MAX_WAITING_CALLS)

    def verify(self, token: object) -> Claims:
        return self._settle(self._submit(token).result())

    async def verify_async(self, token: object) -> Claims:
        return self._settle(await asyncio.wrap_future(self._submit(token)))

    def close(self) -> None:
        self._pool.close()

    def _submit(self, token: object) -> Future[Result]:
        text, queued_at = parse_refresh_token(token), Instant.now()
        if self._state.is_closed:
            raise Refused(Reason.CLOSED)
        try:
            return self._pool.submit(lambda: self._call(text, queued_at))
        except PoolFull:
            raise Refused(Reason.UNAVAILABLE, _OVERLOADED) from None

    def _call(self, token: str, queued_at: Instant) -> Result:
        if queued_at.elapsed() >= MAX_QUEUE_TIME:
            return Failure(Outcome.UNDECIDED, _OVERLOADED)
        for _ in range(_MAX_CALLS):
            call = _RefreshCall(self._nodes, self._state, token, _QUERY)
            result = None
            while result is None:
                result = CLOSED if self._state.is_closed else call.attempt()
            if not isinstance(result, Entry) or not result.lacks_pointer(self._state):
                return result
        return Failure(Outcome.UNDECIDED, "revocations by new claims keep arriving")

    def _settle(self, result: Result) -> Claims:
        """Runs in the caller, so that it sees every sign-out that this process has completed."""
        if self._state.is_closed:
            raise Refused(Reason.CLOSED)
        if isinstance(result, Rejection):
            raise Refused(result.reason, result.description, code=result.code)
        if isinstance(result, Failure):
            message = result.message
            self._state.reporter.warn(f"refresh {result.outcome.name}", f"cannot verify refresh tokens: {message}")
            raise Refused(Reason.BLIND if result.code == "blind" else Reason.UNAVAILABLE, message, code=result.code)
        if result.is_revoked(self._state):
            raise Refused(Reason.REVOKED)
        if result.is_stale:
            raise Refused(Reason.BLIND)
        return result.claims


class _RefreshCall(VerifyCall):
    _route = Route(b"/verify/refresh", b"")

    def timeout(self) -> float:
        return _TIMEOUT

    def receive(self, response: Response | str, sent_at: Instant) -> Result | None:
        # A slow route would verify the token as an access token.
        if isinstance(response, Response) and response.status == 202:
            response = "the response is not from authmesh"
        return Call.receive(self, response, sent_at)
