"""The package's entry point. A mesh is "coherent" while it provably has all revocations, and "blind" otherwise."""

from __future__ import annotations

import asyncio
import os
import ssl
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from ._arguments import check_claims, check_flag, parse_policy, parse_token, parse_when_blind
from ._calls.cache import hash_token
from ._calls.caller import CallerSignOut
from ._calls.client import Client
from ._calls.housekeeper import Housekeeper
from ._calls.sign_out import Id, Receipt, SignOutRequest
from ._calls.usage import Usage
from ._calls.verifier import NoResponse, Verifier
from ._calls.watch import Watch
from ._claims import POSTDATED, Claims, is_postdated
from ._counters import Counters
from ._errors import Reason, Refused, SetupError
from ._own_verify import AsyncVerify, OwnVerify, Verify
from ._protocol import MeshProtocol
from ._status import Status
from ._stream.follower import Follower
from ._stream.names import has_revocable_ids
from ._stream.state import State
from ._stream.table import Table
from ._transport import Endpoint

# All times are in seconds.
#: The default timeout of `ready`, and the time before `start_blind` applies.
_START_TIMEOUT = 10.0
#: How long `check` waits for a background thread that could not run until now, for example after a fork.
_CATCH_UP_TIMEOUT = 3.0
#: That wait ends early once the nodes have been unavailable for this long.
_CATCH_UP_MAX_OUTAGE = 0.5
#: Unlike a lock or an event, polling works across forks, event loops and gevent's monkey patches.
_POLL_INTERVAL = 0.005
_DEFAULT_CACHE_SIZE = 10_000
_NOT_REVOCABLE = "it is not a JWT with an issuer, or an ID is neither a string of up to 1,024 bytes nor an integer"


def follow(
    url: str | Sequence[str],
    client: str,
    secret: str,
    when_blind: str = "serve",
    *,
    start_blind: bool = False,
    ssl_context: ssl.SSLContext | None = None,
    cache_size: int = _DEFAULT_CACHE_SIZE,
) -> Mesh:
    """Follows the revocations of a cluster in a background thread. The package logs to the logger `authmesh`.

    Args:
        url: The address of a node or a load balancer, or a list of addresses.
        client: The name of this service in `server.followers`.
        secret: The output of `authmesh client-secret NAME --follower`.
        when_blind: What `verify` and `check` do while revocations may be missing: "serve", "serve 5m" or "deny".
        start_blind: Lets `check` apply `when_blind` if no node was reachable in the first 10 s, instead of rejecting
            every token.
        ssl_context: For `https://` addresses.
        cache_size: How many tokens `verify` caches in each process.
    """
    return Mesh(
        url, client, secret, when_blind, start_blind=start_blind, ssl_context=ssl_context, cache_size=cache_size
    )


