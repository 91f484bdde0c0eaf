"""Services that use the Python package, and start from the chart's Secrets."""

import base64
import contextlib
import json
import secrets
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from harness.namespace import Namespace, wait_for
from harness.release import AUDIENCE, WAIT, Release
from harness.service import Service, request, start_client
from scenarios.gitops import render, sync

BILLING_AUDIENCE = "billing-api"
ORDERS = {"name": "orders", "audience": AUDIENCE, "maySignOut": True}
ADMIN_ROUTE = {"path": "/admin", "scopes": ["admin"]}
# Allows for a busy machine, and is far below the lifetime of a cached result.
SIGN_OUT_SECONDS = 30


@contextlib.contextmanager
def second_namespace(release: Release) -> Iterator[Namespace]:
    first = release.namespace
    scratch = first.scratch / "second"
    scratch.mkdir()
    namespace = Namespace(f"{first.name}-second", first.helm_version, scratch)
    try:
        namespace.create()
        yield namespace
    finally:
        namespace.delete()


def new_user(release: Release) -> str:
    return release.create_token(f"user-{secrets.token_hex(4)}", AUDIENCE, BILLING_AUDIENCE)


def add_billing(release: Release, namespace: Namespace) -> Service:
    """Adds a service with its own audience and a route to the values. Its pod waits for the Secret."""
    release.values["issuers"][0]["audience"] = [AUDIENCE, BILLING_AUDIENCE]
    release.values["services"] = [
        ORDERS,
        {"name": "billing", "audience": BILLING_AUDIENCE, "namespace": namespace.name},
    ]
    release.values["routes"] = [ADMIN_ROUTE]
    billing = Service(release, "billing", namespace)
    billing.deploy()
    return billing


def wait_for_admin_route(release: Release, status: int) -> None:
    """Waits until every node responds to /admin with this status, and so has reloaded its configuration."""
    token = new_user(release)
    urls = [f"http://{pod['status']['podIP']}:8400/verify" for pod in release.nodes()]
    options = ("--header", "X-Forwarded-Uri: /admin")
    wait_for(
        f"/admin gets {status}", lambda: {request(release.namespace, url, token, *options) for url in urls} == {status}
    )


def check_sign_out(release: Release, signer: Service, other: Service) -> None:
    """Signs a user out in one service, after the other has cached the token."""
    token = new_user(release)
    statuses = [other.call(token), signer.call(token, "POST"), signer.call(token)]
    assert statuses == [200, 200, 401], statuses
    deadline = time.monotonic() + SIGN_OUT_SECONDS
    while (status := other.call(token)) != 401:
        assert status == 200, f"the other service responds with {status}"
        assert time.monotonic() < deadline, "the other service still accepts the token"


def services_come_and_go(release: Release) -> None:
    """Services and routes change while no node restarts, and sign-outs work throughout a rolling upgrade."""
    start_client(release.namespace)
    release.start_redis()
    release.values["services"] = [ORDERS]
    del release.values["workload"]
    release.install()
    orders = Service(release, "orders")
    orders.deploy()
    token = new_user(release)
    orders.wait_for_status(token, 200)
    processes = release.node_processes()

    with second_namespace(release) as namespace:
        billing = add_billing(release, namespace)
        release.upgrade()
        wait_for_admin_route(release, 403)
        billing.wait_for_status(token, 200)
        assert billing.call(release.create_token("only-orders")) == 401
        assert billing.call(token, "POST") == 403
        check_sign_out(release, orders, billing)
        assert release.node_processes() == processes

        release.values["config"] = {"log": {"format": "text"}}
        with ThreadPoolExecutor() as pool:
            upgrade = pool.submit(release.upgrade)
            while not upgrade.done():
                check_sign_out(release, orders, billing)
                assert billing.call(token) == 200
            upgrade.result()
        release.wait_for_nodes(3)
        assert release.node_processes().isdisjoint(processes)
        processes = release.node_processes()

        release.values |= {"services": [ORDERS | {"maySignOut": False}], "routes": []}
        release.upgrade()
        wait_for_admin_route(release, 200)
        assert orders.call(token, "POST") == 403
        assert billing.call(new_user(release)) == 503
        wait_for("the Secret is gone", lambda: not billing.secret())

        release.rollback()
        assert billing.secret()
        wait_for_admin_route(release, 403)
        billing.wait_for_status(new_user(release), 200)
        check_sign_out(release, orders, billing)
        assert release.node_processes() == processes


def services_with_gitops(release: Release) -> None:
    """Syncs provide the Secrets, also in another namespace, and restart no node."""
    start_client(release.namespace)
    release.values["services"] = [ORDERS]
    release.values["workload"]["replicas"] = 1
    orders = Service(release, "orders")
    orders.deploy()
    sync(release)
    orders.wait_for_status(new_user(release), 200)
    processes = release.node_processes()
    secret = orders.secret()

    with second_namespace(release) as namespace:
        billing = add_billing(release, namespace)
        sync(release)
        billing.wait_for_status(new_user(release), 200)
        check_sign_out(release, orders, billing)
    assert orders.secret() == secret
    assert release.node_processes() == processes
    assert render(release) == render(release)


def follower_becomes_service(release: Release) -> None:
    """A follower from `config.server` keeps its secret when it moves to `services`."""
    namespace = release.namespace
    start_client(namespace)
    release.values["config"] = {"server": {"followers": [f"orders={AUDIENCE}"]}}
    release.install()
    release.revoke("bob")
    secret = release.authmesh("authmesh-0", "client-secret", "orders", "--follower").strip()

    upgrade = ("upgrade", "authmesh", str(release.chart), "--reuse-values", *WAIT)
    processes = release.node_processes()
    namespace.helm(*upgrade, f"--set-json=services={json.dumps([ORDERS])}", "--set-json=config.server.followers=[]")
    orders = Service(release, "orders")
    assert base64.b64decode(orders.secret()["data"]["AUTHMESH_SECRET"]).decode() == secret
    orders.deploy()
    orders.wait_for_status(new_user(release), 200)

    release.upgrade()
    release.check()
    assert release.node_processes() == processes


def services_in_parent_chart(release: Release) -> None:
    """`--wait` succeeds for a parent chart whose pod needs a Secret. A new key ring changes the Secret."""
    namespace = release.namespace
    start_client(namespace)
    orders = Service(release, "orders")
    parent = namespace.scratch / "shop"
    shutil.copytree(release.chart, parent / "charts/authmesh")
    (parent / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (parent / "templates").mkdir()
    for manifest in orders.manifests():
        (parent / f"templates/{manifest['kind']}.yaml").write_text(json.dumps(manifest))
    release.chart = parent
    release.values["workload"]["replicas"] = 1
    release.values = {"authmesh": release.values | {"services": [ORDERS], "snapshot": {"volume": "emptyDir"}}}
    release.install()
    orders.wait_for_status(new_user(release), 200)

    data = orders.secret()["data"]
    namespace.kubectl("delete", "secret", "authmesh-key-ring")
    release.upgrade()
    wait_for("the Secret has changed", lambda: orders.secret()["data"] != data)
    namespace.delete_pods("authmesh-0")
    namespace.kubectl("delete", "pod", "--selector=app=orders")
    orders.wait_for_status(new_user(release), 200)
