"""The scopes and claims that a route requires. Claims match as on the routes of a node."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from .._arguments import parse_scopes
from .._claims import Claims, NodeClaims, require_scopes
from .._errors import Reason, Refused
from .._stream.names import claim_values
from .options import Options


@dataclass(frozen=True)
class Requirements:
    scopes: tuple[str, ...] = ()
    #: Each of these claims must have one of its values.
    claims: tuple[tuple[str, frozenset[str]], ...] = ()

    @classmethod
    def parse(cls, options: Options) -> Requirements:
        any_of = _parse_claims("claims", options.get("claims", {}))
        all_of = _parse_claims("claims_all", options.get("claims_all", {}))
        if "roles_all" in options:
            all_of.append(("roles", _parse_values("roles_all", options["roles_all"])))
        if "roles_any" in options:
            any_of.append(("roles", _parse_values("roles_any", options["roles_any"])))
        any_of += [(name, frozenset([value])) for name, values in all_of for value in values]
        return cls(parse_scopes(options.get("scopes", ())), tuple(any_of))

    def __bool__(self) -> bool:
        return bool(self.scopes or self.claims)

    def __add__(self, other: Requirements) -> Requirements:
        return Requirements(tuple(dict.fromkeys(self.scopes + other.scopes)), self.claims + other.claims)

    def check(self, claims: Claims) -> None:
        if self.scopes:
            require_scopes(claims, self.scopes)
        for name, values in self.claims:
            source = claims.named if type(claims) is NodeClaims and name in claims.named else claims
            if values.isdisjoint(_to_strings(source.get(name))):
                raise Refused(Reason.INSUFFICIENT_SCOPE, f"the claim {name} does not match", code="insufficient_claims")


def _parse_claims(option: str, claims: object) -> list[tuple[str, frozenset[str]]]:
    if not isinstance(claims, Mapping) or not all(isinstance(name, str) for name in claims):
        raise TypeError(f'{option} must map names to values, such as {{"tenant": "acme"}}')
    return [
        (name, _parse_values(f"{option}[{name!r}]", [values] if isinstance(values, (str, int)) else values))
        for name, values in claims.items()
    ]


def _parse_values(option: str, values: object) -> frozenset[str]:
    if (
        isinstance(values, (str, bytes, Mapping))
        or not isinstance(values, Collection)
        or not all(isinstance(value, (str, int)) for value in values)
    ):
        raise TypeError(f'{option} must be a list of strings, integers or booleans, such as ["admin"]')
    if not values:
        raise ValueError(f"{option} is empty: list the required values, or omit it")
    return frozenset(claim_values(list(values)))


def _to_strings(claim: object) -> list[str]:
    elements = claim if isinstance(claim, (list, tuple)) else [claim]
    return claim_values(claim) + [json.dumps(value) for value in elements if isinstance(value, float)]
