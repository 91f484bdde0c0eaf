"""A sign-out that identifies its target by the verified claims of a caller."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from .._arguments import check_claims, check_flag
from .._claims import Claims
from .._stream.names import to_id

_API_KEYS_SUFFIX = "/api-keys"


class CallerSignOut(NamedTuple):
    kind: Literal["user", "session"]
    claims: Claims
    why: str | None
    tokens_only: bool

    @classmethod
    def parse(
        cls, kind: Literal["user", "session"], claims: Claims, why: str | None, tokens_only: bool
    ) -> CallerSignOut:
        check_claims(claims)
        check_flag("tokens_only", tokens_only)
        if why is not None and not isinstance(why, str):
            raise TypeError("why must be a string")
        return cls(kind, json.loads(json.dumps(claims, default=_to_json)), why, tokens_only)

    @property
    def options(self) -> dict[str, Any]:
        return omit_defaults({"why": self.why, "tokens_only": self.tokens_only})

    def to_target(self) -> dict[str, Any] | None:
        """The arguments of `sign_out` by the standard claims, for the fake. `None` without an ID."""
        standard_id = to_id(self.claims.get("sub" if self.kind == "user" else "sid"))
        if not standard_id or (self.kind == "session" and is_api_key(self.claims)):
            return None
        target = {"subject" if self.kind == "user" else "session": standard_id}
        if isinstance(issuer := self.claims.get("iss"), str):
            # The sessions of an API key's owner are at the issuer without the suffix.
            target["issuer"] = issuer.removesuffix(_API_KEYS_SUFFIX)
        return {**target, **self.options}


def omit_defaults(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None and value is not False}


def is_api_key(claims: Claims) -> bool:
    return str(claims.get("iss")).endswith(_API_KEYS_SUFFIX)


def _to_json(value: object) -> object:
    """A service's own function may add any object to the claims. As an empty one, it cannot pass for an ID."""
    return dict(value) if isinstance(value, Mapping) else {}
