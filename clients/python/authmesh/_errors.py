"""The exceptions of the package."""

from __future__ import annotations

import enum
from collections.abc import Sequence


class Reason(str, enum.Enum):
    """Why a token was rejected. Each member is equal to its name in lower case."""

    REVOKED = "revoked"
    ISSUER = "issuer"
    LIFETIME = "lifetime"
    INVALID = "invalid"
    MISSING = "missing"
    BLIND = "blind"
    UNAVAILABLE = "unavailable"
    INSUFFICIENT_SCOPE = "insufficient_scope"
    CLOSED = "closed"

    def __str__(self) -> str:
        return self.value

    @property
    def description(self) -> str:
        """A sentence that may be sent to the caller."""
        return _DESCRIPTIONS[self]


_DESCRIPTIONS = {
    Reason.REVOKED: "the token is revoked",
    Reason.ISSUER: "authmesh does not know the issuer",
    Reason.LIFETIME: "the token is valid for longer than revocations are kept",
    Reason.INVALID: "the token is invalid or has expired",
    Reason.MISSING: "the request has no bearer token",
    Reason.BLIND: "revocations may be missing",
    Reason.UNAVAILABLE: "the token cannot be verified at the moment",
    Reason.INSUFFICIENT_SCOPE: "the token lacks a required scope",
    Reason.CLOSED: "the service has closed its connection to authmesh",
}


class AuthmeshError(Exception):
    """The base class of this package's exceptions."""


class SetupError(AuthmeshError, RuntimeError):
    """The revocations cannot be loaded, and waiting will not help: an address, a certificate or the secret is wrong."""


class Refused(AuthmeshError):
    """The token must not be accepted. Respond with `status` and `headers`."""

    reason: Reason
    #: The node's reason, such as "expired", or "insufficient_claims". Otherwise equal to `reason`.
    code: str
    status: int
    headers: dict[str, str]

    def __init__(self, reason: Reason | str, detail: str = "", *, scopes: Sequence[str] = (), code: str = "") -> None:
        """`detail` is added to the message, but never to a header. `scopes` are those that the route requires."""
        self.reason = Reason(reason)
        self.code = code or self.reason.value
        self._detail = detail
        # pickle and Celery rebuild an exception from its `args`.
        super().__init__(self.reason.value, detail)
        if self.reason in (Reason.BLIND, Reason.UNAVAILABLE, Reason.CLOSED):
            self.status, self.headers = 503, {"Retry-After": "1"}
        elif self.reason is Reason.INSUFFICIENT_SCOPE:
            challenge = 'Bearer error="insufficient_scope"' + (f', scope="{" ".join(scopes)}"' if scopes else "")
            self.status, self.headers = 403, {"WWW-Authenticate": challenge}
        elif self.reason is Reason.MISSING:
            # A request without a token gets no error code (RFC 6750, section 3.1).
            self.status, self.headers = 401, {"WWW-Authenticate": "Bearer"}
        else:
            challenge = f'Bearer error="invalid_token", error_description="{self.reason.description}"'
            self.status, self.headers = 401, {"WWW-Authenticate": challenge}

    def __str__(self) -> str:
        return f"{self.reason.description}: {self._detail}" if self._detail else self.reason.description
