"""Tests the adapters for Flask, Django and REST framework in their test clients."""

import asyncio
import gc
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase, mock

import django
from django import conf
from django.core.cache import cache
from django.core.exceptions import ImproperlyConfigured, ObjectDoesNotExist, RequestAborted
from django.http import HttpResponse, StreamingHttpResponse
from django.test import AsyncClient, Client, override_settings
from django.urls import path
from django.utils.decorators import method_decorator
from django.views.decorators.cache import cache_page
from django.views.decorators.csrf import csrf_protect
from flask import Flask, Response, g
from flask_cors import CORS, cross_origin
from scripted_node import ScriptedNode, outcome

from authmesh import flask
from authmesh._adapters.django_setting import ViewOptions
from authmesh.django import get_mesh, require_token
from authmesh.testing import FakeMesh

ORIGIN = {"Origin": "https://app.example.com"}
PREFLIGHT = {**ORIGIN, "Access-Control-Request-Method": "GET"}
GUARD = "authmesh.django.AuthmeshMiddleware"
STORE, FETCH = (f"django.middleware.cache.{name}CacheMiddleware" for name in ("Update", "FetchFrom"))
urlpatterns = []


class FrameworkTestCase(TestCase):
    def setUp(self):
        self.mesh = FakeMesh()

    def bearer(self, **claims):
        return {"Authorization": f"Bearer {self.mesh.issue(sub='alice', **claims)}"}

    def revoking_chunks(self):
        yield "a"
        self.mesh.revoke(sub="alice")
        yield "b"

    def closing_chunks(self):
        yield "a"
        self.mesh.close()
        yield "b"

    def assert_cut(self, chunks):
        self.assertEqual(next(chunks), b"a")
        self.assertRaises(ConnectionResetError, next, chunks)


class FlaskTest(FrameworkTestCase):
    def setUp(self):
        super().setUp()
        self.app = Flask(__name__)
        self.client = self.app.test_client()
        flask.protect(self.app, self.mesh, public_paths=["/open"])

    def test_cors_sees_preflights_and_refusals_and_no_view_runs_without_a_token(self):
        CORS(self.app)
        for route, method in [("/", "GET"), ("/open", "GET"), ("/own", "OPTIONS")]:
            self.app.add_url_rule(route, route, lambda: "ok", methods=[method])
        responses = [self.client.options(route, headers=PREFLIGHT) for route in ("/", "/own")]
        responses += [self.client.get(route, headers=ORIGIN) for route in ("/open", "/")]
        self.assertEqual([response.status_code for response in responses], [200, 401, 200, 401])
        self.assertTrue(all("Access-Control-Allow-Origin" in response.headers for response in responses))
        self.assertEqual(responses[-1].headers["WWW-Authenticate"], "Bearer")

    def test_cross_origin_responds_to_a_preflight_but_never_runs_the_view(self):
        runs, allow = [], cross_origin(origins=ORIGIN["Origin"])
        self.app.get("/", endpoint="a")(allow(lambda: runs.append(1)))
        self.app.get("/open")(flask.require_token(self.mesh)(allow(lambda: runs.append(2))))
        for route in ("/", "/open"):
            for origin, allowed in [(ORIGIN["Origin"],) * 2, ("https://other.example.com", None)]:
                response = self.client.options(route, headers={**PREFLIGHT, "Origin": origin})
                self.assertEqual((response.status_code, response.access_control_allow_origin), (200, allowed))
            self.assertEqual(self.client.get(route, headers=PREFLIGHT).status_code, 401)
        self.app.config["CORS_AUTOMATIC_OPTIONS"] = False
        statuses = [self.client.options(route, headers=PREFLIGHT).status_code for route in ("/", "/unknown")]
        self.assertEqual((statuses, runs), ([401, 401], []))

    def test_a_public_path_has_no_claims(self):
        self.app.get("/open")(lambda: str(g.claims))
        self.assertEqual(self.client.get("/open").text, "None")

    def test_a_view_with_its_own_watch_sends_a_last_event(self):
        def chunks():
            with self.mesh.watch(headers["Authorization"]):
                yield from self.revoking_chunks()
            yield "bye"

        headers = self.bearer()
        self.app.get("/")(lambda: Response(chunks(), mimetype="text/event-stream"))
        self.assertEqual(self.client.get("/", headers=headers).text, "abbye")

    def test_the_decorator_works_with_coroutines_and_error_handlers(self):
        @self.app.get("/")
        @flask.require_token(self.mesh, roles_any=["admin"])
        async def view():
            return g.claims["sub"]

        self.app.errorhandler(403)(lambda _: ("handled", 403))
        texts = [self.client.get("/", headers=self.bearer(roles=role)).text for role in ("admin", "user")]
        self.assertEqual(texts, ["alice", "handled"])
        self.mesh.go_blind()
        self.assertEqual(self.client.get("/", headers=self.bearer()).status_code, 503)

    def test_an_event_stream_ends(self):
        self.app.get("/")(lambda: Response(self.revoking_chunks(), mimetype="text/event-stream"))
        with self.client.get("/", headers=self.bearer()) as response:
            self.assert_cut(response.iter_encoded())
        self.assertEqual(self.mesh._watches, {})

    def test_an_answer_is_completed_after_close(self):
        self.app.post("/")(lambda: Response(self.closing_chunks(), mimetype="text/event-stream"))
        with self.client.post("/", headers=self.bearer()) as response:
            self.assertEqual(response.text, "ab")

    def test_a_response_varies_on_the_cookie(self):
        self.app.get("/open")(flask.require_token(self.mesh, cookie="id", optional=True)(lambda: ("", {"Vary": "A"})))
        for headers, own in [(self.bearer(), "A, "), ({}, "A, "), ({"Authorization": "Bearer bad"}, "")]:
            self.assertEqual(self.client.get("/open", headers=headers).headers["Vary"], own + "Authorization, Cookie")


