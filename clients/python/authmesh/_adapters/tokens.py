"""Finds the tokens of a request and chooses one, as forward auth does."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from .._arguments import parse_bearer
from .._claims import Claims
from .._errors import Reason, Refused
from .._stream.table import to_seconds

#: The headers of a request, under their names in a WSGI environment.
Environ = Mapping[str, Any]

_MAX_TOKENS = 4
#: RFC 6750, section 2.1.
_TOKEN = re.compile(r"[\w.~+/-]+=*", re.ASCII)
_BEARER_SCHEME = re.compile(r"(?:^|,)\s*bearer\b\s*\S", re.IGNORECASE)
_CONFLICT = "the request has several tokens"


class Caller:
    """A token of the request. This is no tuple, so that a debug page does not print the token."""

    __slots__ = ("claims", "is_from_cookie", "token")
    #: Set once the token is verified.
    claims: Claims

    def __init__(self, token: str, is_from_cookie: bool = False) -> None:
        self.token = token
        self.is_from_cookie = is_from_cookie


def find_authorization(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """The `Authorization` headers of an ASGI request, joined as WSGI servers do, so that two tokens are rejected."""
    found = None
    for name, value in headers:
        if len(name) == 13 and (name == b"authorization" or name.lower() == b"authorization"):
            found = value if found is None else found + b", " + value
    return found or b""


def find_browser_headers(headers: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    def join(wanted: bytes, separator: bytes) -> str:
        return separator.join(value for name, value in headers if name.lower() == wanted).decode("latin-1")

    return {"HTTP_COOKIE": join(b"cookie", b";"), "HTTP_SEC_WEBSOCKET_PROTOCOL": join(b"sec-websocket-protocol", b",")}


def find_callers(environ: Environ, cookie: str | None, reads_subprotocol: bool) -> list[Caller]:
    """The distinct tokens. One from outside the cookies comes first."""
    header = environ.get("HTTP_AUTHORIZATION", "")
    token = parse_bearer(header)
    if token is None and _BEARER_SCHEME.search(header):
        raise Refused(Reason.MISSING, "its Authorization header is malformed")
    if reads_subprotocol and (offered := _find_in_subprotocols(environ.get("HTTP_SEC_WEBSOCKET_PROTOCOL", ""))):
        if token:
            raise Refused(Reason.INVALID, _CONFLICT)
        token = offered
    callers = [Caller(token)] if token else []
    if cookie:
        values = _find_in_cookies(environ.get("HTTP_COOKIE", ""), cookie)
        callers += [Caller(value, is_from_cookie=True) for value in dict.fromkeys(values) if value != token]
        if len(callers) > _MAX_TOKENS:
            raise Refused(Reason.INVALID, _CONFLICT)
    return callers


def require_valid(callers: Sequence[Caller], errors: Mapping[Caller, Refused]) -> list[Caller]:
    """Tolerates a bad cookie beside a valid token, because signing in again does not remove that of a parent domain."""
    for error in errors.values():
        # A token that could not be verified may be valid.
        if error.status == 503:
            raise error
    valid = [caller for caller in callers if caller not in errors]
    if callers[0] in errors and not (valid and callers[0].is_from_cookie):
        raise errors[callers[0]]
    return valid


def choose(valid: Sequence[Caller]) -> Caller:
    """Chooses among several valid tokens, which must belong to one user."""
    users = [(caller.claims.get("iss"), caller.claims.get("sub")) for caller in valid]
    if users[0][1] is None or users.count(users[0]) < len(users):
        raise Refused(Reason.INVALID, _CONFLICT)
    return max(valid, key=lambda caller: (not caller.is_from_cookie, to_seconds(caller.claims.get("exp")) or math.inf))


def _find_in_subprotocols(header: str) -> str | None:
    offers = [offer.strip(" \t") for offer in header.split(",")]
    tokens = [after for offer, after in zip(offers, [*offers[1:], ""]) if offer.lower() == "bearer"]
    if len(tokens) > 1 or not all(map(_TOKEN.fullmatch, tokens)):
        raise Refused(Reason.INVALID, "one token must follow the subprotocol bearer")
    return tokens[0] if tokens else None


def _find_in_cookies(header: str, wanted: str) -> Iterable[str]:
    """Skips values that cannot be tokens. They belong to other applications, or were emptied by a sign-out."""
    for pair in header.split(";"):
        name, _, value = (part.strip(" \t") for part in pair.partition("="))
        value = value[1:-1] if value[:1] == value[-1:] == '"' else value
        if name == wanted and _TOKEN.fullmatch(value):
            yield value
