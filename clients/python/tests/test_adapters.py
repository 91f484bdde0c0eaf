"""Tests the adapters and the fake."""

import asyncio
import json
import time
from pathlib import Path
from typing import Annotated, Optional
from unittest import TestCase, mock

import jwt
from fastapi import Depends, FastAPI, Request, Response, Security, WebSocket, WebSocketDisconnect
from fastapi.responses import StreamingResponse
from fastapi.testclient import TestClient
from scripted_node import DROP, NodeTestCase, later, mark, outcome
from support import NODES, Relay, eventually, issue, judge, revoke

from authmesh import Claims, SignOutError, asgi, wsgi
from authmesh.fastapi import require_token
from authmesh.testing import FakeMesh


def fastapi_client(mesh, **options):
    app, authenticate = FastAPI(), require_token(mesh, **options)

    @app.get("/")
    async def show(claims: Annotated[Claims, Depends(authenticate)]) -> Optional[Claims]:
        return claims

    @app.websocket("/", dependencies=[Depends(authenticate)])
    async def stream(socket: WebSocket):
        await socket.accept()
        await socket.close(1008, await mesh.until_revoked(socket.headers["authorization"]))

    return TestClient(app)


def asgi_client(mesh, **options):
    app = FastAPI()
    app.add_middleware(asgi.AuthmeshMiddleware, mesh=mesh, **options)
    app.get("/")(lambda: None)

    @app.websocket("/")
    async def echo(socket: WebSocket):
        await socket.accept()
        async for text in socket.iter_text():
            await socket.send_text(text)

    return TestClient(app)


def call_wsgi(mesh, header, more=(), **options):
    environ = {"HTTP_" + name.upper().replace("-", "_"): value for name, value in more}
    started = mock.Mock()
    wsgi.AuthmeshMiddleware(lambda _, start: start("200 OK", []), mesh, **options)(
        {"HTTP_AUTHORIZATION": header, **environ}, started
    )
    status, headers = started.call_args[0]
    return int(status[:3]), dict(headers).get("WWW-Authenticate")


def call_all(mesh, header, more=(), **options):
    """The distinct statuses and challenges of the three adapters."""
    clients = fastapi_client(mesh, **options), asgi_client(mesh, **options)
    responses = [client.get("/", headers=[("Authorization", header), *more]) for client in clients]
    return {
        call_wsgi(mesh, header, more, **options),
        *((each.status_code, each.headers.get("WWW-Authenticate")) for each in responses),
    }


def status_of(mesh, token, **options):
    """The status on which the three adapters agree."""
    ((status, _),) = call_all(mesh, f"Bearer {token}", **options)
    return status


