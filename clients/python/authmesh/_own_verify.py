"""Runs a service's own function that verifies a token, and interprets its exceptions."""

from __future__ import annotations

import asyncio
import inspect
import logging
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Union

from ._arguments import check_claims
from ._claims import Claims, reject_bound
from ._errors import Reason, Refused
from ._stream.reporter import Reporter

#: Verifies the signature, expiry, issuer and audience. Returns the claims, and raises if the token is invalid.
Verify = Callable[[str], Claims]
#: Like `Verify`, but it may also be a coroutine function.
AsyncVerify = Callable[[str], Union[Claims, Awaitable[Claims]]]

_MAX_CAUSE_DEPTH = 8
_MAX_MESSAGE_LENGTH = 300
#: Shorter parts of a token are no secret, and removing them would garble a message.
_MIN_SECRET_LENGTH = 8
#: The base classes with which PyJWT, Authlib, joserfc, python-jose and web frameworks reject a token.
_VERDICT_CLASS = re.compile("InvalidTokenError|JoseError|JWTError|HTTPException")
#: Their subclasses that a missing cryptography library or a wrong key also causes.
_SETUP_CLASS = re.compile("Algorithm|Key")

_logger = logging.getLogger("authmesh")


class OwnVerify:
    """Returns the function's claims, or raises `Refused`."""

    def __init__(self, function: AsyncVerify, reporter: Reporter, *, is_fallback: bool = False) -> None:
        self._function = function
        self._reporter = reporter
        self._is_fallback = is_fallback
        self._name = "fallback" if is_fallback else "verify"

    def call(self, token: str) -> Claims:
        with self._translate_errors(token):
            claims = self._function(token)
        if inspect.isawaitable(claims):
            raise TypeError(f"this call cannot wait for a coroutine: {self._name} must be an ordinary function")
        return _validate(claims)

    async def call_async(self, token: str, to_thread: Callable[[AsyncVerify, str], Awaitable[Any]]) -> Claims:
        with self._translate_errors(token):
            if inspect.iscoroutinefunction(self._function):
                result = self._function(token)
            else:
                # The function may fetch the JWKS, which would block the event loop.
                result = await to_thread(self._function, token)
            claims: Claims = await result if inspect.isawaitable(result) else result
        return _validate(claims)

    @contextmanager
    def _translate_errors(self, token: str) -> Iterator[None]:
        try:
            yield
        except (Refused, NameError, ImportError):
            # No token can cause a NameError or an ImportError. They are bugs, which a 401 would hide.
            raise
        except Exception as error:
            causes = list(_causes(error))
            # A 401 would make clients discard a valid token.
            is_undecided = any(isinstance(cause, (OSError, asyncio.TimeoutError)) for cause in causes)
            if not is_undecided and _is_verdict(error):
                # Only the type, because the message could contain a claim.
                _logger.debug("%s raised %s", self._name, type(error).__name__)
            else:
                description = ", caused by ".join(_describe(cause, token) for cause in causes)
                self._reporter.warn(type(error).__name__, f"{self._name} raised {description}")
                # A fallback runs during an outage, in which only a clear verdict may cause a 401.
                is_undecided |= self._is_fallback
            raise Refused(Reason.UNAVAILABLE if is_undecided else Reason.INVALID) from error


def _validate(claims: Claims) -> Claims:
    check_claims(claims)
    reject_bound(claims)
    return claims


def _causes(error: BaseException) -> Iterator[BaseException]:
    for _ in range(_MAX_CAUSE_DEPTH):
        yield error
        if (cause := error.__cause__ or error.__context__) is None:
            return
        error = cause


def _is_verdict(error: Exception) -> bool:
    if _SETUP_CLASS.search(type(error).__name__):
        return False
    return any(_VERDICT_CLASS.fullmatch(base.__name__) for base in type(error).__mro__)


def _describe(error: BaseException, token: str) -> str:
    message = str(error)
    for secret in (token, *token.split(".", 4)):
        if len(secret) >= _MIN_SECRET_LENGTH:
            message = message.replace(secret, "[token]")
    return f"{type(error).__name__}: {message[:_MAX_MESSAGE_LENGTH]!r}"
