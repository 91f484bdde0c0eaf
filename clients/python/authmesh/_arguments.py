"""Validates what users pass to the package."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import NamedTuple

_UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
#: RFC 6749, section 3.3.
_SCOPE = re.compile(r"[!#-\[\]-~]+")
_VISIBLE_ASCII = bytes(range(ord("!"), ord("~") + 1))
_MAX_TOKEN_BYTES = 256 * 1024


class Policy(NamedTuple):
    """How fresh a result must be."""

    #: In seconds.
    max_blind_time: float
    max_age_ms: int | None


@lru_cache(maxsize=64)
def parse_policy(when_blind: str, max_age: float | None) -> Policy:
    if max_age is not None and not 0 <= max_age < math.inf:
        raise ValueError("max_age must be a number of seconds")
    return Policy(parse_when_blind(when_blind), None if max_age is None else int(max_age * 1000))


def parse_scopes(scopes: Collection[str]) -> tuple[str, ...]:
    # An iterator would be empty, and so require nothing, at its second use.
    if isinstance(scopes, str) or not isinstance(scopes, Collection):
        raise TypeError('scopes must be a list, such as ["refunds"]')
    names = tuple(scopes)
    for name in names:
        if not _SCOPE.fullmatch(name):
            raise ValueError(f"{name!r} is not a scope: use visible ASCII without spaces, quotes and backslashes")
    return names


@lru_cache(maxsize=64)
def parse_when_blind(when_blind: str) -> float:
    """For how many seconds tokens are accepted while revocations may be missing (while the mesh is "blind")."""
    found = re.fullmatch("deny|serve(?: ([0-9]+)(ms|s|m|h))?", when_blind)
    if not found:
        raise ValueError(f'when_blind is {when_blind!r}: use "serve", "serve 5m" or "deny"')
    if found[1]:
        return int(found[1]) * _UNITS[found[2]]
    return 0 if when_blind == "deny" else math.inf


def parse_bearer(header: str) -> str | None:
    """The token in an `Authorization` header, if its scheme is Bearer."""
    scheme, _, rest = header.partition(" ")
    token = rest.strip(" ")
    return token if token and " " not in token and "\t" not in token and scheme.lower() == "bearer" else None


def parse_token(token: str | bytes) -> str:
    """Returns the token without a leading "Bearer "."""
    text = token.decode("latin-1") if isinstance(token, bytes) else token
    if not isinstance(text, str):
        raise TypeError("the token must be str or bytes")
    return (parse_bearer(text) or text) if " " in text else text


def check_claims(claims: object) -> None:
    if not isinstance(claims, (dict, Mapping)):
        raise TypeError("the claims must be a mapping: the payload of the verified token")


def check_flag(name: str, value: object) -> None:
    if not isinstance(value, bool):
        raise TypeError(f"{name} must be True or False")


def is_bearer_token(token: str) -> bool:
    return 0 < len(token) <= _MAX_TOKEN_BYTES and token.isascii() and not token.encode().translate(None, _VISIBLE_ASCII)