class AdapterTest(NodeTestCase):
    def test_scopes_are_required_on_a_miss_on_a_hit_and_with_an_own_verify(self):
        node, mesh = self.scripted()
        node.respond = lambda request: node.accept(request, claims={"scope": "orders refunds:read"})
        denied = {(403, 'Bearer error="insufficient_scope", scope="orders refunds"')}
        self.assertEqual(call_all(mesh, "Bearer alice", scopes=["orders", "refunds"]), denied)
        self.assertEqual((call_all(mesh, "Bearer alice", scopes=["orders"]), len(node.requests)), ({(200, None)}, 1))
        own = {"verify": lambda token: {"scp": token.split(",")}, "scopes": ["orders", "refunds"]}
        self.assertEqual(call_all(FakeMesh(), "Bearer orders", **own), denied)
        self.assertEqual(call_all(FakeMesh(), "Bearer refunds,orders", **own), {(200, None)})

    def test_a_cached_token_is_subject_to_the_header_the_options_and_revocations(self):
        node, mesh = self.scripted()
        self.assertEqual(call_all(mesh, "bearer  alice"), {(200, None)})
        self.assertEqual(call_all(mesh, "Digest alice"), {(401, "Bearer")})
        self.assertEqual(call_all(mesh, "Bearer alice", max_age=0, when_blind="deny"), {(200, None)})
        self.assertEqual([request.get("max_blind_ms") for request in node.requests], [None, 0, 0, 0])
        two_tokens = [("Authorization", "Bearer alice")] * 2
        self.assertEqual(fastapi_client(mesh).get("/", headers=two_tokens).status_code, 401)
        node.deliver(mesh, marks=[mark("alice")])
        self.assertEqual([status for status, _ in call_all(mesh, "Bearer alice")], [401])

    def test_a_cached_token_stays_revoked_after_its_revocation_is_pruned(self):
        node, mesh = self.scripted()
        cookie = {"more": [("Cookie", "id=alice")], "cookie": "id"}
        for message, expected in [({}, 200), ({"marks": [mark("alice", 10)]}, 401), ({"past": 10}, 401)]:
            node.deliver(mesh, **message)
            self.assertEqual({status_of(mesh, "alice"), status_of(mesh, "", **cookie)}, {expected})
        node.respond = lambda _: DROP
        with later(61):
            self.assertEqual(outcome(mesh, "alice"), "revoked")

    def test_the_fallback_is_passed_on(self):
        mesh = FakeMesh()
        mesh.go_blind()
        self.assertEqual(call_all(mesh, "Bearer alice"), {(503, None)})
        self.assertEqual(call_all(mesh, "Bearer alice", fallback=lambda token: {"sub": token}), {(200, None)})

    def test_bad_options_are_rejected_at_setup(self):
        for options in (
            {"scopes": "refunds"},
            {"scopes": ['a"b']},
            {"max_age": float("nan")},
            {"fallback": "yes"},
            {"role": ["admin"]},
            {"roles_any": []},
            {"roles_any": None},
            {"roles_all": []},
            {"scopes": None},
            {"scopes": iter(["a"])},
            {"claims_all": {"permissions": []}},
            *({"stream_grace": grace} for grace in (-1, None, "5m", True, float("nan"))),
            {"roles_all": "admin"},
            {"claims": {"tenant": []}},
            {"claims": {"tenant": None}},
            {"claims_all": ["permissions"]},
            {"optional": "false"},
            {"optional": True, "scopes": ["a"]},
            {"optional": True, "roles_any": ["a"]},
            {"cookie": True},
            {"resource_metadata": 'https://api.example.com/"'},
            {"verify": dict, "fallback": dict},
            {"verify": dict, "max_age": 0},
        ):
            self.assertRaises((TypeError, ValueError), require_token, FakeMesh(), **options)

    def test_fastapi_documents_the_security_scheme(self):
        document = fastapi_client(FakeMesh()).get("/openapi.json").json()
        self.assertEqual(document["paths"]["/"]["get"]["security"], [{"HTTPBearer": []}])

    def test_an_error_of_verify_is_logged_unless_it_is_a_verdict(self):
        errors = [jwt.ExpiredSignatureError("old"), jwt.InvalidAlgorithmError("no RS256 for a-secret-token")]
        with self.assertLogs("authmesh", "WARNING") as log:
            for error in errors:
                self.assertEqual(
                    call_wsgi(FakeMesh(), "Bearer a-secret-token", verify=mock.Mock(side_effect=error))[0], 401
                )
        self.assertEqual(log.output, ["WARNING:authmesh:verify raised InvalidAlgorithmError: 'no RS256 for [token]'"])

    def test_a_websocket_is_closed_when_its_token_is_revoked(self):
        for make_client in (fastapi_client, asgi_client):
            mesh = FakeMesh()
            client, headers = make_client(mesh), {"Authorization": f"Bearer {mesh.issue(sub='alice')}"}
            with client.websocket_connect("/", headers=dict(headers)) as socket:
                mesh.sign_out(subject="alice")
                self.assertEqual(socket.receive()["code"], 1008)
            with self.assertRaises(WebSocketDisconnect), client.websocket_connect("/", headers=headers):
                pass
            self.assertEqual(mesh._watches, {})

    def test_no_message_passes_a_websocket_after_the_revocation_unless_the_service_verifies(self):
        async def app(_, receive, send):
            mesh.revoke(sub="alice")
            received.append((await receive())["type"])
            await send({"type": "websocket.send"})

        for verify, expected in [
            (None, ["websocket.disconnect", "websocket.close"]),
            (lambda _: {"sub": "alice"}, ["websocket.receive", "websocket.send"]),
        ]:
            mesh, received, send = FakeMesh(), [], mock.AsyncMock()
            headers = [(b"authorization", f"Bearer {mesh.issue(sub='alice')}".encode())]
            scope, receive = {"type": "websocket", "path": "/", "headers": headers}, mock.AsyncMock()
            receive.return_value = {"type": "websocket.receive"}
            asyncio.run(asgi.AuthmeshMiddleware(app, mesh, verify)(scope, receive, send))
            self.assertEqual(received + [call[0][0]["type"] for call in send.call_args_list], expected)


