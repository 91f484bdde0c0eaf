"""What a process holds in memory, for its status and its reports."""

from __future__ import annotations

from typing import NamedTuple

from .._stream.state import State
from .cache import TokenCache


class Usage(NamedTuple):
    cached: int = 0
    cache_bytes: int = 0
    revocation_bytes: int = 0

    @classmethod
    def estimate(cls, state: State, cache: TokenCache | None) -> Usage:
        table = state.table
        return cls(
            cached=len(cache) if cache else 0,
            cache_bytes=(cache.estimate_bytes() if cache else 0) + (table.estimate_cache_bytes() if table else 0),
            revocation_bytes=state.sign_outs.estimate_bytes() + (table.estimate_bytes() if table else 0),
        )
