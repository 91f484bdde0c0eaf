"""An issuer whose tokens have the claims of a user. A pod serves its discovery document and its JWKS."""

import base64
import json
import time

from harness import manifests
from harness.release import AUDIENCE, Release

PORT = 8000
SERVE = f"""cd /www && mkdir .well-known && printenv DISCOVERY > .well-known/openid-configuration &&
printenv JWKS > jwks.json && exec python3 -m http.server {PORT}"""


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    def __init__(self, release: Release) -> None:
        """Starts the issuer, and makes it the only one in the release's values."""
        self._namespace = namespace = release.namespace
        self.url = f"http://login.{namespace.name}.svc:{PORT}"
        namespace.run("openssl", "genrsa", "-out", "issuer.pem", "2048")
        modulus = self._openssl("rsa", "-in", "issuer.pem", "-noout", "-modulus")
        documents = {
            "DISCOVERY": json.dumps({"issuer": self.url, "jwks_uri": f"{self.url}/jwks.json"}),
            "JWKS": json.dumps({"keys": [{"kty": "RSA", "alg": "RS256", "kid": "k1", "n": modulus, "e": "AQAB"}]}),
        }
        spec = manifests.pod_spec(f"{release.image_repository}-python", ["sh", "-c", SERVE], documents)
        spec["volumes"] = [{"name": "www", "emptyDir": {}}]
        spec["containers"][0] |= {
            "volumeMounts": [{"name": "www", "mountPath": "/www"}],
            "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1},
        }
        service = manifests.headless_service("login", {"app": "login"}, PORT)
        namespace.apply(manifests.deployment("login", spec), service)
        namespace.wait_for_rollout("deployment/login")
        release.values["issuers"] = [{"url": self.url, "audience": AUDIENCE}]
        release.values["config"] = {"danger": {"allow_http": True}}

    def token(self, user: str) -> str:
        now = int(time.time())
        claims = {"iss": self.url, "aud": AUDIENCE, "iat": now, "exp": now + 3600}
        parts = [{"alg": "RS256", "kid": "k1"}, claims | {"sub": user, "email": f"{user}@example.com"}]
        message = ".".join(encode(json.dumps(part).encode()) for part in parts)
        signature = self._openssl("dgst", "-sha256", "-hex", "-sign", "issuer.pem", stdin=message)
        return f"{message}.{signature}"

    def _openssl(self, *arguments: str, stdin: str = "") -> str:
        """Runs a command that prints `NAME=HEX`, and returns the value in base64url."""
        return encode(bytes.fromhex(self._namespace.run("openssl", *arguments, stdin=stdin).split("=")[1]))
