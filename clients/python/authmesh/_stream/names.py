"""Computes the scope names of a token: the keyed hashes under which it can be revoked."""

from __future__ import annotations

import base64
import enum
import hashlib
import hmac
import json
import math
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

_NAME_BYTES = 16
#: The longest ID that a node revokes.
_MAX_ID_BYTES = 1024


class Kind(enum.IntEnum):
    """What a revocation identifies its tokens by. docs/design/protocol/followers.md specifies the numbers."""

    TOKEN = 1
    JWT_ID = 2
    SESSION = 3
    SUBJECT = 4
    CLIENT = 5
    KEY = 6
    ISSUER = 7
    CLAIM = 10


class IssuerRule(NamedTuple):
    """An issuer that the nodes accept."""

    #: A regular expression for the whole `iss`.
    pattern: str
    #: Other claims that hold a session, subject or client ID, as pairs of `Kind` and JSON pointer.
    extra_claims: Sequence[tuple[int, str]]
    #: Whether revocations may spell the issuer with or without a trailing slash.
    ignores_slash: bool = False
    #: Whether an application signs these tokens itself. A named subject then replaces `sub`.
    is_own: bool = False

    @property
    def user_pointer(self) -> str:
        return next((pointer for kind, pointer in self.extra_claims if kind == Kind.SUBJECT), "/sub")

    def find_problem(self, claims: Mapping[str, Any]) -> str | None:
        """Why a sign-out could miss an application's own token with these claims."""
        if not self.is_own:
            return None
        if not to_id(resolve_pointer(claims, self.user_pointer)):
            return f"the claims need the user's ID at {self.user_pointer}, as a string or an integer"
        issued_at = claims.get("iat")
        if isinstance(issued_at, bool) or not isinstance(issued_at, (int, float)) or not abs(issued_at) < math.inf:
            return "the claims need iat, the Unix time at which the token was issued"
        return None


def scope_names(
    key: bytes, rule: IssuerRule, pointers: Iterable[str], token: str, claims: Mapping[str, Any]
) -> frozenset[str] | None:
    """`pointers` locate the claims by which tokens have been revoked.

    Returns `None` if the token is not a JWT, or has an ID that cannot be revoked.
    """
    signed_part = token.rpartition(".")[0]
    try:
        header = json.loads(decode_base64url(signed_part.partition(".")[0]))
    except (ValueError, RecursionError):
        return None
    if not isinstance(header, dict) or rule.find_problem(claims):
        return None

    payload = unverified_claims(token) or {}
    claims = fill_missing(claims, payload)
    ids = [*_ids(rule, claims), (Kind.KEY, header.get("kid"))]
    if any(value is not None and to_id(value) is None for _, value in ids):
        return None

    # A service may have replaced a claim. Operators revoke the payload's value, and the service may revoke its own.
    ids += _ids(rule, payload)
    if any(_is_too_long(value) for _, value in ids):
        return None
    scopes: set[tuple[int, str | bytes]] = {(kind, text) for kind, value in ids if (text := to_id(value)) is not None}
    scopes |= {(Kind.TOKEN, hashlib.sha256(_encode(signed_part)).digest()), (Kind.ISSUER, "")}
    for pointer in pointers:
        values = (value for source in (claims, payload) for value in claim_values(resolve_pointer(source, pointer)))
        scopes |= {(Kind.CLAIM, _frame(pointer, value)) for value in values}

    issuer: str = claims["iss"]
    spellings = [issuer]
    if rule.ignores_slash:
        spellings.append(issuer[:-1] if issuer.endswith("/") else issuer + "/")
    framed = (_frame(bytes([kind]), spelling, value) for spelling in spellings for kind, value in scopes)
    digests = (hmac.new(key, parts, "sha256").digest()[:_NAME_BYTES] for parts in framed)
    return frozenset(base64.urlsafe_b64encode(digest).rstrip(b"=").decode() for digest in digests)


