"""Lets the guards of one ASGI request share a verification."""

from __future__ import annotations

import math
import time
from collections.abc import MutableMapping
from typing import Any

from .._arguments import parse_policy
from .._claims import Claims, is_frozen
from .._mesh import Mesh
from .._own_verify import AsyncVerify
from .options import Options

Scope = MutableMapping[str, Any]

#: The key of the results in an ASGI scope, newest first.
RESULTS_KEY = "authmesh.results"

#: In seconds. A WebSocket or an upload can last for hours, so a later guard checks the token again.
_REUSE_WINDOW = 1.0
_MAX_RESULTS = 4


class RequestResults:
    """Keeps one guard's results with their requests, and finds those of other guards that are at least as strict."""

    __slots__ = ("_fallback", "_max_age", "_max_blind_time", "_verify", "state")

    def __init__(self, mesh: Mesh, verify: AsyncVerify | None, options: Options) -> None:
        policy = parse_policy(options.get("when_blind") or mesh._when_blind, options.get("max_age"))
        self.state = mesh._state
        self._verify = verify
        self._fallback = options.get("fallback")
        self._max_age = math.inf if policy.max_age_ms is None else policy.max_age_ms
        self._max_blind_time = policy.max_blind_time

    def keep(self, scope: Scope, token: bytes, claims: Claims, version: object) -> None:
        """Read the state's `version` before the verification, so that a revocation during it counts as a change."""
        result = (self, token, claims, version, time.monotonic())
        scope[RESULTS_KEY] = (result, *scope[RESULTS_KEY][: _MAX_RESULTS - 1]) if RESULTS_KEY in scope else (result,)

    def recall(self, scope: Scope, token: bytes) -> Claims | None:
        """The claims from an earlier guard, unless the revocations have changed since."""
        state = self.state
        claims: Claims
        for earlier, kept_token, claims, version, kept_at in scope.get(RESULTS_KEY, ()):
            # Each mesh has its own versions, so this also rules out the results of another mesh.
            is_current = version is state.version and time.monotonic() - kept_at < _REUSE_WINDOW
            if is_current and kept_token == token and self._accepts(earlier, claims):
                return claims if state.blind_time() < self._max_blind_time and not state.is_closed else None
        return None

    def _accepts(self, earlier: RequestResults, claims: Claims) -> bool:
        return (
            earlier._verify == self._verify
            and earlier._max_age <= self._max_age
            and earlier._max_blind_time <= self._max_blind_time
            and (earlier._fallback == self._fallback or is_frozen(claims))
        )
