"""Validates what users pass to the package."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from functools import lru_cache

_UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
_BEARER = re.compile(r"bearer +(\S+) *", re.IGNORECASE)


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
    found = _BEARER.fullmatch(header)
    return found[1] if found else None


def parse_token(token: str | bytes, claims: object) -> str:
    """Checks the arguments of `check`, and returns the token without a leading "Bearer "."""
    text = token.decode("latin-1") if isinstance(token, bytes) else token
    if not isinstance(text, str):
        raise TypeError("the token must be str or bytes")
    if not isinstance(claims, (dict, Mapping)):
        raise TypeError("the claims must be a mapping: the payload of the verified token")
    return parse_bearer(text) or text