def unverified_claims(token: str) -> Mapping[str, Any] | None:
    """The payload of a JWT, or `None` for any other token. It must never be a reason to accept the token."""
    try:
        _, payload, _ = token.split(".")
        claims = json.loads(decode_base64url(payload))
    except (ValueError, RecursionError):
        return None
    return claims if isinstance(claims, dict) else None


def fill_missing(claims: Any, payload: Any) -> Any:
    """Adds what only the token's payload has, because a service may pass on only the claims that it uses."""
    if isinstance(claims, Mapping) and isinstance(payload, Mapping):
        return {**payload, **{name: fill_missing(value, payload.get(name)) for name, value in claims.items()}}
    return payload if claims is None else claims


def to_id(value: object) -> str | None:
    """The string by which an ID is revoked, or `None` if the value is neither a string nor an integer."""
    # JSON does not tell 42.0 from 42. Parsing may have rounded a larger float.
    if isinstance(value, float) and value.is_integer() and abs(value) < 2**53:
        value = int(value)
    if isinstance(value, int) and not isinstance(value, bool):
        return str(int(value))
    return value if isinstance(value, str) else None


def has_revocable_ids(claims: Mapping[str, Any], named_claims: Mapping[str, str] | None = None) -> bool:
    """`named_claims` maps names to JSON pointers."""
    ids = [value for _, value in _standard_ids(claims) if value is not None]
    pointers = [pointer for name, pointer in (named_claims or {}).items() if name in ("subject", "session", "client")]
    named_ids = [resolve_pointer(claims, pointer) for pointer in pointers]
    return all(to_id(value) is not None for value in ids) and not any(map(_is_too_long, ids + named_ids))


def _is_too_long(value: object) -> bool:
    return len(_encode(to_id(value) or "")) > _MAX_ID_BYTES


def claim_values(claim: object) -> list[str]:
    """The values by which a claim can be revoked: the claim itself, the elements of a list, or an object's keys."""
    if isinstance(claim, Mapping):
        return [name for name, value in claim.items() if value is not None and value is not False]
    elements = claim if isinstance(claim, (list, tuple)) else [claim]
    # `int` includes the booleans.
    return [
        value if isinstance(value, str) else json.dumps(value) for value in elements if isinstance(value, (str, int))
    ]


def decode_base64url(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def _ids(rule: IssuerRule, claims: Mapping[str, Any]) -> list[tuple[int, object]]:
    return [
        *_standard_ids({**claims, "sub": resolve_pointer(claims, rule.user_pointer)} if rule.is_own else claims),
        *((kind, resolve_pointer(claims, pointer)) for kind, pointer in rule.extra_claims),
    ]


def _standard_ids(claims: Mapping[str, Any]) -> list[tuple[int, object]]:
    client = claims.get("client_id")
    return [
        (Kind.JWT_ID, claims.get("jti")),
        (Kind.SESSION, claims.get("sid")),
        (Kind.SUBJECT, claims.get("sub")),
        (Kind.CLIENT, claims.get("azp") if client is None else client),
    ]


def resolve_pointer(value: object, pointer: str) -> object:
    """The value at a JSON pointer (RFC 6901), or `None`."""
    for part in pointer.split("/")[1:]:
        name = part.replace("~1", "/").replace("~0", "~")
        if isinstance(value, Mapping):
            value = value.get(name)
        elif isinstance(value, (list, tuple)) and re.fullmatch("0|[1-9][0-9]*", name) and int(name) < len(value):
            value = value[int(name)]
        else:
            return None
    return value


def _frame(*parts: str | bytes) -> bytes:
    """Concatenates the parts, each after its length in 8 bytes."""
    return b"".join(len(part).to_bytes(8, "big") + part for part in map(_encode, parts))


def _encode(part: str | bytes) -> bytes:
    return part if isinstance(part, bytes) else part.encode(errors="surrogatepass")