class VerdictTest(NodeTestCase):
    def test_fastapi_requires_the_scopes_of_security(self):
        node, mesh = self.scripted()
        node.respond = lambda request: node.accept(request, claims={"scope": request["token"].replace(",", " ")})
        authenticate = require_token(mesh, scopes=["read"])
        # FastAPI must not reuse this result, which lacks the scopes of the route.
        app = FastAPI(dependencies=[Depends(authenticate)])

        def user(claims: Annotated[Claims, Depends(authenticate)]):
            return claims

        async def by_hand(request: Request):
            return await authenticate(request)

        app.get("/direct", dependencies=[Security(authenticate, scopes=["admin"])])(lambda: None)
        app.get("/nested", dependencies=[Depends(user), Security(user, scopes=["admin"])])(lambda: None)
        app.get("/by-hand")(by_hand)
        for token, expected in [("read", [403, 403, 200]), ("admin", [403] * 3), ("read,admin", [200] * 3)]:
            client = TestClient(app, headers={"Authorization": f"Bearer {token}"})
            self.assertEqual([client.get(path).status_code for path in ("/direct", "/nested", "/by-hand")], expected)

    def test_scopes_agree_with_the_vectors(self):
        (node, mesh), fake = self.scripted(), FakeMesh()
        for vector in json.loads(Path("vectors.json").read_text())["scopes"]:
            claims, scopes = vector["claims"], [vector["required"]]
            node.respond = lambda request, claims=claims: node.accept(request, claims=claims)
            statuses = [
                status_of(mesh, "alice", scopes=scopes, max_age=0),
                status_of(fake, "alice", scopes=scopes, verify=mock.Mock(return_value=claims)),
                status_of(fake, fake.issue(**claims), scopes=scopes),
            ]
            expected = [200 if vector[name] else 403 for name in ("in_response", "in_token", "in_token")]
            self.assertEqual(statuses, expected, claims)

    def test_only_check_accepts_a_bound_token(self):
        mesh, fake, (token, claims) = self.follow(NODES), FakeMesh(), issue("python-bound")
        self.patch("_calls.nodes.Node.exchange", mock.Mock(return_value="down"))
        for cnf, expected in [(None, 200), ({"jkt": "a"}, 401), ({}, 401)]:
            own = mock.Mock(return_value={**claims, "cnf": cnf})
            self.assertEqual(status_of(mesh, token, fallback=own), expected)
            self.assertEqual(status_of(mesh, token, verify=own), expected)
            self.assertEqual(status_of(fake, fake.issue(cnf=cnf)), expected)
            self.assertEqual(judge(mesh, token, own()), "accepted")

    def test_a_closed_mesh_rejects_every_token(self):
        fake, (token, claims) = FakeMesh(), issue("python-closed")
        for mesh, cached in [(self.follow(NODES), token), (fake, fake.issue())]:
            mesh.verify(cached)
            mesh.close()
            self.assertEqual((outcome(mesh, cached), judge(mesh, token, claims)), ("closed", "closed"))
            self.assertEqual(status_of(mesh, cached), 503)

    def test_no_other_result_of_verify_passes_for_claims(self):
        self.patch("_mesh._START_TIMEOUT", 0)
        token, claims = issue("python-results")
        for mesh in (self.follow(NODES), self.follow(Relay(None).url, is_loading=False, start_blind=True)):
            for result, expected in [(claims, 200), ({}, 401), ({"active": False}, 401)]:
                self.assertEqual(status_of(mesh, token, verify=mock.Mock(return_value=result)), expected)

    def test_a_token_that_cannot_be_revoked_is_rejected(self):
        node, mesh = self.scripted()
        node.respond = lambda request: node.accept(request, names=[])
        self.assertEqual((outcome(mesh, "alice"), judge(FakeMesh(), "a", {"sub": 1.5})), ("unavailable", "invalid"))

    def test_the_fake_rejects_an_id_that_is_too_long_to_revoke(self):
        mesh, longest = FakeMesh(named_claims={"subject": "/uid"}), "é" * 512
        for claim in ("sub", "sid", "jti", "client_id", "azp", "uid"):
            results = [judge(mesh, "a", {"sub": "alice", claim: value}) for value in (longest, longest + "x")]
            self.assertEqual(results, ["accepted", "invalid"], claim)


