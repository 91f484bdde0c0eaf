"""An issuer whose tokens have the claims of a user. A pod serves its discovery document and its JWKS."""

import json
import time

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from harness import manifests
from harness.release import AUDIENCE, Release

PORT = 8000
SERVE = f"""cd /www && mkdir .well-known && printenv DISCOVERY > .well-known/openid-configuration &&
printenv JWKS > jwks.json && exec python3 -m http.server {PORT}"""


class Issuer:
    def __init__(self, release: Release) -> None:
        """Starts the issuer, and makes it the only one in the release's values."""
        namespace = release.namespace
        self.url = f"http://login.{namespace.name}.svc:{PORT}"
        self._key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        jwk = RSAAlgorithm.to_jwk(self._key.public_key(), as_dict=True)
        documents = {
            "DISCOVERY": json.dumps({"issuer": self.url, "jwks_uri": f"{self.url}/jwks.json"}),
            "JWKS": json.dumps({"keys": [jwk | {"alg": "RS256", "kid": "k1"}]}),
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
        return jwt.encode(claims | {"sub": user, "email": f"{user}@example.com"}, self._key, "RS256", {"kid": "k1"})
