"""Which of Hydra's tokens are accepted."""

from harness.jwt import read_header
from harness.manual import with_issuer
from harness.nodes import Node
from harness.processes import Sandbox
from harness.waiting import assert_eventually, wait_for_expiry, wait_for_next_second
from hydra.guide import read_guide
from hydra.server import SCOPE, Hydra


def read_identity(node: Node, token: str) -> list[str]:
    response = node.verify(token)
    assert response.status_code == 200, response.text
    return [response.headers[f"X-Auth-{name}"] for name in ("Subject", "Client", "Scopes", "Session")]


def test_access_tokens_are_accepted(hydra: Hydra, sandbox: Sandbox, token_format: str) -> None:
    config, client = read_guide(hydra, token_format)
    routes = [{"path": f"/{action}", "scopes": [f"orders:{action}"]} for action in ("read", "write")]
    node = Node(sandbox, config | {"routes": routes}).start()
    login = hydra.sign_in(client)
    assert read_identity(node, login.token) == [login.subject, client, SCOPE, login.session_id]
    assert read_identity(node, hydra.issue_client_token(client)) == [client, client, "orders:read", ""]
    assert [node.verdict(login.token, path) for path in ("/read", "/write")] == ["200", "403 insufficient-scope"]
    assert node.run("token", "explain", stdin=login.token).returncode == 0
    assert node.run("doctor").returncode == 0


def test_other_tokens_are_rejected(hydra: Hydra, sandbox: Sandbox, token_format: str) -> None:
    config, client = read_guide(hydra, token_format)
    node, login = Node(sandbox, config).start(), hydra.sign_in(client)
    for name, token in {
        "ID token": login.id_token,
        "refresh token": login.refresh_token,
        "another audience": hydra.sign_in(client, audience="billing-api").token,
        "user without audience": hydra.sign_in(client, audience=None).token,
        "client without audience": hydra.issue_client_token(client, audience=None),
    }.items():
        assert node.verify(token).status_code == 401, name
        assert node.run("token", "explain", stdin=token).returncode == 1, name


def test_id_token_is_rejected_when_the_client_is_the_audience(hydra: Hydra, sandbox: Sandbox) -> None:
    config, client = read_guide(hydra, "jwt")
    node = Node(sandbox, with_issuer(config, audience=client)).start()
    assert node.verdict(hydra.sign_in(client).id_token) == "401 missing-claim"


def test_audience_of_opaque_tokens_can_be_optional(hydra: Hydra, sandbox: Sandbox) -> None:
    config, client = read_guide(hydra, "opaque")
    token = hydra.issue_client_token(client, audience=None)
    node = Node(sandbox, config).start()
    assert "upstream.require_audience = false" in node.verify(token).text
    node.process.kill()
    node.configure(with_issuer(config, upstream={"require_audience": False}))
    assert node.start().verdict(token) == "200"


def test_opaque_token_revoked_at_hydra_is_rejected_after_the_lifetime(hydra: Hydra, sandbox: Sandbox) -> None:
    config, client = read_guide(hydra, "opaque")
    node = Node(sandbox, with_issuer(config, upstream={"lifetime": "2s"})).start()
    token = hydra.issue_client_token(client)
    assert node.verdict(token) == "200"
    assert hydra.call_as_client(client, "revoke", token=token).ok
    wait_for_expiry(2)
    assert node.fresh_verdict(token) == "401 inactive"


def test_keys_rotate_to_other_algorithms(hydra: Hydra, sandbox: Sandbox) -> None:
    """The first key is RSA. On a busy machine, generating another one takes longer than Hydra allows for a request."""
    config, client = read_guide(hydra, "jwt")
    node, key_set = Node(sandbox, config).start(), "hydra.jwt.access-token"
    old = hydra.issue_client_token(client)
    old_key = read_header(old)["kid"]
    for algorithm in ("EdDSA", "ES256"):
        # Hydra signs with the key that has the latest creation time, in seconds.
        wait_for_next_second()
        hydra.rotate_key(key_set, algorithm)
        new = hydra.issue_client_token(client)
        assert read_header(new)["alg"] == algorithm
        assert read_header(new)["kid"] != old_key
        assert [node.verdict(new), node.verdict(old)] == ["200", "200"]
    hydra.call_admin("DELETE", f"/keys/{key_set}/{old_key}")
    wait_for_next_second()
    assert node.run("warm").returncode == 0
    assert_eventually(lambda: [node.verdict(new), node.verdict(old)], ["200", "401 unknown-key"])
