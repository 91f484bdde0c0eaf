"""Service account tokens: which are accepted, how they are revoked, and how their keys rotate."""

import pytest

from harness.jwt import read_claims
from harness.manual import Config, read_config, with_issuer
from harness.nodes import Cluster, Node
from harness.processes import Sandbox
from harness.waiting import assert_eventually, wait_for_next_second
from harness.web import Certificates
from kubernetes.server import EC_KEY, RSA_KEY, ApiServer


@pytest.fixture(scope="module")
def server(module_sandbox: Sandbox, certificates: Certificates) -> ApiServer:
    return ApiServer(module_sandbox, certificates)


def read_guide(server: ApiServer, without: str | None = None) -> Config:
    """The preset's example, with the two settings that its note asks for."""
    issuer = {"https://kubernetes.default.svc.cluster.local": server.issuer}
    files = {"ca_file": server.authority, "token_file": server.write_node_token()}
    http = {name: str(path) for name, path in files.items() if name != without}
    return with_issuer(read_config("reference/presets.md", 'name = "kubernetes"', issuer), http=http)


def test_doctor_accepts_the_configuration(server: ApiServer, sandbox: Sandbox) -> None:
    assert Node(sandbox, read_guide(server)).run("doctor").returncode == 0


@pytest.mark.parametrize("setting", ["ca_file", "token_file"])
def test_doctor_names_a_missing_setting(server: ApiServer, sandbox: Sandbox, setting: str) -> None:
    result = Node(sandbox, read_guide(server, without=setting)).run("doctor")
    assert result.returncode == 1
    assert setting in result.stdout


def test_projected_tokens_are_accepted(server: ApiServer, sandbox: Sandbox) -> None:
    route = {"path": "/shop", "claims": ["tenant=shop", "account=web"]}
    config = read_guide(server) | {"server": {"claim_headers": ["tenant", "account"]}, "routes": [route]}
    node, token = Node(sandbox, config).start(), server.issue_token(pod="web-1")
    headers = node.verify(token, "/shop").headers
    identity = [headers[f"X-Auth-{name}"] for name in ("Subject", "Tenant", "Account")]
    assert identity == ["system:serviceaccount:shop:web", "shop", "web"]
    assert node.run("token", "explain", stdin=token).returncode == 0
    assert node.verdict(server.issue_token()) == "200"
    assert node.verdict(server.issue_token(seconds=3607, pod="web-1")) == "200"
    assert node.verdict(server.issue_token("other/web"), "/shop") == "403 insufficient-claim"


def test_other_tokens_are_rejected(server: ApiServer, sandbox: Sandbox) -> None:
    node, default = Node(sandbox, read_guide(server)).start(), server.issue_default_token()
    assert node.verdict(server.issue_token(audience="billing-api")) == "401 wrong-audience"
    assert node.verdict(server.issue_token(seconds=48 * 3600)) == "401 lifetime-too-long"
    assert node.verify(default).status_code == 401
    assert node.run("token", "explain", stdin=default).returncode == 1


def test_pod_account_and_namespace_are_revoked(server: ApiServer, sandbox: Sandbox) -> None:
    cluster, revoked = Cluster(sandbox, read_guide(server)), "401 revoked"
    server.add_pod("deleted")
    tokens = [server.issue_token(pod="deleted"), server.issue_token(pod="web-1"), server.issue_token("other/web")]
    claims = read_claims(tokens[0])
    server.call("DELETE", "/shop/pods/deleted")
    # Only the API server itself rejects the token of a deleted pod.
    assert cluster.verdicts(*tokens) == ["200", "200", "200"]

    for arguments, exit_code, verdicts in (
        (["--claim", f"/kubernetes.io/pod/uid={claims['kubernetes.io']['pod']['uid']}"], 0, [revoked, "200", "200"]),
        # The name of an account is not its subject.
        (["--strict", "--subject", "web"], 3, [revoked, "200", "200"]),
        (["--strict", "--subject", claims["sub"]], 0, [revoked, revoked, "200"]),
        (["--claim", "tenant=other"], 0, [revoked, revoked, revoked]),
    ):
        assert cluster.first.run("revoke", "--yes", *arguments).returncode == exit_code
        cluster.wait_for(tokens, verdicts)
    wait_for_next_second()
    assert cluster.verdicts(server.issue_token(pod="web-1")) == ["200"]


def test_keys_rotate_and_outlast_an_outage(sandbox: Sandbox, certificates: Certificates) -> None:
    server = ApiServer(sandbox, certificates)
    node, old = Node(sandbox, read_guide(server)).start(), server.issue_token()
    assert node.verdict(old) == "200"
    server.process.kill()
    server.start(EC_KEY, RSA_KEY)
    new, unseen = server.issue_token(), server.issue_token()
    assert_eventually(lambda: [node.verdict(old), node.verdict(new)], ["200", "200"])

    server.process.kill()
    assert node.verdict(unseen) == "200"
    server.start(EC_KEY)
    # The removed key had also signed the node's own token.
    assert node.run("warm").returncode == 1
    server.write_node_token()
    assert_eventually(lambda: node.run("warm").returncode, 0)
    assert [node.verdict(old), node.verdict(new)] == ["401 unknown-key", "200"]