class OptionTest(NodeTestCase):
    def test_required_claims_agree_with_the_vectors(self):
        node, mesh = self.scripted()
        for number, vector in enumerate(json.loads(Path("vectors.json").read_text())["required_claims"]):
            node.respond = lambda request, claim=vector["claim"]: node.accept(
                request, claims={"tenant": claim}, tag="a"
            )
            status = status_of(mesh, f"user{number}", claims={"tenant": vector["value"]})
            self.assertEqual(status, 200 if vector["matches"] else 403, vector)

    def test_any_or_all_values_are_required(self):
        mesh = FakeMesh()
        token = mesh.issue(roles=["a", "b"], level=7, verified=True)
        for option, met, unmet in [
            ("roles_any", ["b", "c"], ["c"]),
            ("roles_all", ["a", "b"], ["b", "c"]),
            ("claims", {"level": [6, 7], "verified": True}, {"level": 7, "verified": 1}),
            ("claims_all", {"roles": ["a", "b"]}, {"roles": ["a", "c"]}),
        ]:
            self.assertEqual([status_of(mesh, token, **{option: each}) for each in (met, unmet)], [200, 403], option)
        self.assertEqual(mesh.status().rejections, {"insufficient_claims": 12})

    def test_rejections_are_counted_as_in_the_vectors(self):
        for vector in json.loads(Path("vectors.json").read_text())["rejections"]:
            mesh = FakeMesh()
            status_of(mesh, mesh.issue(**vector["claims"]), scopes=vector["scopes"], roles_any=vector["roles_any"])
            self.assertEqual(list(mesh.status().rejections) or [None], [vector["counted_as"]], vector)

    def test_a_claim_of_the_token_cannot_stand_in_for_a_named_claim(self):
        (node, mesh), fake = self.scripted(), FakeMesh()
        claims = {"roles": ["admin"]}
        for named, expected in [({"roles": None}, 403), ({"roles": ["user"]}, 403), ({"tenant": None}, 200)]:
            node.respond = lambda request, named=named: node.accept(request, claims=claims, named=named)
            self.assertEqual(status_of(mesh, "alice", roles_any=["admin"], max_age=0, fallback=dict), expected)
        fake.go_blind()
        for name, expected in [("verify", 200), ("fallback", 503)]:
            self.assertEqual(status_of(fake, "alice", roles_any=["admin"], **{name: lambda _: claims}), expected)

    def test_a_response_varies_on_the_cookie(self):
        def overwrite(response: Response):
            response.headers["Vary"] = "cookie, Origin"

        mesh, options = FakeMesh(), {"cookie": "id", "optional": True}
        own = {"Vary": "cookie, Origin"}
        apps = FastAPI(dependencies=[Depends(require_token(mesh, **options))]), asgi_client(mesh, **options).app
        for app in apps:
            app.get("/own")(lambda: Response(headers=own))
            app.get("/overwritten")(overwrite)
        middleware = wsgi.AuthmeshMiddleware(lambda _, start: start("200 OK", [*own.items()]), mesh, **options)
        merged = "cookie, Origin, Authorization"
        for cookie, expected in [(f"id={mesh.issue()}", merged), ("", merged), ("id=bad", "Authorization, Cookie")]:
            middleware({"HTTP_COOKIE": cookie}, started := mock.Mock())
            found = {dict(started.call_args[0][1]).get("Vary")}
            for path in ("/own", "/overwritten"):
                found |= {TestClient(app).get(path, headers={"Cookie": cookie}).headers.get("Vary") for app in apps}
            self.assertEqual(found, {expected})

    def test_optional_admits_no_bad_token(self):
        mesh = FakeMesh()
        for header in ("", "Bearer", "Basic YTpi", f"Bearer {mesh.issue()}"):
            self.assertEqual(call_all(mesh, header, optional=True), {(200, None)})
        for header in ("Bearer unknown", "bearer a b", "Bearer\ta", "Basic YTpi, Bearer a"):
            self.assertEqual([status for status, _ in call_all(mesh, header, optional=True)], [401], header)
        app = FastAPI(dependencies=[Security(require_token(mesh, optional=True), scopes=["admin"])])
        app.get("/")(lambda: None)
        self.assertEqual(TestClient(app).get("/").status_code, 401)

    def test_a_browser_sends_its_token_as_to_forward_auth(self):
        mesh = FakeMesh()
        ann, ben, old = mesh.issue(sub="ann", scope="a"), mesh.issue(sub="ben"), mesh.issue(sub="ann", exp=1 << 40)
        options = {"cookie": "id", "websocket_subprotocol": True, "scopes": ["a"]}
        for header, cookie, offers, expected in [
            ("", "", f"feed, Bearer, {ann}", 200),
            ("", "", f"bearer, {ann}, bearer", 401),
            ("", f"id={ann}", "bearer", 401),
            (ann, "", f"bearer, {ann}", 401),
            ("", f'xid={ben}; id=; id="{ann}"', "feed", 200),
            ("", f"id=bad; id={old}; id={ann}", "", 200),
            (old, f"id={ann}", "", 403),
            (ann, f"id={ben}", "", 401),
            ("bad", f"id={ann}", "", 401),
            (ann, "id=a; id=b; id=c", "", 200),
            (ann, "id=a; id=b; id=c; id=d", "", 401),
        ]:
            more = [("Cookie", cookie), ("Sec-WebSocket-Protocol", offers)]
            found = call_all(mesh, header and f"Bearer {header}", more, **options)
            self.assertEqual([status for status, _ in found], [expected], (header, more))
            self.assertEqual(call_wsgi(mesh, "", more), (401, "Bearer"))
        mesh.go_blind()
        self.assertEqual(status_of(mesh, ann, more=[("Cookie", "id=unseen")], **options), 503)

    def test_every_challenge_has_the_resource_metadata(self):
        mesh = FakeMesh()
        for header, start in [("", "Bearer "), ("Bearer bad", 'expired", '), (f"Bearer {mesh.issue()}", '_scope", ')]:
            ((_, challenge),) = call_all(mesh, header, roles_any=["a"], resource_metadata="https://api.example.com/m")
            self.assertTrue(challenge.endswith(start + 'resource_metadata="https://api.example.com/m"'), challenge)

    def test_a_public_path_matches_with_and_without_the_root_path(self):
        for public, expected in [("/", 200), ("/api/", 200), ("/api", 401)]:
            client = TestClient(asgi_client(FakeMesh(), public_paths=[public]).app, root_path="/api")
            self.assertEqual(client.get("/api/").status_code, expected)

    def test_a_public_path_includes_the_mount(self):
        for public, expected in [("/", 401), ("/admin/", 200), ("/api/admin/", 200)]:
            app = FastAPI()
            app.mount("/admin", asgi_client(FakeMesh(), public_paths=[public]).app)
            self.assertEqual(TestClient(app, root_path="/api").get("/api/admin/").status_code, expected)

    def test_a_root_path_that_the_client_may_have_chosen_opens_no_path(self):
        for server, is_open in [({"version": "3.0"}, False), ({"version": "3.0", "spec_version": "2.3"}, True)]:
            app = mock.AsyncMock()
            scope = {"type": "http", "asgi": server, "path": "/admin/", "root_path": "/admin", "headers": []}
            asyncio.run(asgi.AuthmeshMiddleware(app, FakeMesh(), public_paths=["/"])(scope, None, mock.AsyncMock()))
            self.assertEqual(app.called, is_open)

    def test_the_end_of_the_lifespan_is_reported_and_leaves_the_mesh_open(self):
        self.patch("_calls.housekeeper._CLOSE_TIMEOUT", 60)
        node, mesh = self.scripted()
        with asgi_client(mesh):
            pass
        self.assertTrue(mesh.status().ready)
        self.assertTrue(any(report["closing"] for report in node.reports))


