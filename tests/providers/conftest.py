"""Options and fixtures for the scenarios of all providers."""

import os
from collections.abc import Iterator

import pytest

from harness import programs
from harness.nodes import Cluster
from harness.processes import Sandbox
from harness.web import Certificates, create_certificates
from keycloak.realm import Realm
from keycloak.server import VERSIONS, Keycloak, start_keycloak


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record", action="store_true", help="rewrite the recordings instead of running the scenarios")


def pytest_sessionstart() -> None:
    if not os.path.isfile(os.environ.get("AUTHMESH_BIN", "")):
        pytest.exit("set AUTHMESH_BIN to the authmesh binary, or run `cargo xtask providers`", programs.UNUSABLE)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    items[:] = [item for item in items if bool(item.get_closest_marker("record")) == config.getoption("record")]


@pytest.fixture
def sandbox(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    """For the processes of one scenario."""
    with Sandbox(tmp_path_factory.mktemp("scenario")) as sandbox:
        print(f"Configurations and logs are in {sandbox.folder}")
        yield sandbox


@pytest.fixture(scope="module")
def module_sandbox(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sandbox]:
    """For the processes that the scenarios of one file share."""
    with Sandbox(tmp_path_factory.mktemp("module")) as sandbox:
        yield sandbox


@pytest.fixture(scope="session")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return create_certificates(Sandbox(tmp_path_factory.mktemp("certificates")))


@pytest.fixture(scope="session", params=VERSIONS)
def keycloak(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, certificates: Certificates
) -> Iterator[Keycloak]:
    """pytest sorts the scenarios by version, so each version starts once, and only one runs at a time."""
    with Sandbox(tmp_path_factory.mktemp("keycloak")) as sandbox:
        yield start_keycloak(sandbox, certificates, request.param)


@pytest.fixture(scope="module")
def realm(keycloak: Keycloak) -> Iterator[Realm]:
    """Creating a realm takes seconds, so the scenarios of a file share one. Each scenario has its own users."""
    realm = Realm(keycloak)
    yield realm
    realm.call_admin("DELETE", "")


@pytest.fixture
def cluster(realm: Realm, sandbox: Sandbox) -> Cluster:
    """With the configuration of docs/providers/keycloak.md."""
    return Cluster(sandbox, realm.read_guide(sandbox))