class Mesh(MeshProtocol):
    """A token cache and a cluster's revocations. Threads, event loops and forked workers can share it.

    `follow` creates it. As a context manager, it closes itself at the end of the block.

    A fork waits up to 3 s for a name lookup or a TLS call that the mesh has begun. The exit of a process waits as long
    for TLS calls. In uWSGI without `enable-threads`, the first request after an idle period waits for a node.
    """

    def __init__(
        self,
        url: str | Sequence[str],
        client: str,
        secret: str,
        when_blind: str = "serve",
        *,
        start_blind: bool = False,
        ssl_context: ssl.SSLContext | None = None,
        cache_size: int = _DEFAULT_CACHE_SIZE,
    ) -> None:
        if not client:
            raise ValueError("client must be a name from server.followers")
        if not secret or not secret.strip():
            raise ValueError(f"secret is empty: `authmesh client-secret {client} --follower` prints it")
        check_flag("start_blind", start_blind)
        if not isinstance(cache_size, int) or cache_size < 0:
            raise ValueError("cache_size must be a number of tokens")

        urls = [url] if url is None or isinstance(url, str) else url
        self._endpoints = [Endpoint(each, f"{client}:{secret.strip()}", ssl_context) for each in urls]
        if not self._endpoints:
            raise ValueError("the list of addresses is empty")

        self._max_blind_time = parse_when_blind(when_blind)
        self._when_blind = when_blind
        self._start_blind = start_blind
        self._cache_size = cache_size
        self._state = State(self._wake_watches)

        # The background threads, by process ID. A fork does not copy threads, so each process starts its own.
        # A fork hook would not do, because uWSGI does not run it.
        self._followers: dict[int, Follower] = {}
        self._housekeepers: dict[int, Housekeeper] = {}
        self._clients: dict[int, Client] = {}
        # For the adapters' shortcut, which spares the system call for the process ID. A new worker may use its parent's
        # verifier there, because a hit takes no lock, and the inherited lease is as good as in the parent.
        self._latest_verifier: Verifier | None = None

        self._catch_up_deadline = 0.0
        if not _is_uwsgi_master():
            self._start_follower()
            # Only a follower that starts later, as after a fork, makes `check` wait.
            self._catch_up_deadline = 0.0

    @property
    def coherent(self) -> bool:
        """Whether every revocation that is older than 3 s is known."""
        return self._blind_time() < 0

    def ready(self, timeout: float | None = None) -> bool:
        """Waits until the mesh is coherent, and returns whether the revocations have arrived.

        `timeout` is in seconds. The default is 10 s, and no wait once an outage has lasted that long.

        Raises:
            SetupError: The revocations have not arrived because the address or the secret is wrong.
        """
        for delay in self._poll_until_ready(timeout):
            time.sleep(delay)
        return self._state.table is not None

    async def ready_async(self, timeout: float | None = None) -> bool:
        """Like `ready`, without blocking the event loop."""
        for delay in self._poll_until_ready(timeout):
            await asyncio.sleep(delay)
        return self._state.table is not None

    def verify(
        self,
        token: str | bytes,
        *,
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: Verify | None = None,
    ) -> Claims:
        """Returns the read-only claims of a valid token, from the cache or from a node.

        Requests share the cached claims. `copy.deepcopy` returns a copy that you can modify.

        Args:
            token: The token, or the whole `Authorization` header.
            max_age: The maximum age of the result, in seconds. With 0, every call goes to a node.
            when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
            fallback: Verifies a JWT if no node responds. Its result goes through `check`.

        Raises:
            Refused: The token is invalid, or that cannot be decided.
        """
        text, verifier = parse_token(token), self._client().verifier
        policy = parse_policy(self._when_blind if when_blind is None else when_blind, max_age)
        digest = hash_token(text)

        try:
            try:
                claims = verifier.find(digest, policy)
                return verifier.fetch(text, digest, policy) if claims is None else claims
            except NoResponse as outage:
                own_verify = self._require_fallback(fallback, outage)
            claims = own_verify.call(text)
        except Refused as error:
            self._count_rejection(error)
            raise

        self.check(text, claims, when_blind)
        return claims

    async def verify_async(
        self,
        token: str | bytes,
        *,
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: AsyncVerify | None = None,
    ) -> Claims:
        """Like `verify`, without blocking the event loop. `fallback` may be a coroutine function."""
        text, client = parse_token(token), self._client()
        policy = parse_policy(self._when_blind if when_blind is None else when_blind, max_age)
        digest = hash_token(text)

        try:
            try:
                claims = client.verifier.find(digest, policy)
                return await client.verifier.fetch_async(text, digest, policy) if claims is None else claims
            except NoResponse as outage:
                own_verify = self._require_fallback(fallback, outage)
            claims = await own_verify.call_async(text, client.to_thread)
        except Refused as error:
            self._count_rejection(error)
            raise

        self.check(text, claims, when_blind)
        return claims

    def verify_refresh_token(self, token: str | bytes | None) -> Claims:
        """Returns the claims of a refresh token that this service has signed, if it meets the issuer's `refresh_rules`.

        Sign the new token first, and send it only if this call passes.
        Every call goes to a node, and `when_blind` does not apply.
        You can pass the claims to a sign-out. Do not copy them into a new token, because the node adds `iss` and `aud`.

        Raises:
            Refused: The token is invalid, revoked or an access token, or no coherent node responds.
        """
        try:
            return self._client().refresh_tokens.verify(token)
        except Refused as error:
            self._count_rejection(error)
            raise

    async def verify_refresh_token_async(self, token: str | bytes | None) -> Claims:
        """Like `verify_refresh_token`, without blocking the event loop."""
        try:
            return await self._client().refresh_tokens.verify_async(token)
        except Refused as error:
            self._count_rejection(error)
            raise

    def sign_out_user(self, claims: Claims, *, why: str | None = None, tokens_only: bool = False) -> Receipt:
        """Signs the user of these verified claims out of all sessions. This process rejects their tokens at once.

        The user of an API key is its owner, and no key is revoked. `why` is the reason, for the audit trail.
        With `tokens_only`, the provider is not called, so its session can still get new tokens.

        Raises:
            SignOutError: The revocation is not committed, or a step such as the call to the provider has failed.
        """
        return self._client().sign_outs.submit(CallerSignOut.parse("user", claims, why, tokens_only)).result()

    async def sign_out_user_async(
        self, claims: Claims, *, why: str | None = None, tokens_only: bool = False
    ) -> Receipt:
        """Like `sign_out_user`, without blocking the event loop. It continues if the caller is cancelled."""
        request = CallerSignOut.parse("user", claims, why, tokens_only)
        return await asyncio.wrap_future(self._client().sign_outs.submit(request))

    def sign_out_session(self, claims: Claims, *, why: str | None = None, tokens_only: bool = False) -> Receipt:
        """Like `sign_out_user`, for only the session of these claims. It fails if they have no session ID."""
        return self._client().sign_outs.submit(CallerSignOut.parse("session", claims, why, tokens_only)).result()

    async def sign_out_session_async(
        self, claims: Claims, *, why: str | None = None, tokens_only: bool = False
    ) -> Receipt:
        """Like `sign_out_session`, without blocking the event loop. It continues if the caller is cancelled."""
        request = CallerSignOut.parse("session", claims, why, tokens_only)
        return await asyncio.wrap_future(self._client().sign_outs.submit(request))

    def sign_out(
        self,
        *,
        subject: Id | None = None,
        session: Id | None = None,
        token: str | bytes | None = None,
        except_session: Id | None = None,
        issuer: str | None = None,
        why: str | None = None,
        tokens_only: bool = False,
    ) -> Receipt:
        """Revokes the tokens of a subject or a session, or one token. This process rejects them at once.

        To sign out the caller of a request, use `sign_out_user` instead.
        An ID is a string, an integer or a `UUID`, and counts as its `str`.

        Args:
            except_session: A session of the subject that stays valid.
            issuer: Required for a subject or a session if several providers accept this service's audience.
            why: The reason, for the audit trail.
            tokens_only: Does not call the provider, so its session can still get new tokens.

        Raises:
            SignOutError: The revocation is not committed, or a step such as the call to the provider has failed.
        """
        request = SignOutRequest.parse(subject, session, token, except_session, issuer, why, tokens_only)
        return self._client().sign_outs.submit(request).result()

    async def sign_out_async(
        self,
        *,
        subject: Id | None = None,
        session: Id | None = None,
        token: str | bytes | None = None,
        except_session: Id | None = None,
        issuer: str | None = None,
        why: str | None = None,
        tokens_only: bool = False,
    ) -> Receipt:
        """Like `sign_out`, without blocking the event loop. The sign-out continues if the caller is cancelled."""
        request = SignOutRequest.parse(subject, session, token, except_session, issuer, why, tokens_only)
        return await asyncio.wrap_future(self._client().sign_outs.submit(request))

    def watch(self, token: str | bytes) -> Watch:
        """Watches the token of a stream until it is revoked, expires or is rejected. Use it in a `with` block.

        An outage does not end a watch, so authenticate the request first. While a token is watched, the middleware
        waits 2 s before it ends any of this worker's event streams with that token.
        """
        return self._watch_response(token, {}, is_own=False, grace=0)

    async def until_revoked(self, token: str | bytes) -> Reason:
        """Waits until a `watch` on the token ends, and returns the reason."""
        with self.watch(token) as watch:
            return await watch.wait_async()

    def check(self, token: str | bytes, claims: Mapping[str, Any], when_blind: str | None = None) -> None:
        """Raises `Refused` if a verified token is revoked, or if that cannot be known.

        These rules also apply to the result of a `verify` or `fallback` function:

        - The claims need `iss`. If your tokens omit it, add the issuer's `url`.
        - With `[issuers.own]`, they also need `iat` and the user's ID, as a string or an integer. Copy an
          `issued_at_claim` to `iat`. If the issuer names a `subject`, the ID must be in that claim.
        - An `iat` over 5 minutes in the future is invalid, and so is an ID that is too long to revoke.
        - Other IDs that the claims lack come from the token's payload. If you replace a claim, a revocation of either
          value applies. Only `iss`, `iat` and `exp` count exactly as you pass them.

        A function's result is rejected if it has `cnf`. `check` accepts that claim, so the caller must have checked the
        proof of possession.
        """
        max_blind_time = self._max_blind_time if when_blind is None else parse_when_blind(when_blind)
        check_claims(claims)
        try:
            self._check(parse_token(token), claims, max_blind_time)
        except Refused as error:
            self._count_rejection(error)
            raise

    def _check(self, jwt: str, claims: Claims, max_blind_time: float) -> None:
        state = self._state
        if state.is_closed:
            raise Refused(Reason.CLOSED)

        # Coherence is checked first. A table that is read earlier could lack revocations that arrived in between.
        blind_time = self._blind_time()
        table = state.table
        if not table and state.covers_jwt(jwt, claims):
            raise Refused(Reason.REVOKED)
        reason = table.judge(jwt, claims) if table else None
        if reason is Reason.ISSUER:
            raise Refused(reason, state.reporter.report_issuer(claims.get("iss")))
        if reason and table and (rule := table.find_issuer(claims)) and (problem := rule.find_problem(claims)):
            state.reporter.warn(problem, f"a token was rejected: {problem}")
            raise Refused(Reason.INVALID, problem)
        if reason:
            raise Refused(reason, _NOT_REVOCABLE if reason is Reason.INVALID else "")
        if is_postdated(claims):
            state.reporter.warn(POSTDATED, f"a token was rejected: {POSTDATED}")
            raise Refused(Reason.INVALID, POSTDATED)

        if blind_time >= 0:
            self._check_while_blind(table, claims, blind_time, max_blind_time)

    def _check_while_blind(self, table: Table | None, claims: Claims, blind_time: float, max_blind_time: float) -> None:
        state = self._state
        state.report()

        # Until the first table has arrived, every token is rejected, unless `start_blind` applies.
        # A follower cannot tell a wrong address from an outage, and a typing error must not turn off the check.
        has_started = table or (self._start_blind and blind_time >= _START_TIMEOUT and not state.is_misconfigured())
        if not has_started or blind_time >= max_blind_time:
            raise Refused(Reason.BLIND)
        if not table and not (isinstance(claims.get("iss"), str) and has_revocable_ids(claims)):
            raise Refused(Reason.INVALID, _NOT_REVOCABLE)

    def status(self) -> Status:
        """The current state."""
        coherent, state, verifier = self.coherent, self._state, self._client().verifier
        return Status(
            loaded=state.table is not None,
            coherent=coherent,
            cause=None if coherent else state.cause(),
            blind_since=None if coherent else state.blind_since(),
            revocations=state.table.size if state.table else 0,
            hits=state.counters.hits,
            misses=state.counters.misses,
            stale=state.counters.stale,
            rejections=state.counters.rejections.copy(),
            miss_time=state.counters.miss_time,
            blind_time=state.counters.blind_time(),
            setup_error=state.setup_error,
            ready=state.is_ready(),
            **Usage.estimate(state, verifier.cache)._asdict(),
        )

    def close(self) -> None:
        """Closes the connections and ends all watches. `verify` and `check` then reject every token.

        Revocations keep arriving until the last event stream with a `stream_grace` has ended.
        """
        self._state.is_closed = True
        self._client().close()
        if housekeeper := self._housekeepers.pop(os.getpid(), None):
            housekeeper.close()

    def _client(self) -> Client:
        """The client of this process. That of a parent has no threads here, and its locks may be held forever."""
        pid = os.getpid()
        client = self._clients.get(pid)
        if client is None:
            self._start_follower()
            client = Client(self._endpoints, self._state, self._cache_size, _are_threads_starved(), self._set_following)
            client = self._clients.setdefault(pid, client)
            self._clients, self._latest_verifier = {pid: client}, client.verifier
        return client

    def _require_fallback(self, fallback: AsyncVerify | None, outage: NoResponse) -> OwnVerify:
        if fallback is None or not outage.allows_fallback:
            raise outage.refusal from None
        return OwnVerify(fallback, self._state.reporter, is_fallback=True)

    def _rely_on_nodes(self) -> None:
        """Records that an adapter needs the nodes to verify tokens, so that their refusal makes the service unready."""
        self._state.needs_verification = True

    def _watch_response(self, token: str | bytes, claims: Claims, is_own: bool, grace: float) -> Watch:
        """Watches the token of an admitted request, until `grace` seconds after its expiry or `close`.

        `is_own` says that the service has verified the token itself. No node is called then, because it might refuse.
        """
        return self._client().watcher.add(parse_token(token), claims, is_own, grace)

    def _report_departure(self) -> None:
        if housekeeper := self._housekeepers.get(os.getpid()):
            housekeeper.report_departure()

    def _count_rejection(self, error: Refused) -> None:
        # This gives a new worker its own counters.
        self._start_follower()
        self._state.counters.count_rejection(error)

    def _wake_watches(self) -> None:
        if client := self._clients.get(os.getpid()):
            client.watcher.wake()

    def _blind_time(self) -> float:
        """For how long revocations may have been missing, after this process has had a chance to catch up."""
        self._start_follower()
        if (blind_time := self._state.blind_time()) < 0:
            return blind_time
        deadline = time.monotonic() + _CATCH_UP_TIMEOUT if _are_threads_starved() else self._catch_up_deadline
        for delay in self._poll(deadline, _CATCH_UP_MAX_OUTAGE):
            time.sleep(delay)
        return self._state.blind_time()

    def _poll_until_ready(self, timeout: float | None) -> Iterator[float]:
        if timeout is not None and not timeout >= 0:
            raise ValueError("timeout must be a number of seconds")
        is_temporary = self._start_follower() and _is_uwsgi_master()
        try:
            if timeout is None:
                # Handlers may call this for each request, and must not all wait during a long outage.
                yield from self._poll(time.monotonic() + _START_TIMEOUT, _START_TIMEOUT)
            else:
                yield from self._poll(time.monotonic() + timeout, float("inf"))
        finally:
            if is_temporary:
                self._stop_follower(wait=True)
        if self._state.table is None and self._state.is_misconfigured():
            raise SetupError(self._state.cause())

    def _poll(self, deadline: float, max_outage: float) -> Iterator[float]:
        """Yields times to sleep until the mesh is coherent, the deadline has passed or an outage is too long."""
        state = self._state
        while state.blind_time() >= 0 and not state.is_closed:
            if time.monotonic() >= deadline or state.outage_time() >= max_outage:
                return
            yield _POLL_INTERVAL

    def _start_follower(self) -> bool:
        """Starts a follower unless this process has one. Returns whether it did."""
        pid = os.getpid()
        if pid in self._followers or self._state.is_closed:
            return False

        # The deadline is set first, so that a thread that finds the new follower also waits for it.
        self._catch_up_deadline = time.monotonic() + _CATCH_UP_TIMEOUT
        follower = Follower(self._endpoints, self._state)
        # `setdefault` is atomic. A lock could have been held by another thread at the time of the fork.
        if self._followers.setdefault(pid, follower) is not follower:
            return False
        self._followers = {pid: follower}

        try:
            if pid not in self._housekeepers and not _is_uwsgi_master():
                self._state.counters = Counters()
                housekeeper = Housekeeper(self._endpoints, self._state, lambda: self._clients.get(pid))
                housekeeper.start()
                self._housekeepers = {pid: housekeeper}
            follower.start()
        except RuntimeError:
            # The system has no thread to spare. The next call tries again.
            self._followers = {}
            raise

        if self._state.is_closed:
            # Another thread has closed the mesh in the meantime, and may have missed this follower.
            self._client().watcher.close()
        return True

    def _set_following(self, is_needed: bool) -> None:
        """Runs after `close`. A request that was admitted earlier may begin its event stream only now."""
        if not is_needed:
            self._stop_follower()
        elif os.getpid() not in self._followers:
            follower = Follower(self._endpoints, self._state)
            # The system may have no thread to spare. The watcher must still end its watches.
            with suppress(RuntimeError):
                follower.start()
                self._followers = {os.getpid(): follower}

    def _stop_follower(self, wait: bool = False) -> None:
        if follower := self._followers.pop(os.getpid(), None):
            follower.stop(wait)


def _is_uwsgi_master() -> bool:
    """uWSGI forks without telling Python. A thread of the master could leave the GIL locked in a worker."""
    uwsgi = sys.modules.get("uwsgi")
    return hasattr(uwsgi, "worker_id") and uwsgi is not None and uwsgi.worker_id() == 0


def _are_threads_starved() -> bool:
    """Without `enable-threads`, uWSGI lets other threads run only during a request."""
    uwsgi = sys.modules.get("uwsgi")
    return hasattr(uwsgi, "worker_id") and not getattr(uwsgi, "has_threads", False)
