"""The rule for choosing a node. All packages share it, and `decisions` in clients/vectors.json tests it."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Any, Literal, Optional

CallKind = Literal["verify", "sign_out"]
Action = Literal["use", "use_earlier", "next", "wait", "cache", "fail"]
#: The status, and the body if it is a JSON object.
StatusAndBody = tuple[int, Optional[Mapping[str, Any]]]


class Outcome(enum.IntEnum):
    """How an attempt has ended. If the attempts of a call end differently, the highest value counts."""

    NO_RESPONSE = enum.auto()
    #: The address has no such endpoint, usually because of a wrong path or proxy.
    TOO_OLD = enum.auto()
    #: The secret or the node's configuration is wrong.
    REFUSED = enum.auto()
    #: The node cannot decide, or this process is overloaded.
    UNDECIDED = enum.auto()
    BLIND = enum.auto()
    PENDING = enum.auto()
    INVALID = enum.auto()
    PROVIDER_FAILED = enum.auto()
    ANSWER = enum.auto()


def decide(
    call: CallKind, response: StatusAndBody | None, earlier: Outcome | None, has_next: bool, expects_coherent: bool
) -> tuple[Outcome, Action]:
    """`earlier` is the highest outcome of the call's earlier attempts."""
    outcome = _classify(call, response[0], response[1] or {}) if response else Outcome.NO_RESPONSE
    if outcome is Outcome.ANSWER:
        return outcome, "use"
    if outcome is Outcome.BLIND:
        return outcome, "next" if has_next and (expects_coherent or call == "sign_out") else "use"
    if outcome is Outcome.PENDING:
        return outcome, "wait"
    if outcome is Outcome.INVALID:
        return outcome, "fail"

    # Every node calls the same provider, so another one would fail too.
    if has_next and outcome is not Outcome.PROVIDER_FAILED:
        return outcome, "next"
    if earlier is Outcome.BLIND:
        return outcome, "use_earlier"
    is_outage = max(outcome, earlier or outcome) is Outcome.NO_RESPONSE
    return outcome, "cache" if is_outage and call == "verify" else "fail"


def _classify(call: CallKind, status: int, body: Mapping[str, Any]) -> Outcome:
    if status == 200 and call == "verify" and isinstance(active := body.get("active"), bool):
        return Outcome.BLIND if active and body.get("blind") else Outcome.ANSWER
    if status == 200 and call == "sign_out" and isinstance(receipt := body.get("receipt"), dict):
        return Outcome.ANSWER if receipt.get("state") == "committed" else Outcome.BLIND
    if status == 202 and call == "verify" and body.get("pending") is True:
        return Outcome.PENDING
    if status == 400 and body.get("error_description"):
        return Outcome.INVALID
    if status == 404 and not body.get("error_description"):
        return Outcome.TOO_OLD
    if status in (400, 401, 403, 404):
        return Outcome.REFUSED
    if status == 503 and (reason := body.get("reason")):
        return Outcome.PROVIDER_FAILED if reason == "could_not_ask" else Outcome.UNDECIDED
    return Outcome.NO_RESPONSE
