"""Sends a sign-out to a node, and applies its revocations to this process."""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from datetime import datetime, timezone
from typing import Any, NamedTuple
from uuid import UUID

from .._arguments import check_flag, parse_token
from .._errors import AuthmeshError
from .._http import printable
from .._stream.instant import Instant
from .._stream.names import to_id
from .._stream.state import State
from .._threads import PoolFull, ThreadPool
from .call import Call
from .caller import CallerSignOut, omit_defaults
from .decision import Outcome
from .nodes import Nodes

#: For each node, in seconds. A node may wait 16 s for the provider, and then for the next second.
_TIMEOUT = 20.0
_MAX_CONNECTIONS = 32
_MAX_WAITING_CALLS = 10_000
_RETRYABLE = (Outcome.NO_RESPONSE, Outcome.UNDECIDED, Outcome.PROVIDER_FAILED)
#: The end of the year 9999, which is the limit of `datetime`.
_MAX_UNIX_TIME = 253_402_300_799

#: A string, an integer or a `UUID`. With that union, a type checker would reject an override that takes only strings.
Id = Any

_logger = logging.getLogger("authmesh")


@dataclass(frozen=True)
class Effect:
    """One result of a sign-out, in words."""

    name: str
    #: "done", "info", "warning" or "failed".
    status: str
    text: str
    #: The time that completes a text such as "tokens issued up to", in UTC.
    time: datetime | None = None


@dataclass(frozen=True)
class Receipt:
    """What a sign-out has achieved."""

    #: "committed" if the revocation is durable.
    state: str
    effects: tuple[Effect, ...] = ()
    #: The whole receipt, as in the admin API.
    fields: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @property
    def succeeded(self) -> bool:
        """Whether the revocation is committed, and every configured step has succeeded. If not, the call raises."""
        return self.fields.get("succeeded") is True

    @property
    def retryable(self) -> bool:
        """Whether the sign-out has not succeeded, and repeating it can help."""
        return self.fields.get("retryable") is True

    @property
    def complete(self) -> bool:
        """Whether no effect is a warning or has failed."""
        return not _problems(self)


class SignOutError(AuthmeshError):
    """The sign-out has failed, or may not be durable. Repeating it is safe."""

    def __init__(self, message: str, receipt: Receipt | None = None, *, retryable: bool = False) -> None:
        super().__init__(message)
        #: Set if a node has applied the revocation.
        self.receipt = receipt
        #: Whether repeating the call can help.
        self.retryable = retryable or (receipt is not None and receipt.retryable)


class SignOutRequest(NamedTuple):
    subject: str | None
    session: str | None
    token: str | None
    except_session: str | None
    issuer: str | None
    why: str | None
    tokens_only: bool

    @classmethod
    def parse(
        cls,
        subject: Id | None,
        session: Id | None,
        token: str | bytes | None,
        except_session: Id | None,
        issuer: str | None,
        why: str | None,
        tokens_only: bool,
    ) -> SignOutRequest:
        check_flag("tokens_only", tokens_only)
        text = None if token is None else parse_token(token)
        subject = _parse_id("subject", subject)
        session = _parse_id("session", session)
        except_session = _parse_id("except_session", except_session)

        request = cls(subject, session, text, except_session, issuer, why, tokens_only)
        for name, value in request._asdict().items():
            if name != "tokens_only" and value is not None and not isinstance(value, str):
                raise TypeError(f"{name} must be a string")
        if [subject, session, token].count(None) != 2:
            raise TypeError("sign_out needs exactly one of subject, session and token")
        if except_session is not None and subject is None:
            raise TypeError("except_session needs subject")
        return request

    def to_json(self) -> dict[str, Any]:
        return omit_defaults(self._asdict())


class SignOutSender:
    """It has its own threads, so that a flood of misses cannot delay a sign-out."""

    def __init__(self, nodes: Nodes, state: State) -> None:
        self._nodes = nodes
        self._state = state
        self._pool = ThreadPool("authmesh-sign-out", _MAX_CONNECTIONS, _MAX_WAITING_CALLS)
        self._lock = threading.Lock()

    def submit(self, request: SignOutRequest | CallerSignOut) -> Future[Receipt]:
        if self._state.is_closed:
            raise SignOutError("the mesh is closed")
        try:
            return self._pool.submit(lambda: self._send(request))
        except PoolFull:
            raise SignOutError("too many sign-outs are waiting for a node", retryable=True) from None

    def close(self) -> None:
        self._pool.close()

    def _send(self, request: SignOutRequest | CallerSignOut) -> Receipt:
        if isinstance(request, CallerSignOut):
            receipt = self._post(f"/sign-out/{request.kind}", {"claims": request.claims, **request.options})
        else:
            receipt = self._post("/sign-out", request.to_json())

        problems = "; ".join(_problems(receipt))
        if not receipt.succeeded:
            cause = receipt.fields.get("failure") or problems or f"its state is {receipt.state}"
            message = f"the sign-out has failed: {printable(cause)}"
            _logger.warning("%s", message)
            raise SignOutError(message, receipt)
        if problems and isinstance(request, SignOutRequest):
            _logger.warning("a sign-out is incomplete: %s", problems)
        return receipt

    def _post(self, path: str, body: Mapping[str, Any]) -> Receipt:
        call = _SignOutCall(self._nodes, self._state, path, body, self._apply)
        # Only the stream tells a frozen node from one that waits for the provider.
        while (result := call.attempt(call.has_better_node)) is None:
            pass
        if isinstance(result, Receipt):
            return result
        message = f"the sign-out has failed: {result.message}"
        # A caller that was cancelled does not see the exception.
        self._state.reporter.warn("sign-out", message)
        raise SignOutError(message, retryable=result.outcome in _RETRYABLE)

    def _apply(self, response: Mapping[str, Any]) -> Receipt:
        with self._lock:
            self._state.sign_outs.add(response["key"], response["marks"])
        self._state.announce_change()
        fields = response["receipt"]
        return Receipt(fields["state"], tuple(map(_parse_effect, fields["effects"])), fields)


class _SignOutCall(Call[Receipt]):
    kind = "sign_out"

    def __init__(
        self, nodes: Nodes, state: State, path: str, body: object, apply: Callable[[Mapping[str, Any]], Receipt]
    ) -> None:
        super().__init__(nodes, state)
        self._path = path.encode()
        self._body = json.dumps(body).encode()
        self._apply = apply

    def request(self) -> bytes:
        return self.node.endpoint.encode_post(self._path, self._body)

    def timeout(self) -> float:
        return _TIMEOUT

    def _parse(self, body: Mapping[str, Any], sent_at: Instant) -> Receipt:
        return self._apply(body)


def _parse_id(name: str, value: object) -> str | None:
    if value is None:
        return None
    if (text := str(value) if isinstance(value, UUID) else to_id(value)) is None:
        raise TypeError(f"{name} must be a string, an integer or a UUID")
    return text


def _parse_effect(fields: Mapping[str, Any]) -> Effect:
    effect = Effect(fields["name"], fields["status"], fields["text"])
    if (seconds := fields.get("time")) is None:
        return effect
    return replace(effect, time=datetime.fromtimestamp(min(seconds, _MAX_UNIX_TIME), timezone.utc))


def _problems(receipt: Receipt) -> list[str]:
    return [
        printable(f"{each.name}: {each.text} {each.time or ''}".rstrip())
        for each in receipt.effects
        if each.status in ("warning", "failed")
    ]
