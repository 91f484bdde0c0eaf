"""The cache, threads, locks and connections of one process."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Sequence
from typing import Any

from .._errors import Reason, Refused
from .._stream.state import State
from .._threads import PoolFull, ThreadPool
from .._transport import Endpoint
from .cache import TokenCache
from .loop_calls import LoopCalls
from .nodes import Nodes
from .refresh import RefreshVerifier
from .sign_out import SignOutSender
from .verifier import Verifier
from .verify_calls import VerifyCalls
from .watcher import Watcher

_MAX_FALLBACK_THREADS = 4
_MAX_WAITING_FALLBACKS = 1000


class Client:
    """It is created on first use, so after a server has forked and gevent has patched `threading`."""

    def __init__(
        self,
        endpoints: Sequence[Endpoint],
        state: State,
        cache_size: int,
        is_stream_starved: bool,
        set_following: Callable[[bool], None],
    ) -> None:
        self._nodes = Nodes(endpoints, state)
        self._state = state
        self._cache = TokenCache(cache_size)
        self._calls = VerifyCalls(self._nodes, state, self._cache)
        self._loop_calls = LoopCalls(self._calls, self._nodes, state)
        self._fallbacks = ThreadPool("authmesh-fallback", _MAX_FALLBACK_THREADS, _MAX_WAITING_FALLBACKS)
        self.verifier = Verifier(self._calls, self._loop_calls, state, self._cache, is_stream_starved)
        self.refresh_tokens = RefreshVerifier(self._nodes, state)
        self.sign_outs = SignOutSender(self._nodes, state)
        self.watcher = Watcher(self._calls, state, self._cache, set_following)

    async def to_thread(self, function: Callable[[str], Any], token: str) -> Any:
        """Like `asyncio.to_thread`, but a flood of tokens cannot take the threads that the service's handlers use."""
        context = contextvars.copy_context()
        try:
            future = self._fallbacks.submit(lambda: context.run(function, token))
        except PoolFull:
            raise Refused(Reason.UNAVAILABLE, "too many tokens are waiting for the fallback") from None
        return await asyncio.wrap_future(future)

    def sweep(self) -> None:
        """Frees the entries, threads and connections that are no longer of use."""
        self._cache.sweep(self._state)
        for part in (self._calls, self._loop_calls, self._nodes):
            part.sweep()

    def close(self) -> None:
        self.watcher.close()
        for part in (self._calls, self._fallbacks, self.refresh_tokens, self.sign_outs, self._nodes, self._loop_calls):
            part.close()
        self._cache.clear()
