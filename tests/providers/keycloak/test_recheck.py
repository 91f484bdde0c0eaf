"""With `recheck`, events that Keycloak does not report take effect within `upstream.lifetime`."""

import sys

import pytest

from harness.jwt import ProofKey
from harness.manual import REPOSITORY, Config, merge, with_issuer
from harness.nodes import Cluster
from harness.processes import Sandbox, is_listening, pick_port
from harness.waiting import assert_eventually, wait_for_expiry
from harness.web import Client, bearer
from keycloak import events
from keycloak.browser import Browser, sign_in, sign_in_twice
from keycloak.events import Event
from keycloak.realm import AUDIENCE, Realm

# In place of the guide's lifetime, in all scenarios but one.
LIFETIME_SECONDS = 2
# Long enough for a service to have cache hits on a busy machine.
SERVICE_SECONDS = 5
INACTIVE = "401 inactive"
both_methods = pytest.mark.parametrize("method", ["introspection", "userinfo"])


def read_guide(realm: Realm, sandbox: Sandbox) -> Config:
    (issuer,) = realm.read_config("recheck =")["issuers"]
    return with_issuer(realm.read_guide(sandbox), **issuer)


def start_cluster(realm: Realm, sandbox: Sandbox, method: str) -> Cluster:
    config = with_issuer(read_guide(realm, sandbox), recheck=method, upstream={"lifetime": f"{LIFETIME_SECONDS}s"})
    return Cluster(sandbox, config)


def confirm_active(cluster: Cluster, *devices: Browser) -> None:
    """Lets the tokens grow old enough for a call, so that the nodes cache Keycloak's responses."""
    wait_for_expiry(LIFETIME_SECONDS)
    assert cluster.verdicts(*(device.token for device in devices)) == ["200"] * len(devices)


@both_methods
@pytest.mark.parametrize(
    ("event", "other_device", "other_user"),
    [
        pytest.param(events.admin_disables_the_user, INACTIVE, "200", id="admin_disables_the_user"),
        pytest.param(events.admin_deletes_the_user, INACTIVE, "200", id="admin_deletes_the_user"),
        pytest.param(events.app_revokes_its_refresh_token, "200", "200", id="app_revokes_its_refresh_token"),
        pytest.param(events.admin_signs_out_the_realm, INACTIVE, INACTIVE, id="admin_signs_out_the_realm"),
    ],
)
def test_unreported_event(
    realm: Realm, sandbox: Sandbox, method: str, event: Event, other_device: str, other_user: str
) -> None:
    cluster = start_cluster(realm, sandbox, method)
    (laptop, phone), bystander = sign_in_twice(realm), sign_in(realm)
    confirm_active(cluster, laptop, phone, bystander)
    event(laptop)
    wait_for_expiry(LIFETIME_SECONDS)
    assert cluster.verdicts(laptop.token, phone.token, bystander.token) == [INACTIVE, other_device, other_user]


@both_methods
@pytest.mark.parametrize("event", [events.admin_ends_all_sessions, events.user_changes_the_password])
def test_several_sessions_end(realm: Realm, sandbox: Sandbox, method: str, event: Event) -> None:
    """The oldest version sends a logout token for only one of them."""
    cluster = start_cluster(realm, sandbox, method)
    laptop, phone = sign_in_twice(realm)
    confirm_active(cluster, laptop, phone)
    event(laptop)
    wait_for_expiry(LIFETIME_SECONDS)
    assert set(cluster.verdicts(laptop.token, phone.token)) <= {INACTIVE, "401 revoked"}


@both_methods
def test_logout_while_no_node_runs(realm: Realm, sandbox: Sandbox, method: str) -> None:
    laptop, phone = sign_in_twice(realm)
    laptop.sign_out()
    wait_for_expiry(LIFETIME_SECONDS)
    assert start_cluster(realm, sandbox, method).verdicts(laptop.token, phone.token) == [INACTIVE, "200"]


@pytest.mark.parametrize(("method", "verdict"), [("introspection", INACTIVE), ("userinfo", "200")])
def test_token_without_the_scope_openid(realm: Realm, sandbox: Sandbox, method: str, verdict: str) -> None:
    """Userinfo responds with 403 `insufficient_scope`, so the signature decides."""
    cluster, device = start_cluster(realm, sandbox, method), sign_in(realm, scope="profile")
    confirm_active(cluster, device)
    events.admin_disables_the_user(device)
    wait_for_expiry(LIFETIME_SECONDS)
    assert cluster.verdicts(device.token) == [verdict]


@both_methods
def test_dpop_token_stays_valid(realm: Realm, sandbox: Sandbox, method: str) -> None:
    """Userinfo responds to a bound token without a proof as it does to the token of a disabled user."""
    cluster, key = start_cluster(realm, sandbox, method), ProofKey()
    token = Browser(realm, realm.add_user(), key).sign_in().token
    wait_for_expiry(LIFETIME_SECONDS)
    for node in (cluster.first, cluster.second):
        proof = key.sign_proof("GET", "https://api.example.com/orders", token)
        assert node.verdict(token, "/orders", {"Authorization": f"DPoP {token}", "DPoP": proof}) == "200"


def test_lifetime_of_the_guide(realm: Realm, sandbox: Sandbox) -> None:
    config = read_guide(realm, sandbox)
    cluster, leaver, bystander = Cluster(sandbox, config), sign_in(realm), sign_in(realm)
    assert cluster.verdicts(leaver.token, bystander.token) == ["200", "200"]
    events.admin_disables_the_user(leaver)
    wait_for_expiry(int(config["issuers"][0]["upstream"]["lifetime"].removesuffix("s")))
    assert cluster.verdicts(leaver.token, bystander.token) == [INACTIVE, "200"]


@both_methods
def test_disabled_user_loses_a_fastapi_service(realm: Realm, sandbox: Sandbox, method: str) -> None:
    """The service has cached the token, and no revocation reaches it."""
    config = with_issuer(read_guide(realm, sandbox), recheck=method, upstream={"lifetime": f"{SERVICE_SECONDS}s"})
    node = Cluster(sandbox, merge(config, {"server": {"followers": [f"orders={AUDIENCE}"]}})).first
    port, package = pick_port(), REPOSITORY / "clients/python"
    service = sandbox.start(
        "service",
        [sys.executable, "-B", "-m", "uvicorn", "--port", str(port), "service_fastapi:app"],
        PYTHONPATH=f"{package}:{package / 'tests'}",
        AUTHMESH_URL=f"http://{node.address}",
        AUTHMESH_CLIENT="orders",
        AUTHMESH_SECRET=node.run("client-secret", "orders", "--follower").stdout.strip(),
    )
    service.wait_until(lambda: is_listening(port))

    def statuses(*devices: Browser) -> list[int]:
        url = f"http://127.0.0.1:{port}/orders"
        return [Client().get(url, headers=bearer(device.token)).status_code for device in devices]

    def has_hits() -> bool:
        assert statuses(leaver, bystander) == [200, 200]
        return bool(Client().get(f"http://127.0.0.1:{port}/status").json()["hits"] >= 2)

    leaver, bystander = sign_in(realm), sign_in(realm)
    assert_eventually(has_hits, True)
    events.admin_disables_the_user(leaver)
    wait_for_expiry(SERVICE_SECONDS)
    assert statuses(leaver, bystander) == [401, 200]
