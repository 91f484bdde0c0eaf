"""A fake for the unit tests of services."""

from __future__ import annotations

import asyncio
import math
import secrets
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, NamedTuple

from ._arguments import Policy, check_claims, parse_policy, parse_token, parse_when_blind
from ._calls.caller import CallerSignOut, is_api_key
from ._calls.refresh import parse_refresh_token
from ._calls.sign_out import Id, Receipt, SignOutError, SignOutRequest
from ._calls.watch import DEFAULT_LEEWAY, Watch
from ._claims import POSTDATED, Claims, freeze, granted_scopes, is_postdated, reject_bound, to_node_claims
from ._counters import Counters
from ._errors import Reason, Refused
from ._fake_own_tokens import OwnIssuer, OwnTokens
from ._mesh import Mesh
from ._own_verify import AsyncVerify, OwnVerify, Verify
from ._protocol import MeshProtocol
from ._status import Status
from ._stream.names import claim_values, fill_missing, has_revocable_ids, resolve_pointer, to_id, unverified_claims
from ._stream.reporter import NO_ISSUER, Reporter

__all__ = ["FakeMesh", "OwnTokens"]

# The fake inherits nothing from `Mesh`. It still passes for one, both with type checkers and with `isinstance`.
if TYPE_CHECKING:
    _Base = Mesh
else:
    _Base = MeshProtocol


class _Watched(NamedTuple):
    token: str
    claims: Claims | None
    grace: float
    timers: list[threading.Timer]

    def end_at(self, watch: Watch, unix_time: float, reason: Reason) -> None:
        """Ends the watch once the grace after this time has passed."""
        if (delay := unix_time + self.grace - time.time()) <= 0:
            return watch._end(reason)
        timer = threading.Timer(min(delay, threading.TIMEOUT_MAX), watch._end, [reason])
        timer.daemon = True
        self.timers.append(timer)
        timer.start()


