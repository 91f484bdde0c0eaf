"""Which of Keycloak's tokens are accepted."""

import pytest

from harness.jwt import ProofKey, read_claims, read_header
from harness.manual import DOCS, read_config, with_issuer
from harness.nodes import Cluster, Node
from harness.processes import Sandbox
from harness.waiting import assert_eventually
from keycloak.browser import Browser, sign_in
from keycloak.realm import AUDIENCE, Realm


@pytest.fixture
def node(realm: Realm, sandbox: Sandbox) -> Node:
    return Node(sandbox, realm.read_guide(sandbox)).start()


def test_only_access_tokens_for_the_audience_are_accepted(realm: Realm, node: Node) -> None:
    device = sign_in(realm)
    headers = node.verify(device.token).headers
    identity = [headers[f"X-Auth-{name}"] for name in ("Subject", "Session", "Client")]
    assert identity == [device.user.id, device.session_id, "web"]
    without_mapper = realm.keycloak.request_token(realm.name, "authmesh-sign-out").json()["access_token"]
    for token in (device.tokens["id_token"], device.tokens["refresh_token"], without_mapper):
        assert node.verify(token).status_code == 401


def test_healthy_realm_causes_no_warning(realm: Realm, node: Node) -> None:
    assert node.verdict(sign_in(realm).token) == "200"
    assert node.run("doctor").returncode == 0
    assert [line for line in node.read_log().splitlines() if "WARN" in line.upper() and realm.issuer in line] == []


def test_tokens_of_both_keys_are_accepted_after_a_rotation(realm: Realm, cluster: Cluster) -> None:
    old = sign_in(realm).token
    assert cluster.verdicts(old) == ["200"]
    key = {"name": "new", "providerId": "rsa-generated", "providerType": "org.keycloak.keys.KeyProvider"}
    realm.create("/components", key | {"config": {"priority": ["200"]}})
    new = sign_in(realm).token
    assert read_header(new)["kid"] != read_header(old)["kid"]
    assert cluster.verdicts(old, new) == ["200", "200"]


def test_dpop_token_needs_its_proof(realm: Realm, sandbox: Sandbox) -> None:
    origins = read_config("proxies/forward-auth.md", "origins")["possession"]["origins"]
    node = Node(sandbox, realm.read_guide(sandbox) | {"possession": {"origins": origins}}).start()
    key = ProofKey()
    token = Browser(realm, realm.add_user(), key).sign_in().token

    def prove(key: ProofKey) -> dict[str, str]:
        return {"Authorization": f"DPoP {token}", "DPoP": key.sign_proof("GET", f"{origins[0]}/orders", token)}

    assert node.verdict(token, "/orders", prove(key)) == "200"
    assert node.verify(token, "/orders", prove(ProofKey())).status_code == 401
    assert node.verify(token, "/orders").status_code == 401


def test_route_requires_a_client_role(realm: Realm, sandbox: Sandbox) -> None:
    claim = f"roles=/resource_access/{AUDIENCE}/roles"
    assert f'claims = ["{claim}"]' in (DOCS / "providers/keycloak.md").read_text()
    config = with_issuer(realm.read_guide(sandbox), claims=[claim])
    node = Node(sandbox, config | {"routes": [{"path": "/admin", "roles_any": ["admin"]}]}).start()
    admin = realm.add_user()
    realm.call_admin("POST", f"/clients/{realm.api_uuid}/roles", {"name": "admin"})
    realm.grant_client_role(admin.id, realm.api_uuid, "admin")
    assert node.verdict(sign_in(realm, admin).token, "/admin") == "200"
    assert node.verify(sign_in(realm).token, "/admin").status_code == 403
    assert_eventually(lambda: "/resource_access/" in node.read_log(), True)


@pytest.mark.parametrize("shape", [list, dict])
def test_organization_is_revoked(realm: Realm, cluster: Cluster, shape: type) -> None:
    name, user = f"globex-{shape.__name__}", realm.add_user()
    realm.add_organization(name, user, with_id=shape is dict)
    tokens = [sign_in(realm, user, "openid organization").token, sign_in(realm).token]
    assert isinstance(read_claims(tokens[0])["organization"], shape)
    assert cluster.verdicts(*tokens) == ["200", "200"]
    assert cluster.first.run("revoke", "--yes", "--claim", f"tenant={name}").returncode == 0
    cluster.wait_for(tokens, ["401 revoked", "200"])
