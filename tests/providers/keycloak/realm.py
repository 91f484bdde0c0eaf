"""A realm as in section 1 of docs/providers/keycloak.md, and the configuration of section 2."""

import uuid
from dataclasses import dataclass
from typing import Any

import requests

from harness.manual import Config, merge, read_config, with_issuer
from harness.processes import Sandbox, pick_port
from harness.web import Client
from keycloak.server import SECRET, Keycloak

AUDIENCE = "acme-services"
PASSWORD = "correct horse battery"
# Never requested: a browser reads the authorization code from the redirect.
CALLBACK = "http://127.0.0.1:1/callback"


@dataclass(frozen=True)
class User:
    name: str
    # The `sub` of the user's tokens.
    id: str


class Realm:
    """`origin` is the public URL in the realm's tokens. By default, it is the loopback URL of Keycloak."""

    def __init__(self, keycloak: Keycloak, name: str | None = None, origin: str | None = None) -> None:
        self.keycloak = keycloak
        self.name = name or f"acme-{uuid.uuid4().hex[:8]}"
        self.origin = origin or f"https://{keycloak.server}"
        self.issuer = f"{self.origin}/realms/{self.name}"
        self.endpoints = f"{self.issuer}/protocol/openid-connect"
        settings = {
            "realm": self.name,
            "enabled": True,
            "accessTokenLifespan": 3600,
            "organizationsEnabled": True,
            "attributes": {"frontendUrl": origin} if origin else {},
            # The default hash is slow on purpose.
            "passwordPolicy": "hashAlgorithm(pbkdf2-sha256) and hashIterations(1)",
        }
        keycloak.call_admin("POST", "", settings)
        # Keycloak's admin API identifies a client by a UUID.
        self.web_uuid = self._add_web_client()
        self.api_uuid = self.add_service_account(AUDIENCE)
        self._allow_sign_outs(self.add_service_account("authmesh-sign-out"))

    def call_admin(self, method: str, path: str, body: Any = None) -> requests.Response:
        return self.keycloak.call_admin(method, f"/{self.name}{path}", body)

    def create(self, path: str, body: Any) -> str:
        """Returns the ID of the new object."""
        return self.call_admin("POST", path, body).headers["Location"].rsplit("/", 1)[1]

    def add_service_account(self, client_id: str) -> str:
        return self.create("/clients", {"clientId": client_id, "secret": SECRET, "serviceAccountsEnabled": True})

    def add_user(self) -> User:
        name = f"user-{uuid.uuid4().hex[:8]}"
        profile = {"username": name, "firstName": "A", "lastName": "B", "email": f"{name}@example.com"}
        credentials = [{"type": "password", "value": PASSWORD}]
        account = {"enabled": True, "emailVerified": True, "credentials": credentials}
        return User(name, self.create("/users", profile | account))

    def add_organization(self, name: str, member: User, with_id: bool) -> None:
        """The claim `organization` is a list of names. `with_id` makes it an object, for the whole realm."""
        organization = self.create("/organizations", {"name": name, "domains": [{"name": f"{name}.example"}]})
        self.call_admin("POST", f"/organizations/{organization}/members", member.id)
        scopes = self.call_admin("GET", "/client-scopes").json()
        scope = next(scope for scope in scopes if scope["name"] == "organization")
        mapper = next(one for one in scope["protocolMappers"] if "organization-membership" in one["protocolMapper"])
        mapper["config"]["addOrganizationId"] = str(with_id).lower()
        self.call_admin("PUT", f"/client-scopes/{scope['id']}/protocol-mappers/models/{mapper['id']}", mapper)

    def grant_client_role(self, user_id: str, client_uuid: str, name: str) -> None:
        role = self.call_admin("GET", f"/clients/{client_uuid}/roles/{name}").json()
        self.call_admin("POST", f"/users/{user_id}/role-mappings/clients/{client_uuid}", [role])

    def create_http_client(self) -> Client:
        return Client(self.keycloak.authority, {self.origin: f"https://{self.keycloak.server}"})

    def update_web_client(self, changes: dict[str, Any]) -> None:
        """Sends the whole client, because a partial update turns front-channel logout on in Keycloak 26.4.0."""
        path = f"/clients/{self.web_uuid}"
        self.call_admin("PUT", path, merge(self.call_admin("GET", path).json(), changes))

    def assign_logout_port(self) -> int:
        """Lets Keycloak post its logout tokens to a new port.

        With the port of an earlier node, Keycloak may use a dead keep-alive connection, and it does not retry.
        """
        port = pick_port()
        attributes = {
            "backchannel.logout.url": f"http://127.0.0.1:{port}/backchannel-logout",
            "backchannel.logout.session.required": "true",
        }
        self.update_web_client({"attributes": attributes})
        return port

    def read_config(self, part: str) -> Config:
        """Returns the guide's block that contains `part`, with the names of this realm."""
        names = {"sso.example.com": self.keycloak.server, 'realm = "acme"': f'realm = "{self.name}"'}
        return read_config("providers/keycloak.md", part, names)

    def read_guide(self, sandbox: Sandbox) -> Config:
        """Returns the configuration of section 2 for this realm, and writes the secrets that the guide names."""
        for name in ("sign-out-secret", "introspection-secret"):
            sandbox.write(name, SECRET)
        config = self.read_config("[issuers.logout]")
        config = merge(config, {"logout": {"listen": f"127.0.0.1:{self.assign_logout_port()}"}})
        return with_issuer(config, http={"ca_file": str(self.keycloak.authority)})

    def _add_web_client(self) -> str:
        audience = {
            "name": "audience",
            "protocol": "openid-connect",
            "protocolMapper": "oidc-audience-mapper",
            "config": {
                "included.custom.audience": AUDIENCE,
                "access.token.claim": "true",
                "introspection.token.claim": "true",
            },
        }
        client = {"clientId": "web", "publicClient": True, "redirectUris": [CALLBACK], "frontchannelLogout": False}
        return self.create("/clients", client | {"protocolMappers": [audience]})

    def _allow_sign_outs(self, client_uuid: str) -> None:
        account = self.call_admin("GET", f"/clients/{client_uuid}/service-account-user").json()["id"]
        management = self.call_admin("GET", "/clients?clientId=realm-management").json()[0]["id"]
        self.grant_client_role(account, management, "manage-users")