@Mesh.register
class FakeMesh(_Base):
    """A mesh that needs no node. `verify` accepts the tokens from `issue`, and `check` accepts any string.

    A test that freezes the clock must advance it by a second between a user's sign-out and their next sign-in.
    A sign-out with claims that lack `iss` assumes your application's issuer, and fails if the fake has issued a token
    for another one. Neither applies once the fake has issued a token without `iss`.

    Args:
        when_blind: As for `follow`.
        named_claims: The issuer's named claims, as JSON pointers. For Keycloak: `{"roles": "/realm_access/roles"}`.
        leeway: For how many seconds a token is accepted after its `exp` and before its `nbf`, as by a node.
        own_tokens: Makes the fake accept the JWTs that your application signs, **without checking their signatures**.
            Like a node, it then returns from a user's sign-out only in the next second.
    """

    def __init__(
        self,
        when_blind: str = "serve",
        *,
        named_claims: Mapping[str, str] | None = None,
        leeway: float = DEFAULT_LEEWAY,
        own_tokens: OwnTokens | None = None,
    ) -> None:
        parse_when_blind(when_blind)
        self._pointers = dict(named_claims or {})
        if not all(isinstance(pointer, str) and pointer.startswith("/") for pointer in self._pointers.values()):
            raise ValueError('named_claims must map names to JSON pointers, such as {"roles": "/realm_access/roles"}')
        if not 0 <= leeway < math.inf:
            raise ValueError("leeway must be a number of seconds, 0 or more")
        self._leeway = leeway
        self._own_issuer = None if own_tokens is None else OwnIssuer(own_tokens, self._pointers)
        #: Each successful sign-out, as arguments of `sign_out`.
        self.sign_outs: list[dict[str, Any]] = []
        self._when_blind = when_blind
        # One predicate for each revocation, which returns whether it covers a token.
        self._revocations: list[Callable[[str, Mapping[str, Any]], bool]] = []
        self._blind_since: float | None = None
        self._issued: dict[str, Claims] = {}
        self._cached: set[str] = set()
        self._counters = Counters()
        self._watches: dict[Watch, _Watched] = {}
        self._closed_at: float | None = None

    def issue(self, **claims: Any) -> str:
        """Returns a new token with these claims, for example `sub="alice", scope="refunds"`."""
        token = f"fake-{secrets.token_urlsafe()}"
        self._issued[token] = _normalize(freeze({"iat": int(time.time()), **claims}), self._pointers)
        return token

    def revoke(self, **wanted: str | int) -> None:
        """Revokes the tokens that have all of these claims and were issued up to now, for example `sub="alice"`."""
        if not wanted:
            raise TypeError('revoke needs claims, such as sub="alice"')
        self._revoke_up_to_now(lambda claims: _has_claims(claims, wanted))

    def _revoke_up_to_now(self, matches: Callable[[Claims], bool]) -> None:
        cutoff = int(time.time()) + 1
        self._revocations.append(lambda _, claims: matches(claims) and claims.get("iat", 0) < cutoff)
        self._review_watches()

    def revoke_token(self, token: str | bytes) -> None:
        """Revokes one token."""
        revoked = parse_token(token)
        self._revocations.append(lambda jwt, _: jwt == revoked)
        self._review_watches()

    def go_blind(self, seconds: float = 0) -> None:
        """Simulates an outage that began `seconds` ago. The mesh is then "blind": revocations may be missing.

        No node responds, so sign-outs fail, and `verify` knows only the tokens that it has accepted before.
        """
        self._blind_since = time.time() - seconds
        self._counters.record_lease(time.monotonic() - seconds)

    def recover(self) -> None:
        """Ends the outage."""
        self._blind_since = None
        self._counters.record_lease(math.inf)
        self._review_watches()

    @property
    def coherent(self) -> bool:
        return self._blind_since is None

    def ready(self, timeout: float | None = None) -> bool:
        return True

    async def ready_async(self, timeout: float | None = None) -> bool:
        return True

    def verify(
        self,
        token: str | bytes,
        *,
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: Verify | None = None,
    ) -> Claims:
        text = parse_token(token)
        with self._counting_rejections():
            if (claims := self._look_up(text, self._policy(when_blind, max_age))) is None:
                claims = _own_verify(fallback).call(text)
        self.check(text, claims, when_blind)
        self._counters.stale += not self.coherent
        return claims

    async def verify_async(
        self,
        token: str | bytes,
        *,
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: AsyncVerify | None = None,
    ) -> Claims:
        text = parse_token(token)
        with self._counting_rejections():
            if (claims := self._look_up(text, self._policy(when_blind, max_age))) is None:
                claims = await _own_verify(fallback).call_async(text, asyncio.to_thread)
        self.check(text, claims, when_blind)
        self._counters.stale += not self.coherent
        return claims

    def verify_refresh_token(self, token: str | bytes | None) -> Claims:
        with self._counting_rejections():
            text = parse_refresh_token(token)
            if self._closed_at is not None:
                raise Refused(Reason.CLOSED)
            if not self.coherent:
                raise Refused(Reason.UNAVAILABLE, "the outage is simulated")
            if (claims := self._read_own(text, is_refresh=True)) is None:
                raise Refused(Reason.INVALID, "the fake takes refresh tokens only as JWTs, and with own_tokens")
            self._validate(claims)
            self._check(text, claims, math.inf)
        return claims

    async def verify_refresh_token_async(self, token: str | bytes | None) -> Claims:
        return self.verify_refresh_token(token)

    def sign_out_user(self, claims: Claims, *, why: str | None = None, tokens_only: bool = False) -> Receipt:
        return self._sign_out_caller(CallerSignOut.parse("user", claims, why, tokens_only))

    async def sign_out_user_async(self, claims: Claims, *, why: str | None = None, **options: bool) -> Receipt:
        return await asyncio.to_thread(self.sign_out_user, claims, why=why, **options)

    def sign_out_session(self, claims: Claims, *, why: str | None = None, tokens_only: bool = False) -> Receipt:
        return self._sign_out_caller(CallerSignOut.parse("session", claims, why, tokens_only))

    async def sign_out_session_async(self, claims: Claims, *, why: str | None = None, **options: bool) -> Receipt:
        return self.sign_out_session(claims, why=why, **options)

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
        request = SignOutRequest.parse(subject, session, token, except_session, issuer, why, tokens_only)
        if self._closed_at is not None:
            raise SignOutError("the mesh is closed")
        if not self.coherent:
            raise SignOutError("the sign-out has failed: the outage is simulated", retryable=True)

        if token is None:
            self._revoke_up_to_now(lambda claims: self._is_target(claims, request))
        else:
            self.revoke_token(token)
        self.sign_outs.append(request.to_json())

        if subject is not None:
            # A token from the rest of this second would be revoked too. One sleep also ends if the clock is frozen.
            time.sleep(1.01 - time.time() % 1)
        return Receipt("committed", fields={"succeeded": True, "retryable": False})

    async def sign_out_async(self, **arguments: Any) -> Receipt:
        return await asyncio.to_thread(self.sign_out, **arguments)

    watch = Mesh.watch

    def _watch_response(self, token: str | bytes, claims: Claims, is_own: bool, grace: float) -> Watch:
        text = parse_token(token)
        watch = Watch(self._forget_watch, text)
        known = claims if is_own else None
        if not is_own:
            with suppress(Refused):
                known = self._find(text)
        watched = self._watches[watch] = _Watched(text, known, grace, [])
        if self._closed_at is not None:
            watched.end_at(watch, self._closed_at, Reason.CLOSED)
        self._review_watches()
        if (expires_at := (watched.claims or {}).get("exp")) is not None:
            watched.end_at(watch, expires_at + (DEFAULT_LEEWAY if is_own else self._leeway), Reason.INVALID)
        return watch

    async def until_revoked(self, token: str | bytes) -> Reason:
        with self.watch(token) as watch:
            return await watch.wait_async()

    def check(self, token: str | bytes, claims: Mapping[str, Any], when_blind: str | None = None) -> None:
        max_blind_time = self._policy(when_blind, None).max_blind_time
        check_claims(claims)
        with self._counting_rejections():
            self._check(parse_token(token), claims, max_blind_time)

    def _check(self, jwt: str, claims: Claims, max_blind_time: float) -> None:
        if self._closed_at is not None:
            raise Refused(Reason.CLOSED)
        if (own := self._own_issuer) and jwt not in self._issued:
            if not isinstance(claims.get("iss"), str):
                raise Refused(Reason.ISSUER, NO_ISSUER)
            if claims["iss"] == own.url:
                if problem := own.rule.find_problem(claims):
                    raise Refused(Reason.INVALID, problem)
                claims = {**claims, "sub": resolve_pointer(claims, own.rule.user_pointer)}
        if not has_revocable_ids(claims, self._pointers):
            raise Refused(Reason.INVALID)
        if self._is_revoked(jwt, claims):
            raise Refused(Reason.REVOKED)
        if is_postdated(claims):
            raise Refused(Reason.INVALID, POSTDATED)
        if self._blind_since is not None and time.time() - self._blind_since >= max_blind_time:
            raise Refused(Reason.BLIND)

    def status(self) -> Status:
        since = self._blind_since
        return Status(
            loaded=True,
            coherent=since is None,
            cause=None if since is None else "the outage is simulated",
            blind_since=None if since is None else datetime.fromtimestamp(since, timezone.utc),
            revocations=len(self._revocations),
            hits=self._counters.hits,
            misses=self._counters.misses,
            stale=self._counters.stale,
            cached=len(self._cached),
            rejections=self._counters.rejections.copy(),
            blind_time=self._counters.blind_time(),
            ready=self._closed_at is None,
        )

    def close(self) -> None:
        self._closed_at = self._closed_at or time.time()
        for watch, watched in self._watches.copy().items():
            watched.end_at(watch, self._closed_at, Reason.CLOSED)
            if watch.reason:
                watch.close()

    def _rely_on_nodes(self) -> None:
        """The fake has no nodes that could refuse the service."""

    def _report_departure(self) -> None:
        """The fake sends no reports."""

    def _count_rejection(self, error: Refused) -> None:
        self._counters.count_rejection(error)

    @contextmanager
    def _counting_rejections(self) -> Iterator[None]:
        try:
            yield
        except Refused as error:
            self._count_rejection(error)
            raise

    def _sign_out_caller(self, request: CallerSignOut) -> Receipt:
        claims = self._add_issuer(request.claims)
        users, sessions = self._find_ids(claims)
        claims = {**claims, "sub": next(iter(users), None), "sid": next(iter(sessions), None)}

        if (target := request._replace(claims=claims).to_target()) is None:
            raise SignOutError(f"the sign-out has failed: the claims have no {request.kind} ID")
        return self.sign_out(**target)

    def _add_issuer(self, claims: Claims) -> Claims:
        """As at a node, claims without `iss` belong to the issuer whose tokens omit it."""
        if claims.get("iss") is not None or any("iss" not in issued for issued in self._issued.values()):
            return claims

        own = self._own_issuer
        if any(own is None or issued["iss"] != own.url for issued in self._issued.values()):
            raise SignOutError("the sign-out has failed: the claims have no iss, but a provider's tokens have one")
        if own:
            return {**claims, "iss": own.url, "sub": resolve_pointer(claims, own.rule.user_pointer)}
        return claims

    def _find_ids(self, claims: Claims) -> tuple[list[str], list[str]]:
        """The IDs of the user, and those of the session. One from a named claim comes first."""

        def find(name: str, standard: str) -> list[str]:
            ids = (to_id(resolve_pointer(claims, each)) for each in (self._pointers.get(name, standard), standard))
            return [each for each in ids if each is not None]

        return find("subject", "/sub"), find("session", "/sid")

    def _is_target(self, claims: Claims, request: SignOutRequest) -> bool:
        is_of_issuer = claims.get("iss", request.issuer) == request.issuer if request.issuer else not is_api_key(claims)
        users, sessions = self._find_ids(claims)
        if not is_of_issuer or request.except_session in sessions:
            return False
        return request.subject in users or request.session in sessions

    def _policy(self, when_blind: str | None, max_age: float | None) -> Policy:
        return parse_policy(self._when_blind if when_blind is None else when_blind, max_age)

    def _is_revoked(self, token: str, claims: Claims) -> bool:
        payload = self._issued.get(token) or unverified_claims(token)
        claims = {**fill_missing(claims, payload), "iat": claims.get("iat", 0)}

        # The service may have replaced a claim of the payload.
        original = {**fill_missing(payload, claims), "iat": claims["iat"]}
        if (own := self._own_issuer) and token not in self._issued and original.get("iss") == own.url:
            original["sub"] = resolve_pointer(original, own.rule.user_pointer)
        return any(covers(token, each) for covers in self._revocations for each in (claims, original))

    def _look_up(self, token: str, policy: Policy) -> Claims | None:
        """The claims of a token from `issue` or the application, or `None` if the outage hides them."""
        if self._closed_at is not None:
            raise Refused(Reason.CLOSED)
        claims = self._find(token) if token in self._cached else None
        time_left = (claims or {}).get("exp", math.inf) - time.time()
        if time_left > 0 and token in self._cached and policy.max_age_ms is None:
            self._counters.hits += 1
            return claims
        self._counters.misses += 1
        if not self.coherent:
            return None
        if (claims := self._find(token)) is None:
            raise Refused(Reason.INVALID, "it is not from FakeMesh.issue")
        self._validate(claims)
        self._cached.add(token)
        return claims

    def _find(self, token: str) -> Claims | None:
        return self._issued[token] if token in self._issued else self._read_own(token, is_refresh=False)

    def _read_own(self, token: str, is_refresh: bool) -> Claims | None:
        if self._own_issuer is None or (payload := unverified_claims(token)) is None:
            return None
        claims = self._own_issuer.complete(payload)
        self._own_issuer.check_kind(payload, is_refresh)
        return _normalize(claims, self._pointers)

    def _validate(self, claims: Claims) -> None:
        if claims.get("exp", math.inf) + self._leeway <= time.time():
            raise Refused(Reason.INVALID, "it has expired", code="expired")
        if max(claims.get("nbf", 0), claims.get("iat", 0)) - self._leeway > time.time():
            raise Refused(Reason.INVALID, "it is not valid yet", code="not_yet_valid")
        reject_bound(claims)

    def _review_watches(self) -> None:
        for watch, (token, claims, _, _) in self._watches.copy().items():
            if self._is_revoked(token, claims or {}):
                watch._end(Reason.REVOKED)
            elif claims is None and self.coherent:
                watch._end(Reason.INVALID)

    def _forget_watch(self, watch: Watch) -> None:
        if watched := self._watches.pop(watch, None):
            for timer in watched.timers:
                timer.cancel()


def _has_claims(claims: Claims, wanted: Mapping[str, str | int]) -> bool:
    return all(set(claim_values(value)) & set(claim_values(claims.get(name))) for name, value in wanted.items())


def _normalize(payload: Claims, pointers: Mapping[str, str]) -> Claims:
    """The claims as a node reports them. A named claim replaces none of the token's, but requirements prefer it."""
    named = {name: resolve_pointer(payload, pointer) for name, pointer in pointers.items()}
    layers = ({"sub": named.get("subject"), "client_id": named.get("client") or payload.get("azp")}, named, payload)
    claims = {name: value for layer in layers for name, value in layer.items() if value is not None and name != "scope"}
    if scopes := [scope.replace(" ", "%20") for scope in granted_scopes(payload) if scope]:
        claims["scope"] = " ".join(scopes)
    return to_node_claims(claims, named, None)


def _own_verify(fallback: AsyncVerify | None) -> OwnVerify:
    if fallback is None:
        raise Refused(Reason.UNAVAILABLE, "the outage is simulated")
    return OwnVerify(fallback, Reporter(), is_fallback=True)