class DjangoTest(FrameworkTestCase):
    @classmethod
    def setUpClass(cls):
        conf.settings.configure(
            ROOT_URLCONF=__name__,
            ALLOWED_HOSTS=["*"],
            SECRET_KEY="a",
            INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
            MIDDLEWARE=["corsheaders.middleware.CorsMiddleware", "django.middleware.csrf.CsrfViewMiddleware", GUARD],
            AUTHMESH={"PUBLIC_PATHS": ["/healthz"]},
            REST_FRAMEWORK={
                "DEFAULT_AUTHENTICATION_CLASSES": ["authmesh.rest_framework.AuthmeshAuthentication"],
                "DEFAULT_PERMISSION_CLASSES": ["rest_framework.permissions.IsAuthenticated"],
            },
        )
        django.setup()
        # REST framework reads the settings when it is imported.
        from rest_framework.permissions import IsAuthenticated
        from rest_framework.response import Response as ApiResponse
        from rest_framework.views import APIView

        from authmesh.rest_framework import has_token

        class Refunds(APIView):
            permission_classes = (has_token(roles_any=["admin"]),)

            def post(self, request):
                return ApiResponse(request.auth["sub"])

        permissions = {
            "user": IsAuthenticated,
            "either": has_token(roles_any=["a"]) | has_token(roles_any=["b"]),
            "deny": has_token(when_blind="deny"),
        }

        @require_token(scopes=["orders"])
        async def coroutine(request):
            return HttpResponse(request.claims["sub"])

        class Reports(Refunds):
            get = Refunds.post

        class CsrfRefunds(Refunds):
            post = method_decorator(csrf_protect)(Refunds.post)

        class CachedReports(Refunds):
            get = method_decorator(cache_page(600))(Refunds.post)

        report = require_token(roles_any=["admin"])(lambda _: HttpResponse(headers={"Vary": "Accept"}))
        urlpatterns[:] = [
            path("report", report),
            path("inner", require_token(roles_any=["admin"])(cache_page(600)(lambda _: HttpResponse()))),
            path("api-inner", CachedReports.as_view()),
            path("api-report", Reports.as_view()),
            path("cached-report", cache_page(600)(report)),
            path("cached-api-report", cache_page(600)(Reports.as_view())),
            *(path(name, Refunds.as_view(permission_classes=[each])) for name, each in permissions.items()),
            *(path(name, lambda request: HttpResponse(str(request.claims))) for name in ("plain", "healthz")),
            path("orders", require_token(scopes=["orders"])(lambda request: HttpResponse(request.claims["sub"]))),
            path("refunds", Refunds.as_view()),
            path("csrf-refunds", CsrfRefunds.as_view()),
            path("default", APIView.as_view()),
            path("anyone", APIView.as_view(permission_classes=[])),
            path("async", coroutine),
            path("events", lambda _: StreamingHttpResponse(cls.body, content_type="text/event-stream")),
        ]

    def configure(self, has_middleware=True, **options):
        changed = override_settings(
            AUTHMESH={**conf.settings.AUTHMESH, "MESH": self.mesh, **options},
            MIDDLEWARE=conf.settings.MIDDLEWARE if has_middleware else [],
            CORS_ALLOWED_ORIGINS=[ORIGIN["Origin"]],
        )
        changed.enable()
        self.addCleanup(changed.disable)

    def post(self, route, *requests):
        """The status for each set of headers."""
        return [Client(enforce_csrf_checks=True).post(route, headers=headers).status_code for headers in requests]

    def test_the_middleware_works_with_cors_and_verifies_a_request_once(self):
        self.configure()
        responses = [Client().options("/plain", headers=PREFLIGHT), Client().get("/plain", headers=ORIGIN)]
        found = [(response.status_code, "Access-Control-Allow-Origin" in response) for response in responses]
        self.assertEqual((found, Client().get("/healthz").status_code), ([(200, True), (401, True)], 200))
        self.assertEqual(self.post("/refunds", self.bearer(roles="admin")), [200])
        self.assertEqual((self.mesh.status().hits, self.mesh.status().misses), (0, 1))

    def test_only_a_token_in_the_header_replaces_the_csrf_token(self):
        self.configure(COOKIE="id", OPTIONAL=True)
        cookie = {"Cookie": f"id={self.mesh.issue(sub='alice')}"}
        with_csrf = {"Cookie": f"{cookie['Cookie']}; csrftoken={'a' * 32}", "X-CSRFToken": "a" * 32}
        for route, anonymous in [("/plain", 403), ("/user", 401)]:
            self.assertEqual(self.post(route, self.bearer(), cookie, with_csrf, {}), [200, 403, 200, anonymous])

    def test_a_setting_keeps_the_csrf_check_for_a_token_in_the_header(self):
        with_csrf = {**self.bearer(), "Cookie": f"csrftoken={'a' * 32}", "X-CSRFToken": "a" * 32}
        for has_middleware, route in [(True, "/plain"), (True, "/user"), (False, "/user")]:
            self.configure(has_middleware, ENFORCE_CSRF=True)
            self.assertEqual(self.post(route, self.bearer(), with_csrf), [403, 200])
            response = asyncio.run(AsyncClient(enforce_csrf_checks=True).post(route, headers=self.bearer()))
            self.assertEqual(response.status_code, 403)

    def test_rest_framework_leaves_csrf_protect_on(self):
        self.configure(has_middleware=False)
        admin = self.bearer(roles="admin")
        with_csrf = {**admin, "Cookie": f"csrftoken={'a' * 32}", "X-CSRFToken": "a" * 32}
        self.assertEqual(self.post("/csrf-refunds", admin, with_csrf), [403, 200])

    def test_a_view_adds_to_the_requirements_of_the_setting(self):
        requests = [self.bearer(scope=scope) for scope in ("api orders", "api", "orders")]
        for has_middleware in (True, False):
            self.configure(has_middleware, SCOPES=["api"])
            for route in ("/orders", "/async"):
                self.assertEqual(self.post(route, *requests, {}), [200, 403, 403, 401])
                statuses = [asyncio.run(AsyncClient().get(route, headers=each)).status_code for each in requests]
                self.assertEqual(statuses, [200, 403, 403])

    def test_rest_framework_needs_no_middleware(self):
        self.configure(has_middleware=False)
        user = self.bearer(roles="b")
        self.assertEqual(self.post("/user", user, {}, {"Authorization": "Bearer bad"}), [200, 401, 401])
        self.assertEqual(self.post("/either", user, self.bearer(), {}), [200, 403, 401])
        self.assertEqual(Client().post("/refunds", headers=user).data["detail"].code, "insufficient_claims")
        self.mesh.go_blind()
        self.assertEqual(self.post("/user", user, self.bearer()), [200, 503])
        self.assertEqual(Client().post("/deny", headers=user)["Retry-After"], "1")

    def test_a_view_of_rest_framework_needs_a_token_by_default(self):
        self.configure(has_middleware=False)
        self.assertEqual(Client().options("/default").status_code, 401)

    def test_rest_framework_requires_no_scopes_on_a_public_path(self):
        for public, expected in [(["/anyone"], 200), ([], 401)]:
            self.configure(has_middleware=False, SCOPES=["api"], PUBLIC_PATHS=public)
            self.assertEqual(Client().options("/anyone").status_code, expected)

    def test_options_that_are_created_for_one_request_are_released(self):
        self.configure()
        guard = weakref.ref(ViewOptions({"max_age": 0}).guard())
        gc.collect()
        self.assertIsNone(guard())

    def test_no_page_cache_serves_another_user_or_a_revoked_token(self):
        self.configure(COOKIE="id", OPTIONAL=True)
        for order in ([STORE, GUARD, FETCH], [STORE, FETCH], [GUARD], []):
            for route in ("/report", "/api-report", "/cached-report", "/cached-api-report", "/inner", "/api-inner"):
                with self.subTest(order=order, route=route), override_settings(MIDDLEWARE=order):
                    cache.clear()
                    admin, clerk = self.mesh.issue(sub="ann", roles="admin"), self.mesh.issue(sub="ben")
                    responses = [Client().get(route, HTTP_COOKIE=f"id={token}") for token in (admin, clerk, "")]
                    self.mesh.revoke_token(admin)
                    responses.append(Client().get(route, HTTP_COOKIE=f"id={admin}"))
                    self.assertEqual([each.status_code for each in responses], [200, 403, 401, 401])
                    self.assertTrue(all("Authorization, Cookie" in each["Vary"] for each in responses))

    def test_the_page_cache_works_around_the_middleware_and_any_other_order_is_refused(self):
        self.configure()
        with override_settings(MIDDLEWARE=[STORE, GUARD, FETCH]):
            headers = self.bearer(roles="admin")
            requests = [Client().get("/plain", headers=headers).wsgi_request for _ in range(2)]
            # A cached page is served before the URL is resolved.
            self.assertEqual([each.resolver_match is None for each in requests], [False, True])
        for order in ([GUARD, STORE, FETCH], [STORE, FETCH, GUARD]):
            with override_settings(MIDDLEWARE=order):
                self.assertRaises(ImproperlyConfigured, Client().get, "/plain")

    def test_the_site_cache_stores_no_page_that_it_could_serve_without_a_check(self):
        for route, is_optional in [("/inner", False), ("/api-inner", False), ("/api-inner", True), ("/plain", True)]:
            self.configure(OPTIONAL=is_optional)
            with self.subTest(route=route), override_settings(MIDDLEWARE=[STORE, GUARD, FETCH]):
                cache.clear()
                self.assertEqual(Client().get(route, headers=self.bearer(roles="admin")).status_code, 200)
                asyncio.run(AsyncClient().get(route, headers=self.bearer(roles="admin")))
                self.assertEqual(len(cache._cache), 0)

    def test_every_response_varies_on_the_authorization(self):
        for has_middleware, route in [(True, "/plain"), (False, "/report"), (False, "/async"), (False, "/api-report")]:
            self.configure(has_middleware, OPTIONAL=True)
            for headers in ({}, self.bearer(roles="admin", scope="orders")):
                self.assertIn("Authorization", Client().get(route, headers=headers)["Vary"])
                self.assertIn("Authorization", asyncio.run(AsyncClient().get(route, headers=headers))["Vary"])

    def test_rest_framework_refuses_an_inactive_or_unknown_user(self):
        self.configure()
        users = [mock.Mock(is_active=True), mock.Mock(is_active=False), None, ObjectDoesNotExist]
        with mock.patch("authmesh.rest_framework.AuthmeshAuthentication.get_user", side_effect=users):
            self.assertEqual(self.post("/refunds", *[self.bearer(roles="admin")] * 4), [200, 401, 401, 401])

    def test_rest_framework_verifies_the_token_of_a_mock_request(self):
        from rest_framework.exceptions import APIException

        from authmesh.rest_framework import AuthmeshAuthentication

        self.configure()
        authenticate = AuthmeshAuthentication().authenticate
        for kind in (mock.Mock, mock.MagicMock):
            request = kind(method="GET", META={"HTTP_AUTHORIZATION": self.bearer()["Authorization"]})
            self.assertEqual(authenticate(request)[1]["sub"], "alice")
            self.assertIsNone(authenticate(kind(META={})))
            self.assertRaises(APIException, authenticate, kind(META={"HTTP_AUTHORIZATION": "Bearer bad"}))

    def test_has_token_checks_forced_claims_but_not_those_of_another_authenticator(self):
        from rest_framework.test import APIClient

        self.configure(has_middleware=False, SCOPES=["api"], FALLBACK=dict)
        client, admin = APIClient(), {"sub": "alice", "scope": "api", "roles": ["admin"]}
        for claims in (admin, {**admin, "roles": []}, {**admin, "scope": ""}, None):
            client.force_authenticate(mock.Mock(), token=claims)
            self.assertEqual(client.post("/refunds").status_code, 200 if claims is admin else 403, claims)
        other = mock.Mock(authenticate=lambda _: (mock.Mock(), admin))
        with mock.patch("rest_framework.views.APIView.get_authenticators", return_value=[other]):
            self.assertEqual(self.post("/refunds", {}), [403])

    def test_the_setting_describes_one_mesh_and_an_override_replaces_it(self):
        node = ScriptedNode()
        with override_settings(AUTHMESH={"URL": node.url, "CLIENT": "a", "SECRET": "b", "CACHE_SIZE": 0}):
            mesh = get_mesh()
            self.assertEqual(self.post("/user", *[{"Authorization": "Bearer alice"}] * 2), [200, 200])
            self.assertEqual((mesh.status().misses, mesh.status().cached), (2, 0))
            with override_settings(AUTHMESH={**conf.settings.AUTHMESH, "MESH": self.mesh}):
                self.assertEqual((get_mesh(), outcome(mesh, "alice")), (self.mesh, "closed"))
            self.assertEqual((outcome(get_mesh(), "alice"), self.mesh.status().ready), ("accepted", True))

    def test_threads_that_start_the_mesh_together_keep_only_one(self):
        def follow(**_):
            return meshes[barrier.wait(60)]

        meshes, barrier = [FakeMesh(), FakeMesh()], threading.Barrier(2)
        self.configure(MESH=None, URL="a", CLIENT="b", SECRET="c")
        with mock.patch("authmesh._adapters.django_setting.follow", follow), ThreadPoolExecutor() as pool:
            found = set(pool.map(lambda _: get_mesh(), meshes))
        self.assertEqual([get_mesh()], [mesh for mesh in meshes if mesh.status().ready])
        self.assertEqual(found, {get_mesh()})

    def test_a_wrong_setting_is_an_error(self):
        typos = [{"MESH": self.mesh, "SCOPE": ["a"]}, {"MESH": self.mesh, "ENFORCE_CSRF": "no"}]
        for value in (None, {}, {"MESH": None}, {"URL": None, "CLIENT": "a", "SECRET": "b"}, *typos):
            with override_settings(AUTHMESH=value):
                self.assertRaises(ImproperlyConfigured, Client().get, "/plain")
        self.assertRaises(TypeError, require_token, role="admin")

    def test_an_event_stream_ends(self):
        self.configure()
        DjangoTest.body = self.revoking_chunks()
        self.assert_cut(iter(Client().get("/events", headers=self.bearer())))
        self.assertEqual(self.mesh._watches, {})

    def test_an_answer_is_completed_after_close(self):
        self.configure()
        DjangoTest.body = self.closing_chunks()
        self.assertEqual(Client().post("/events", headers=self.bearer()).getvalue(), b"ab")

    def test_an_idle_asynchronous_event_stream_ends(self):
        async def chunks():
            yield "a"
            self.mesh.revoke(sub="alice")
            await asyncio.Event().wait()

        async def read():
            body = (await AsyncClient().get("/events", headers=self.bearer())).streaming_content
            first = await body.__anext__()
            await asyncio.wait([second := asyncio.ensure_future(body.__anext__())])
            return [first, second.cancelled() or isinstance(second.exception(), RequestAborted)]

        self.configure()
        DjangoTest.body = chunks()
        self.assertEqual((asyncio.run(asyncio.wait_for(read(), 60)), self.mesh._watches), ([b"a", True], {}))
