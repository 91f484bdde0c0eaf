"""The FastAPI service of the README signs its caller out, also at Keycloak."""

import sys

from harness.manual import REPOSITORY, Config, merge, read_block, with_issuer
from harness.nodes import Node
from harness.processes import Sandbox, is_listening, pick_port
from harness.web import Client, bearer
from keycloak.browser import Browser, sign_in, sign_in_twice
from keycloak.realm import AUDIENCE, Realm


class Service:
    """The service and its node."""

    def __init__(self, sandbox: Sandbox, config: Config) -> None:
        follower = {"followers": [AUDIENCE], "followers_may_sign_out": [AUDIENCE]}
        node = Node(sandbox, merge(config, {"server": follower})).start()
        sandbox.write("main.py", read_block("../README.md", "python", "FastAPI()"))
        self._port = pick_port()
        process = sandbox.start(
            "service",
            [sys.executable, "-B", "-m", "uvicorn", "main:app", "--port", str(self._port)],
            PYTHONPATH=str(REPOSITORY / "clients/python"),
            AUTHMESH_URL=f"http://{node.address}",
            AUTHMESH_CLIENT=AUDIENCE,
            AUTHMESH_SECRET=node.run("client-secret", AUDIENCE, "--follower").stdout.strip(),
        )
        process.wait_until(lambda: is_listening(self._port))

    def status(self, method: str, path: str, device: Browser) -> int:
        url = f"http://127.0.0.1:{self._port}{path}"
        return Client().request(method, url, headers=bearer(device.token)).status_code


def test_sign_out_revokes_the_refresh_tokens(realm: Realm, sandbox: Sandbox) -> None:
    service = Service(sandbox, realm.read_guide(sandbox))
    (laptop, phone), bystander = sign_in_twice(realm, "openid"), sign_in(realm)
    devices = [laptop, phone, bystander]
    assert [service.status("GET", "/orders", device) for device in devices] == [200, 200, 200]
    assert service.status("POST", "/sign-out", laptop) == 204
    assert [service.status("GET", "/orders", device) for device in devices] == [401, 401, 200]
    assert [device.refresh() for device in devices] == [False, False, True]


def test_sign_out_without_the_role_is_an_error(realm: Realm, sandbox: Sandbox) -> None:
    realm.add_service_account("without-role")
    service = Service(sandbox, with_issuer(realm.read_guide(sandbox), sign_out={"client_id": "without-role"}))
    device = sign_in(realm)
    assert service.status("POST", "/sign-out", device) == 503
    assert service.status("GET", "/orders", device) == 401
    assert device.refresh()
