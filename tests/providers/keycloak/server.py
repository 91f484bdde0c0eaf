"""Runs Keycloak and calls its admin API."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import requests

from harness import programs
from harness.processes import Sandbox, pick_port
from harness.web import Certificates, Client, bearer, require_success

NEWEST = "26.7.3"
# This version sends only one logout token when several sessions of a user end together.
OLDEST = "26.4.0"
VERSIONS = [NEWEST, OLDEST]
# The secret of every client.
SECRET = "only-for-this-test"
# In a run this short, the optimizing compiler costs more CPU time than it saves.
JAVA_OPTIONS = "-XX:TieredStopAtLevel=1"


@dataclass(frozen=True)
class Keycloak:
    version: str
    # Host and port.
    server: str
    authority: Path

    def request_token(self, realm: str, client_id: str, secret: str = SECRET) -> requests.Response:
        """Requests an access token for a client's service account."""
        url = f"https://{self.server}/realms/{realm}/protocol/openid-connect/token"
        return Client(self.authority).post(url, {"grant_type": "client_credentials"}, auth=(client_id, secret))

    def call_admin(self, method: str, path: str, body: Any = None) -> requests.Response:
        """Sends a request that must succeed. `path` is relative to /admin/realms."""
        # A token lacks the roles for realms that were created after it, so each request gets a new one.
        headers = bearer(require_success(self.request_token("master", "setup")).json()["access_token"])
        url = f"https://{self.server}/admin/realms{path}"
        return require_success(Client(self.authority).request(method, url, json=body, headers=headers))


def start_keycloak(sandbox: Sandbox, certificates: Certificates, version: str) -> Keycloak:
    port = pick_port()
    options = {
        "db": "dev-mem",
        "http-host": "127.0.0.1",
        # Development mode always listens for plain HTTP too.
        "http-port": pick_port(),
        "https-port": port,
        "https-certificate-file": certificates.certificate,
        "https-certificate-key-file": certificates.key,
        "bootstrap-admin-client-id": "setup",
        "bootstrap-admin-client-secret": SECRET,
    }
    arguments = [f"--{name}={value}" for name, value in options.items()]
    process = sandbox.start(
        "keycloak",
        [programs.install_keycloak(version), "start-dev", *arguments],
        JAVA_OPTS_APPEND=JAVA_OPTIONS,
    )
    keycloak = Keycloak(version, f"localhost:{port}", certificates.authority)
    process.wait_until(lambda: keycloak.request_token("master", "setup").ok)
    return keycloak
