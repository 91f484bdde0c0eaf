"""Reads JWTs without verifying them, and signs DPoP proofs (RFC 9449)."""

import hashlib
import time
import uuid
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm
from jwt.utils import base64url_encode


def read_header(token: str) -> Any:
    return jwt.get_unverified_header(token)


def read_claims(token: str) -> Any:
    return jwt.decode(token, options={"verify_signature": False})


class ProofKey:
    """The key to which a client's tokens are bound."""

    def __init__(self) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())

    def sign_proof(self, method: str, url: str, access_token: str | None = None) -> str:
        claims = {"jti": str(uuid.uuid4()), "htm": method, "htu": url, "iat": int(time.time())}
        if access_token:
            claims["ath"] = base64url_encode(hashlib.sha256(access_token.encode()).digest()).decode()
        jwk = ECAlgorithm.to_jwk(self._key.public_key(), as_dict=True)
        return jwt.encode(claims, self._key, "ES256", {"typ": "dpop+jwt", "jwk": jwk})
