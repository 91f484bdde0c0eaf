"""Reads an application's own tokens for the fake, as a node does. It checks no signature."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._claims import Claims
from ._errors import Reason, Refused
from ._stream.names import IssuerRule, Kind, claim_values, resolve_pointer, to_id
from ._stream.table import to_seconds

_CONDITION = re.compile(r"(!?)(/[^=]+)|(/[^=]+?)(!?)=(.+)")
_REFRESH_TYPES = ("refresh", "refresh_token")
_MAX_TOKEN_LIFETIME = 7 * 24 * 3600


@dataclass(frozen=True)
class OwnTokens:
    """The settings of an issuer with `[issuers.own]`. Name its `subject` and `session` in the fake's `named_claims`.

    The fake does not check `omits`.
    """

    #: The issuer's `url`.
    issuer: str
    #: Without it, the fake ignores `aud`.
    audience: str | None = None
    claim_rules: Sequence[str] = ()
    #: Without them, no token is a refresh token.
    refresh_rules: Sequence[str] = ()
    #: A JSON pointer to the time of issue, for tokens without `iat`.
    issued_at_claim: str = "/iat"
    #: In seconds, and at most 7 days. Without it, the fake accepts any lifetime, but a node's default is 24 hours.
    max_token_lifetime: float | None = None


class _Condition(NamedTuple):
    pointer: str
    #: `None` tests only for presence.
    value: str | None
    is_negated: bool

    @classmethod
    def parse(cls, text: str) -> _Condition:
        if not (found := _CONDITION.fullmatch(text.strip())):
            raise ValueError(
                f'{text!r} is not a claim rule: use "/claim", "!/claim", "/claim=value" or "/claim!=value"'
            )
        return cls(found[2] or found[3], found[5], bool(found[1] or found[4]))

    def holds(self, payload: Claims) -> bool:
        claim = resolve_pointer(payload, self.pointer)
        return (claim is not None and (self.value is None or self.value in claim_values(claim))) != self.is_negated


class OwnIssuer:
    def __init__(self, settings: OwnTokens, named_claims: Mapping[str, str]) -> None:
        if not isinstance(settings, OwnTokens) or not settings.issuer or not settings.issued_at_claim.startswith("/"):
            raise ValueError('own_tokens must look like OwnTokens("orders", issued_at_claim="/nbf")')
        limit = settings.max_token_lifetime
        if limit is not None and not (isinstance(limit, (int, float)) and 0 < limit <= _MAX_TOKEN_LIFETIME):
            raise ValueError("max_token_lifetime must be a positive number of seconds, and at most a node's 7 days")

        self.url = settings.issuer
        self._settings = settings
        self._subject = named_claims.get("subject", "/sub")
        self._session = named_claims.get("session", "/sid")
        self._claim_rules = _parse_rules(settings.claim_rules)
        self._refresh_rules = _parse_rules(settings.refresh_rules)
        #: The issuer as the stream would describe it.
        self.rule = IssuerRule("", [(Kind.SUBJECT, self._subject)], is_own=True)

    def complete(self, payload: Claims) -> dict[str, Any]:
        """Adds the standard claims that the token omits or keeps elsewhere. Raises `Refused` if it cannot."""
        settings = self._settings
        if payload.get("iss") not in (None, self.url):
            raise Refused(Reason.ISSUER, code="wrong_issuer")
        audience = [settings.audience] if settings.audience and payload.get("aud") is None else payload.get("aud")
        if settings.audience and settings.audience not in claim_values(audience):
            raise Refused(Reason.INVALID, "it is for another audience", code="wrong_audience")

        time_pointer = settings.issued_at_claim if payload.get("iat") is None else "/iat"
        lifetime = _read_time(payload, "/exp") - _read_time(payload, time_pointer)
        if settings.max_token_lifetime is not None and lifetime > settings.max_token_lifetime:
            raise Refused(Reason.LIFETIME, "it exceeds max_token_lifetime", code="lifetime_too_long")

        if not (user := to_id(resolve_pointer(payload, self._subject))):
            raise _refuse_claim(payload, self._subject)
        session = resolve_pointer(payload, self._session)
        if session is not None and to_id(session) is None:
            raise _refuse_claim(payload, self._session)
        added = {"iss": self.url, "aud": audience, "sub": user, "iat": resolve_pointer(payload, time_pointer)}
        return {**payload, **added, "sid": to_id(payload.get("sid") if session is None else session)}

    def check_kind(self, payload: Claims, is_refresh: bool) -> None:
        """A token that meets the rules of both kinds passes as neither."""
        wrong_type = Refused(Reason.INVALID, "its type is not accepted here", code="wrong_type")
        says_refresh = any(str(payload.get(name)).lower() in _REFRESH_TYPES for name in ("type", "token_type"))
        as_access = wrong_type if says_refresh else _find_violation(self._claim_rules, payload)
        as_refresh = _find_violation(self._refresh_rules, payload) if self._refresh_rules else wrong_type
        as_wanted, as_other = (as_refresh, as_access) if is_refresh else (as_access, as_refresh)
        if error := wrong_type if as_other is None else as_wanted:
            raise error


def _read_time(payload: Claims, pointer: str) -> float:
    if (seconds := to_seconds(resolve_pointer(payload, pointer))) is None:
        raise _refuse_claim(payload, pointer)
    return seconds


def _find_violation(rules: list[list[_Condition]], payload: Claims) -> Refused | None:
    for rule in rules:
        if not any(condition.holds(payload) for condition in rule):
            return _refuse_claim(payload, *(condition.pointer for condition in rule))
    return None


def _parse_rules(rules: Sequence[str]) -> list[list[_Condition]]:
    if isinstance(rules, str):
        raise TypeError('the rules must be a list, such as ["/token_type=access"]')
    return [[_Condition.parse(text) for text in rule.split(" or ")] for rule in rules]


def _refuse_claim(payload: Claims, *pointers: str) -> Refused:
    problem = "missing" if all(resolve_pointer(payload, pointer) is None for pointer in pointers) else "wrong"
    return Refused(Reason.INVALID, f"the claim {' or '.join(pointers)} is {problem}", code=f"{problem}_claim")
