"""`authmesh revoke` also terminates the sessions at Keycloak, so that a refresh does not restore access."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.manual import Config, merge, substitute, with_issuer
from harness.nodes import Cluster, Node, Revocation
from harness.processes import Sandbox, pick_port
from harness.waiting import wait_for_next_second
from keycloak import events
from keycloak.browser import Browser, sign_in, sign_in_twice
from keycloak.realm import Realm
from keycloak.server import Keycloak

ENDED = Revocation(0, "ended")
ONLINE, OFFLINE = "openid", "openid offline_access"
both_kinds_of_session = pytest.mark.parametrize("scope", [ONLINE, OFFLINE], ids=["online", "offline"])


def assert_access(cluster: Cluster, lost: list[Browser], kept: list[Browser]) -> None:
    """Checks the devices' current tokens, and then lets each device refresh."""
    cluster.wait_for([device.token for device in lost + kept], ["401 revoked"] * len(lost) + ["200"] * len(kept))
    wait_for_next_second()
    assert [device.refresh() for device in lost + kept] == [False] * len(lost) + [True] * len(kept)
    assert cluster.verdicts(*(device.token for device in kept)) == ["200"] * len(kept)


@both_kinds_of_session
def test_user(realm: Realm, cluster: Cluster, scope: str) -> None:
    (laptop, phone), bystander = sign_in_twice(realm, scope), sign_in(realm, scope=scope)
    assert cluster.first.revoke("--subject", laptop.user.id) == ENDED
    assert_access(cluster, lost=[laptop, phone], kept=[bystander])
    assert cluster.verdicts(sign_in(realm, laptop.user).token) == ["200"]


@both_kinds_of_session
def test_session(realm: Realm, cluster: Cluster, scope: str) -> None:
    laptop, phone = sign_in_twice(realm, scope)
    assert cluster.first.revoke("--session", laptop.session_id) == ENDED
    assert_access(cluster, lost=[laptop], kept=[phone])


@both_kinds_of_session
def test_other_devices(realm: Realm, cluster: Cluster, scope: str) -> None:
    laptop, phone = sign_in_twice(realm, scope)
    assert cluster.first.revoke("--subject", laptop.user.id, "--except-session", laptop.session_id) == ENDED
    assert_access(cluster, lost=[phone], kept=[laptop])


@both_kinds_of_session
def test_user_who_keeps_refreshing(realm: Realm, cluster: Cluster, scope: str) -> None:
    """Keycloak's own logout keeps offline sessions, and a refresh in flight can restore a deleted session."""

    def keep_refreshing(device: Browser, stop: threading.Event) -> None:
        while not stop.wait(0.02):
            device.refresh()

    # Whether a refresh overlaps the deletion is a matter of timing, so try many times.
    for _ in range(20):
        app, stop = sign_in(realm, scope=scope), threading.Event()
        with ThreadPoolExecutor() as threads:
            refreshing = threads.submit(keep_refreshing, app, stop)
            try:
                assert cluster.first.revoke("--subject", app.user.id) == ENDED
            finally:
                stop.set()
            refreshing.result()
        assert_access(cluster, lost=[app], kept=[])


def test_session_id_that_starts_with_a_hyphen(cluster: Cluster) -> None:
    """Session IDs of the newest version are base64url, so 1 in 64 does."""
    assert cluster.first.revoke("--session", "-1KKO6cSlw8GCfz8fZRAL-6-").exit_code == 0


def test_deleted_user(realm: Realm, cluster: Cluster) -> None:
    device = sign_in(realm)
    events.admin_deletes_the_user(device)
    assert cluster.first.revoke("--subject", device.user.id) == Revocation(2, "not found")
    assert_access(cluster, lost=[device], kept=[])


def test_list(realm: Realm, cluster: Cluster) -> None:
    """The node cannot call Keycloak for the ID `..`, which must not stop the users after it."""
    first, last, bystander = (sign_in(realm) for _ in range(3))
    result = cluster.first.run("revoke", "--from", "-", "--yes", stdin=f"{first.user.id}\n..\n{last.user.id}\n")
    assert (result.returncode, "provider line 2: failed" in result.stdout) == (2, True), result.stdout
    assert_access(cluster, lost=[first, last], kept=[bystander])


def test_admin_api_at_another_address(keycloak: Keycloak, sandbox: Sandbox) -> None:
    # A fixed public URL for one realm has the effect of the option `hostname`, which the guide asks for.
    realm = Realm(keycloak, origin=f"https://{keycloak.server}")
    (issuer,) = realm.read_config("keycloak.internal")["issuers"]

    def configure(address: str) -> Config:
        admin = substitute(issuer["preset"]["admin"], {"keycloak.internal:8443": address})
        return with_issuer(realm.read_guide(sandbox), **merge(issuer, {"preset": {"admin": admin}}))

    assert Node(sandbox, configure(f"127.0.0.1:{pick_port()}")).run("doctor").returncode == 1
    cluster = Cluster(sandbox, configure(keycloak.server.replace("localhost", "127.0.0.1")))
    device = sign_in(realm, scope=OFFLINE)
    assert cluster.first.revoke("--subject", device.user.id) == ENDED
    assert_access(cluster, lost=[device], kept=[])


def test_client_without_the_role_is_reported(realm: Realm, sandbox: Sandbox) -> None:
    realm.add_service_account("without-role")
    node = Node(sandbox, with_issuer(realm.read_guide(sandbox), sign_out={"client_id": "without-role"})).start()
    device = sign_in(realm)
    assert node.revoke("--subject", device.user.id) == Revocation(2, "failed")
    assert node.verdict(device.token) == "401 revoked"
    assert device.refresh()
