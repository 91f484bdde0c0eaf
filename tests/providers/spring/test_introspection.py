"""A Spring service with the settings of docs/services/introspection.md and the beans of AuthmeshSecurity.java."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests

from harness import programs
from harness.manual import DOCS, Config, read_block, read_config, substitute, with_issuer
from harness.nodes import Node
from harness.processes import Sandbox, is_listening, pick_port
from harness.web import Client, bearer
from keycloak.browser import sign_in
from keycloak.realm import AUDIENCE, Realm
from keycloak.server import NEWEST

pytestmark = pytest.mark.parametrize("keycloak", [NEWEST], indirect=True)


@dataclass(frozen=True)
class Service:
    url: str
    # The node that the service calls, and its configuration. The fixture `node` starts it.
    node: Node
    config: Config

    def get_orders(self, token: str) -> requests.Response:
        return Client().get(f"{self.url}/orders", headers=bearer(token))


@pytest.fixture(scope="module")
def service(realm: Realm, module_sandbox: Sandbox) -> Service:
    sandbox, port = module_sandbox, pick_port()
    examples = {"https://login.example.com": realm.issuer, "https://app.example.com": AUDIENCE}
    config = read_config("services/introspection.md", "clients", examples)
    config = with_issuer(config, http={"ca_file": str(realm.keycloak.authority)})
    node = Node(sandbox, config)
    settings = substitute(read_block("services/introspection.md", "yaml", "spring"), {"authmesh:8400": node.address})
    secret = node.run("client-secret", "billing").stdout.strip()
    command = [programs.find("java"), "-XX:TieredStopAtLevel=1", "-jar", str(build(sandbox, settings))]
    process = sandbox.start("spring", command, BILLING_SECRET=secret, SERVER_ADDRESS="127.0.0.1", SERVER_PORT=str(port))
    process.wait_until(lambda: is_listening(port))
    return Service(f"http://127.0.0.1:{port}", node, config)


@pytest.fixture
def node(service: Service) -> Iterator[Node]:
    service.node.configure(service.config)
    yield service.node.start()
    service.node.process.kill()


def build(sandbox: Sandbox, settings: str) -> Path:
    sources = Path(__file__).parent / "service"
    sandbox.write("pom.xml", (sources / "pom.xml").read_text())
    sandbox.write("src/main/resources/application.yaml", settings)
    for source in (sources / "Service.java", DOCS / "snippets/AuthmeshSecurity.java"):
        sandbox.write(f"src/main/java/com/example/billing/{source.name}", source.read_text())
    sandbox.run([programs.find("mvn"), "--quiet", "--batch-mode", "package"])
    return sandbox.folder / "target/service.jar"


def assert_unavailable(response: requests.Response) -> None:
    assert (response.status_code, response.headers.get("Retry-After")) == (503, "1")


def test_valid_token_reaches_the_controller(realm: Realm, service: Service, node: Node) -> None:
    device = sign_in(realm)
    response = service.get_orders(device.token)
    assert (response.status_code, response.text) == (200, f"orders of {device.user.id}")


def test_invalid_and_revoked_tokens_get_401(realm: Realm, service: Service, node: Node) -> None:
    device = sign_in(realm)
    assert service.get_orders(device.token).status_code == 200
    assert node.revoke("--subject", device.user.id).exit_code == 0
    for token in (device.token, "made-up"):
        response = service.get_orders(token)
        assert response.status_code == 401
        assert "invalid_token" in response.headers["WWW-Authenticate"]
    assert Client().get(f"{service.url}/orders").status_code == 401


def test_authmesh_is_down(realm: Realm, service: Service, node: Node) -> None:
    token = sign_in(realm).token
    assert service.get_orders(token).status_code == 200
    node.process.kill()
    assert_unavailable(service.get_orders(token))
    node.start()
    assert service.get_orders(token).status_code == 200


def test_authmesh_responds_with_503(realm: Realm, service: Service, node: Node) -> None:
    token = sign_in(realm).token
    node.process.kill()
    # Without the certificate authority, the node cannot fetch the JWKS.
    (issuer,) = service.config["issuers"]
    node.configure(service.config | {"issuers": [issuer | {"http": {}}]})
    node.launch()
    assert node.verify(token).status_code == 503
    assert_unavailable(service.get_orders(token))


def test_authmesh_hangs(realm: Realm, service: Service, node: Node) -> None:
    token = sign_in(realm).token
    node.process.freeze()
    assert_unavailable(service.get_orders(token))
    node.process.thaw()
    assert service.get_orders(token).status_code == 200
