"""Follows docs/start/fastapi-keycloak.md. Only the ports differ from the page."""

import json
import os
import re
import shutil
from pathlib import Path

from harness import programs
from harness.manual import DOCS, REPOSITORY, read_block
from harness.processes import Sandbox, pick_port
from harness.waiting import assert_eventually
from harness.web import Client
from keycloak.server import JAVA_OPTIONS, NEWEST

PAGE = "start/fastapi-keycloak.md"


def create_project(sandbox: Sandbox) -> Sandbox:
    """Returns a folder next to the clone. It has its own Keycloak, which writes into its installation."""
    (sandbox.folder / "authmesh").symlink_to(REPOSITORY)
    keycloak = sandbox.folder / "orders/keycloak"
    shutil.copytree(programs.install_keycloak(NEWEST).parents[1], keycloak, ignore=shutil.ignore_patterns("data"))
    sandbox.callback(shutil.rmtree, keycloak)
    return sandbox.enter_context(Sandbox(keycloak.parent))


def test_guide_checks_roles_and_signs_out(sandbox: Sandbox) -> None:
    for program in ("curl", "jq"):
        programs.find(program)
    project = create_project(sandbox)
    (project.folder / "authmesh").symlink_to(Path(os.environ["AUTHMESH_BIN"]).resolve())
    ports = {example: str(pick_port()) for example in ("8080", "8400", "8500", "8600", "8000")}

    def localize(text: str) -> str:
        return re.sub("|".join(ports), lambda port: ports[port[0]], text)

    def read_commands(part: str) -> list[str]:
        # The realm names a port too, so Keycloak imports the project's copy.
        commands = read_block(PAGE, "sh", part).replace("../authmesh/docs/tutorial/", "")
        return ["bash", "-e", "-c", localize(commands)]

    def start(program: str, ready_url: str, **environment: str) -> None:
        path = f"{project.folder}:{os.environ['PATH']}"
        process = project.start(program, read_commands(program), PATH=path, **environment)
        process.wait_until(lambda: Client().get(localize(ready_url)).ok)

    project.write("acme-realm.json", localize((DOCS / "tutorial/acme-realm.json").read_text()))
    project.write("authmesh.toml", localize(read_block(PAGE, "toml", "[[issuers]]")))
    project.write("main.py", read_block(PAGE, "python", "FastAPI("))
    start("kc.sh", "http://localhost:8080/realms/acme", JAVA_OPTS_APPEND=JAVA_OPTIONS)
    start(
        "serve",
        "http://127.0.0.1:8400/readyz",
        AUTHMESH_SERVER_LISTEN=localize("127.0.0.1:8400"),
        AUTHMESH_ADMIN_LISTEN=localize("127.0.0.1:8500"),
    )
    start("uvicorn", "http://127.0.0.1:8000/ready")

    assert project.run(read_commands("call alice")).stdout == read_block(PAGE, "text", "invalid_grant")

    bob = {"Authorization": f"Bearer {json.loads((project.folder / 'bob.json').read_text())['access_token']}"}
    orders = localize("http://127.0.0.1:8000/orders")
    assert Client().get(orders, headers=bob).status_code == 200
    project.run(read_commands("openid-connect/logout"))
    assert_eventually(lambda: Client().get(orders, headers=bob).status_code, 401)


def test_chart_accepts_the_values_of_the_guide(sandbox: Sandbox) -> None:
    sandbox.write("values.yaml", read_block(PAGE, "yaml", "services:"))
    helm = programs.install_from_conda("helm4")
    options = ["--namespace=auth", "--kube-version=1.30.0", "--values=values.yaml"]
    manifests = sandbox.run([helm, "template", "authmesh", REPOSITORY / "helm/authmesh", *options]).stdout
    assert "authmesh-service-orders" in manifests
    assert "orders=acme-services" in manifests
    assert "name: authmesh-logout" in manifests
