"""Tests that the guards of one FastAPI request share a verification."""

import time
from collections.abc import AsyncIterator, Callable
from typing import Any

from fastapi import Depends, FastAPI, Request
from fastapi.testclient import TestClient
from scripted_node import DROP, NodeTestCase, later, mark

from authmesh import Claims
from authmesh._adapters.request_results import RESULTS_KEY
from authmesh.asgi import AuthmeshMiddleware
from authmesh.fastapi import require_token

#: An unsigned JWT without claims. Only a JWT is passed to a fallback.
JWT = "e30.e30.e30"


class RequestResultsTest(NodeTestCase):
    def setUp(self) -> None:
        self.node, self.mesh = self.scripted()

    def guard(self, **options: Any) -> Callable[..., Any]:
        return require_token(self.mesh, **options)

    def serve(self, *steps: Callable[..., Any]) -> FastAPI:
        app = FastAPI(dependencies=[Depends(step) for step in steps])
        app.get("/")(lambda: None)
        return app

    def get(self, app: FastAPI, token: str = "alice") -> int:
        return TestClient(app).get("/", headers={"Authorization": f"Bearer {token}"}).status_code

    def lookups(self) -> int:
        status = self.mesh.status()
        return status.hits + status.misses

    def test_three_guards_make_one_lookup_for_each_request(self) -> None:
        app = self.serve(self.guard(), self.guard(cookie="session"), self.guard(optional=True))
        for lookups in (1, 2):
            self.assertEqual(self.get(app), 200)
            self.assertEqual(self.lookups(), lookups)

    def test_a_dependency_reuses_the_result_of_the_middleware(self) -> None:
        app = self.serve(self.guard())
        app.add_middleware(AuthmeshMiddleware, mesh=self.mesh)
        for lookups in (1, 2):
            self.assertEqual(self.get(app), 200)
            self.assertEqual(self.lookups(), lookups)

    def test_two_guards_without_a_cache_make_one_call_for_each_request(self) -> None:
        app = self.serve(self.guard(max_age=0), self.guard(when_blind="deny"), self.guard(max_age=0))
        self.mesh.verify("alice")  # The guard in the middle then needs no call.
        for calls in (2, 3):
            self.assertEqual(self.get(app), 200)
            self.assertEqual(len(self.node.requests), calls)

    def test_a_stricter_guard_makes_its_own_lookup(self) -> None:
        for options in ({"max_age": 0}, {"max_age": 60}, {"when_blind": "deny"}):
            before = self.lookups()
            self.assertEqual(self.get(self.serve(self.guard(), self.guard(**options), self.guard())), 200)
            self.assertEqual(self.lookups() - before, 2, options)

    def test_each_guard_checks_its_own_scopes(self) -> None:
        for options in ({}, {"cookie": "session"}):
            self.assertEqual(self.get(self.serve(self.guard(), self.guard(scopes=["admin"], **options))), 403)

    def test_a_revocation_between_two_guards_applies(self) -> None:
        def revoke() -> None:
            self.node.deliver(self.mesh, marks=[mark("alice")])

        self.assertEqual(self.get(self.serve(self.guard(), revoke, self.guard())), 401)

    def test_a_closed_mesh_admits_nothing(self) -> None:
        self.assertEqual(self.get(self.serve(self.guard(), self.mesh.close, self.guard())), 503)

    def test_a_mesh_that_has_become_blind_admits_nothing_on_a_strict_route(self) -> None:
        async def go_blind() -> AsyncIterator[None]:
            self.node.respond = lambda _: DROP
            self.node.is_streaming = False
            self.node.cut_streams()
            with later(2 * self.node.lease_seconds):
                yield

        app = self.serve(self.guard(when_blind="deny"), go_blind, self.guard(when_blind="deny"))
        self.assertEqual(self.get(app), 503)

    def test_a_result_expires_after_a_second(self) -> None:
        async def pass_a_second() -> AsyncIterator[None]:
            with later(1, "monotonic"):
                yield

        self.assertEqual(self.get(self.serve(self.guard(max_age=0), pass_a_second, self.guard(max_age=0))), 200)
        self.assertEqual(len(self.node.requests), 2)

    def test_another_token_is_verified(self) -> None:
        def replace_token(request: Request) -> None:
            request.scope["headers"][:] = [(b"authorization", b"Bearer bob")]

        self.get(self.serve(self.guard(), replace_token, self.guard()))
        self.assertEqual([request["token"] for request in self.node.requests], ["alice", "bob"])

    def test_another_mesh_verifies_the_token_itself(self) -> None:
        other_node, other_mesh = self.scripted()
        self.get(self.serve(self.guard(), require_token(other_mesh)))
        self.assertEqual(len(other_node.requests), 1)

    def test_a_guard_with_its_own_function_calls_it(self) -> None:
        def reject(_token: str) -> Claims:
            raise ValueError

        self.assertEqual(self.get(self.serve(self.guard(), self.guard(verify=reject))), 401)

    def test_only_guards_with_the_fallback_share_its_result(self) -> None:
        calls = []

        def fallback(token: str) -> Claims:
            calls.append(token)
            return {"sub": "alice", "iat": time.time()}

        self.node.respond = lambda _: DROP
        self.patch("_mesh.Mesh.check", lambda *_: None)
        self.assertEqual(self.get(self.serve(self.guard(fallback=fallback), self.guard(fallback=fallback)), JWT), 200)
        self.assertEqual(calls, [JWT])
        self.assertEqual(self.get(self.serve(self.guard(fallback=fallback), self.guard()), JWT), 503)

    def test_a_request_keeps_few_results(self) -> None:
        kept = []

        def count(request: Request) -> None:
            kept.append(len(request.scope[RESULTS_KEY]))

        self.get(self.serve(*(self.guard(max_age=age) for age in range(10, 0, -1)), count))
        self.assertEqual(kept, [4])