class EventStreamTest(NodeTestCase):
    def read(self, client, path, token, method="GET"):
        """The body, and "!" if the response is cut."""
        chunks = []

        async def app(scope, receive, send):
            async def record(message):
                chunks.append(message.get("body", b""))
                await send(message)

            await client.app(scope, receive, record)

        try:
            TestClient(app).request(method, path, headers={"Authorization": f"Bearer {token}"})
        except ConnectionResetError:
            chunks.append(b"!")
        return b"".join(chunks).decode()

    def test_asgi_completes_an_answer_after_close(self):
        async def chunks():
            yield "a"
            mesh.close()
            yield "b"

        for method, expected in [("POST", "ab"), ("GET", "a!")]:
            client = asgi_client(mesh := FakeMesh())
            client.app.add_route("/a", lambda _: StreamingResponse(chunks(), media_type="text/event-stream"), [method])
            self.assertEqual(self.read(client, "/a", mesh.issue(), method), expected)

    def test_asgi_ends_a_busy_and_an_idle_stream_but_no_other_response(self):
        async def chunks(kind):
            yield "a"
            mesh.revoke(sub="alice")
            if kind == "idle":
                await asyncio.Event().wait()
            yield "b"

        def respond(kind):
            return StreamingResponse(chunks(kind), media_type="text/plain" if kind == "plain" else "text/event-stream")

        for kind, expected in [("busy", "a!"), ("idle", "a!"), ("plain", "ab")]:
            client = asgi_client(mesh := FakeMesh())
            client.app.get("/{kind}")(respond)
            text = self.read(client, f"/{kind}", mesh.issue(sub="alice"))
            self.assertEqual((text, mesh._watches), (expected, {}))

    def test_a_handler_with_its_own_watch_has_a_limited_time_for_a_last_event(self):
        async def chunks(kind):
            with mesh.watch(token) as watch:
                if kind == "released":
                    watch.close()
                mesh.revoke(sub="alice")
            await asyncio.sleep(0.01)
            yield "bye"
            if kind == "stuck":
                await asyncio.Event().wait()

        for kind, expected in [("done", "bye"), ("stuck", "bye!"), ("released", "!")]:
            client = asgi_client(mesh := FakeMesh())
            token = mesh.issue(sub="alice")
            client.app.get("/{kind}")(lambda kind: StreamingResponse(chunks(kind), media_type="text/event-stream"))
            text = self.read(client, f"/{kind}", token)
            self.assertEqual((text, mesh._watches), (expected, {}))

    def test_wsgi_ends_and_closes_a_stream_without_a_call_if_the_service_verifies(self):
        def app(_, start):
            start("200 OK", [("content-type", "Text/Event-Stream; charset=utf-8")])
            try:
                while True:
                    yield b"tick"
            finally:
                closed()

        closed, call = mock.Mock(), mock.Mock()
        self.patch("_calls.verify_calls.VerifyCalls.start", call)
        token, claims = issue("python-events")
        middleware = wsgi.AuthmeshMiddleware(app, self.follow(NODES), lambda _: claims)
        body = middleware({"HTTP_AUTHORIZATION": f"Bearer {token}"}, mock.Mock())
        chunks = iter(body)
        self.assertEqual(next(chunks), b"tick")
        revoke("python-events")
        self.assertRaises(ConnectionResetError, eventually, lambda: not next(chunks))
        body.close()
        self.assertEqual((closed.called, call.called), (True, False))


