"""Authenticates and authorizes a request."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable
from typing import cast

from .._arguments import check_flag, parse_policy
from .._calls.watch import Watch
from .._claims import Claims, is_frozen
from .._errors import Reason, Refused
from .._mesh import Mesh
from .._own_verify import AsyncVerify, OwnVerify, Verify
from .._protocol import AdapterMesh
from .._stream.reporter import Reporter
from .options import DEFAULT_STREAM_GRACE, Options, check_options
from .request_results import RESULTS_KEY, RequestResults, Scope
from .requirements import Requirements
from .tokens import Caller, Environ, choose, find_browser_headers, find_callers, require_valid
from .vary import VARY_WITH_COOKIE

#: The key of the claims in an ASGI scope or a WSGI environment.
CLAIMS_KEY = "authmesh.claims"

_new = object.__new__


class Guard:
    """Its methods raise `Refused`. A caller of `None` is anonymous."""

    def __init__(self, mesh: AdapterMesh, verify: AsyncVerify | None, optional: bool, options: Options) -> None:
        check_options(options)
        self.requirements = Requirements.parse(options) or None
        self._mesh = mesh
        self._verify = verify
        self.is_optional = optional
        self._options = options
        self._max_age = options.get("max_age")
        self._when_blind = options.get("when_blind")
        self._fallback = options.get("fallback")

        self.cookie = options.get("cookie")
        #: The request headers on which a response depends.
        self.vary = VARY_WITH_COOKIE if self.cookie else "Authorization"
        self.vary_header = ("Vary", self.vary)
        self._reporter = Reporter()
        self._reads_subprotocol = options.get("websocket_subprotocol", False)

        self._check_arguments(mesh, verify, optional)
        self._max_age_ms = parse_policy("serve", self._max_age).max_age_ms
        self._own_verify = None if verify is None else OwnVerify(verify, self._reporter)
        self._reads_browser_headers = bool(self.cookie or self._reads_subprotocol)
        # Only a real mesh tells whether the revocations have changed since an earlier guard.
        self._results = RequestResults(mesh, verify, options) if type(mesh) is Mesh else None

        self._shortcut: Mesh | None = None
        self._browser_shortcut: Mesh | None = None
        if verify is None and isinstance(mesh, Mesh):
            mesh._rely_on_nodes()
            # A subclass may have its own `verify`.
            self._shortcut = mesh if type(mesh) is Mesh and not self._reads_browser_headers else None
            self._browser_shortcut = mesh if type(mesh) is Mesh and self._reads_browser_headers else None

    def _check_arguments(self, mesh: AdapterMesh, verify: AsyncVerify | None, optional: bool) -> None:
        if not hasattr(mesh, "check"):
            raise TypeError("mesh must be the result of authmesh.follow, or a FakeMesh")
        if verify is not None and not callable(verify):
            raise TypeError("verify must be a function that returns the claims")
        if verify is not None and (self._fallback is not None or self._max_age is not None):
            raise TypeError("fallback and max_age apply only if a node verifies the tokens: omit verify")
        check_flag("optional", optional)
        if optional and self.requirements:
            raise TypeError("an anonymous request has no scopes or claims: omit them, or omit optional")

    def refine(self, options: Options, optional: bool = False) -> Guard:
        """A guard with further scopes and claims. Its other options replace those of this one."""
        guard = Guard(self._mesh, self._verify, optional, {**self._options, **options})
        if self.requirements:
            guard.requirements = self.requirements + Requirements.parse(options)
        return guard

    def to_environ(self, authorization: bytes, headers: Iterable[tuple[bytes, bytes]]) -> Environ:
        """Translates the headers of an ASGI request."""
        environ = find_browser_headers(headers) if self._reads_browser_headers else {}
        environ["HTTP_AUTHORIZATION"] = authorization.decode("latin-1")
        return environ

    def find_cached(self, header: bytes) -> Claims | None:
        """A shortcut for a cache hit, without parsing and coroutines. After `None`, authenticate the request."""
        # Only valid tokens are in the cache, so a hit proves that the rest of the header is well-formed.
        if (mesh := self._shortcut) and header[:7] == b"Bearer " and (verifier := mesh._latest_verifier):
            claims = verifier.find_unchanged(header[7:], self._max_age_ms)
            if self.requirements is not None and claims is not None:
                self.authorize(claims, self.requirements)
            return claims
        return None

    def find_known(self, header: bytes, scope: Scope) -> Claims | None:
        """Like `find_cached`, but shares the result with the other guards of an ASGI request."""
        if not (self._shortcut and (results := self._results)):
            return None

        token, version = header[7:], results.state.version
        if RESULTS_KEY in scope and header[:7] == b"Bearer " and (claims := results.recall(scope, token)):
            if self.requirements is not None:
                self.authorize(claims, self.requirements)
        elif claims := self.find_cached(header):
            results.keep(scope, token, claims, version)
        return claims

    def authenticate(self, environ: Environ) -> Caller | None:
        header = environ.get("HTTP_AUTHORIZATION", "")
        if claims := self.find_cached(header.encode("utf-8", "surrogatepass")):
            # This is faster than the constructor.
            caller = _new(Caller)
            caller.token, caller.claims, caller.is_from_cookie = header[7:], claims, False
            return caller

        callers = self._find_callers(environ)
        errors = {}
        for caller in callers:
            try:
                if self._own_verify:
                    caller.claims = self._call_own_verify(self._own_verify, caller.token)
                else:
                    fallback = cast("Verify | None", self._fallback)
                    caller.claims = self._find_unchanged(caller) or self._mesh.verify(
                        caller.token, max_age=self._max_age, when_blind=self._when_blind, fallback=fallback
                    )
            except Refused as error:
                errors[caller] = self._add_metadata(error)
        return self._decide(callers, errors)

    async def authenticate_async(self, environ: Environ, scope: Scope | None = None) -> Caller | None:
        """With the `scope` of an ASGI request, it shares the result with the request's other guards."""
        callers = self._find_callers(environ)
        errors = {}
        for caller in callers:
            try:
                if scope is None or self._results is None:
                    caller.claims = await self._verify_async(caller)
                else:
                    caller.claims = await self._verify_once(caller, self._results, scope)
            except Refused as error:
                errors[caller] = self._add_metadata(error)
        return self._decide(callers, errors)

    def authorize(self, claims: Claims | None, requirements: Requirements) -> None:
        if claims is None:
            raise self.refuse_anonymous()
        try:
            if requirements.claims and self._fallback and not is_frozen(claims):
                raise Refused(Reason.UNAVAILABLE, "only a node knows the named claims that the route requires")
            requirements.check(claims)
        except Refused as error:
            if error.reason is Reason.UNAVAILABLE:
                self._reporter.warn("named claims", str(error))
            self._record(error)
            raise

    def refuse_anonymous(self) -> Refused:
        return self._add_metadata(Refused(Reason.MISSING))

    def refuse_user(self) -> Refused:
        return self._add_metadata(Refused(Reason.INVALID, "its user is unknown or not active", code="user_inactive"))

    def watch(self, token: str | bytes, claims: Claims, method: str = "GET") -> Watch:
        # The client of a GET reconnects, but another request may not be repeatable.
        grace = 0 if method in ("GET", "HEAD") else self._options.get("stream_grace", DEFAULT_STREAM_GRACE)
        return self.watch_with_grace(token, claims, grace)

    def watch_with_grace(self, token: str | bytes, claims: Claims, grace: float) -> Watch:
        is_overridden = getattr(getattr(self._mesh, "watch", None), "__func__", None) is not Mesh.watch
        if isinstance(self._mesh, Mesh) and (self._own_verify or not is_overridden):
            watch = self._mesh._watch_response(token, claims, self._own_verify is not None, grace)
        else:
            watch = self._mesh.watch(token)
        watch._disown()
        return watch

    async def _verify_once(self, caller: Caller, results: RequestResults, scope: Scope) -> Claims:
        token, version = caller.token.encode("utf-8", "surrogatepass"), results.state.version
        claims = results.recall(scope, token)
        if claims is None:
            claims = await self._verify_async(caller)
            results.keep(scope, token, claims, version)
        return claims

    async def _verify_async(self, caller: Caller) -> Claims:
        if self._own_verify:
            return await self._call_own_verify_async(self._own_verify, caller.token)
        return self._find_unchanged(caller) or await self._mesh.verify_async(
            caller.token, max_age=self._max_age, when_blind=self._when_blind, fallback=self._fallback
        )

    def _find_unchanged(self, caller: Caller) -> Claims | None:
        """The shortcut for a guard that cannot use `find_cached`, because it must look for several tokens."""
        if (mesh := self._browser_shortcut) and (verifier := mesh._latest_verifier):
            return verifier.find_unchanged(caller.token.encode("utf-8", "surrogatepass"), self._max_age_ms)
        return None

    def _decide(self, callers: list[Caller], errors: dict[Caller, Refused]) -> Caller | None:
        if not callers:
            if self.is_optional:
                return None
            raise self.refuse_anonymous()
        valid = require_valid(callers, errors) if errors else callers
        try:
            caller = choose(valid) if len(valid) > 1 else valid[0]
        except Refused as error:
            self._record(error)
            raise
        if self.requirements is not None:
            self.authorize(caller.claims, self.requirements)
        return caller

    def _find_callers(self, environ: Environ) -> list[Caller]:
        try:
            return find_callers(environ, self.cookie, self._reads_subprotocol)
        except Refused as error:
            self._record(error)
            raise

    def _call_own_verify(self, own_verify: OwnVerify, token: str) -> Claims:
        try:
            claims = own_verify.call(token)
        except Refused as error:
            self._record(error)
            raise
        self._mesh.check(token, claims, self._when_blind)
        return claims

    async def _call_own_verify_async(self, own_verify: OwnVerify, token: str) -> Claims:
        try:
            claims = await own_verify.call_async(token, asyncio.to_thread)
        except Refused as error:
            self._record(error)
            raise
        self._mesh.check(token, claims, self._when_blind)
        return claims

    def _record(self, error: Refused) -> None:
        """Completes and counts a refusal that the mesh has not seen."""
        self._add_metadata(error)
        if isinstance(self._mesh, Mesh):
            self._mesh._count_rejection(error)

    def _add_metadata(self, error: Refused) -> Refused:
        url = self._options.get("resource_metadata")
        if url and (challenge := error.headers.get("WWW-Authenticate")) and 'resource_metadata="' not in challenge:
            separator = " " if challenge == "Bearer" else ", "
            error.headers["WWW-Authenticate"] = f'{challenge}{separator}resource_metadata="{url}"'
        return error


def render(error: Refused) -> tuple[list[tuple[str, str]], bytes]:
    """The headers and the body of the response."""
    body = json.dumps({"error": error.reason.value, "error_description": error.reason.description}).encode()
    return [*error.headers.items(), ("Content-Type", "application/json"), ("Content-Length", str(len(body)))], body