class FakeTest(TestCase):
    def test_tokens_are_verified_until_they_are_signed_out_or_expire(self):
        mesh = FakeMesh()
        tokens = [mesh.issue(sub="alice", sid=session, exp=time.time() + 100) for session in "abc"]
        self.assertEqual((mesh.verify(tokens[0])["sub"], outcome(mesh, "unknown")), ("alice", "invalid"))
        with later(130):
            self.assertEqual(outcome(mesh, tokens[0]), "invalid")
        self.assertTrue(asyncio.run(mesh.sign_out_async(session="a")).complete)
        self.assertEqual([outcome(mesh, token) for token in tokens], ["revoked", "accepted", "accepted"])
        mesh.sign_out(subject="alice", except_session="c")
        self.assertEqual([outcome(mesh, token) for token in tokens], ["revoked", "revoked", "accepted"])
        mesh.sign_out(token=tokens[2])
        self.assertEqual((outcome(mesh, tokens[2]), mesh.sign_outs[0]), ("revoked", {"session": "a"}))

    def test_tokens_and_watches_have_the_leeway_of_a_node(self):
        with mock.patch.object(time, "time", lambda: 1000), FakeMesh() as mesh:
            tokens = [mesh.issue(exp=971), mesh.issue(exp=970), mesh.issue(nbf=1030), mesh.issue(nbf=1031)]
            tokens += [mesh.issue(iat=1030), mesh.issue(iat=1031)]
            self.assertEqual([outcome(mesh, token) for token in tokens], ["accepted", "invalid"] * 3)
            self.assertEqual([mesh.watch(mesh.issue(exp=exp)).reason for exp in (999, 970)], [None, "invalid"])
            mesh.go_blind()
            self.assertEqual(outcome(mesh, tokens[0]), "unavailable")
        self.assertRaises(ValueError, FakeMesh, leeway=-1)

    def test_named_claims_count_as_at_a_node(self):
        mesh = FakeMesh(named_claims={"roles": "/realm_access/roles"})
        tokens = [mesh.issue(realm_access={"roles": ["admin"]}, scp=["a", "b"]), mesh.issue(roles=["admin"])]
        self.assertEqual([status_of(mesh, token, roles_any=["admin"]) for token in tokens], [200, 403])
        self.assertEqual([mesh.verify(tokens[0])[name] for name in ("roles", "scope")], [["admin"], "a b"])
        self.assertRaises(ValueError, FakeMesh, named_claims={"roles": "realm_access.roles"})

    def test_a_named_subject_and_client_fill_the_standard_claims(self):
        mesh = FakeMesh(named_claims={"subject": "/uid", "client": "/cid"})
        claims = mesh.verify(mesh.issue(uid="alice", cid="shop", azp="other"))
        self.assertEqual((claims["sub"], claims["client_id"]), ("alice", "shop"))

    def test_a_sign_out_uses_the_named_subject_and_session(self):
        mesh = FakeMesh(named_claims={"subject": "/uid", "session": "/login"})
        tokens = [mesh.issue(sub=name, uid=7, login=name) for name in "abc"]
        mesh.sign_out_session(mesh.verify(tokens[0]))
        self.assertEqual(outcome(mesh, tokens[0]), "revoked")
        mesh.sign_out_user(mesh.verify(tokens[1]))
        self.assertEqual((outcome(mesh, tokens[2]), mesh.sign_outs), ("revoked", [{"session": "a"}, {"subject": "7"}]))

    def test_an_outage_serves_only_known_tokens(self):
        mesh = FakeMesh()
        known, new = mesh.issue(), mesh.issue()
        mesh.verify(known)
        mesh.go_blind()
        results = [outcome(mesh, known), outcome(mesh, known, when_blind="deny"), outcome(mesh, new)]
        self.assertEqual(results, ["accepted", "blind", "unavailable"])
        status = mesh.status()
        self.assertEqual((status.hits, status.misses, status.stale, status.cached), (2, 2, 1, 1))
        self.assertRaises(SignOutError, mesh.sign_out, subject="alice")

    def test_watches_end(self):
        with FakeMesh(leeway=0) as mesh:
            tokens = [mesh.issue(sub="alice"), mesh.issue(exp=time.time() + 0.01), "unknown", mesh.issue()]
            watches = [mesh.watch(token) for token in tokens]
            mesh.revoke(sub="alice")
            self.assertEqual([watch.wait(60) for watch in watches[:3]], ["revoked", "invalid", "invalid"])
        self.assertEqual(watches[3].reason, "closed")
