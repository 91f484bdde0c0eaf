"""Sign-outs at nodes that take no claims, and whose receipts lack `succeeded`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from .._stream.names import Kind, resolve_pointer
from .._stream.table import Table
from .call import Failure
from .caller import CallerSignOut
from .decision import Outcome

#: For any other ID, such a node may also revoke other spellings, which can belong to other users.
_PLAIN_ID = re.compile(r"[\w|@.:+/=-]+", re.ASCII)
_UPGRADE = "upgrade the nodes, which cannot sign out exactly this caller"


def to_equivalent_target(request: CallerSignOut, table: Table | None) -> dict[str, Any] | Failure:
    """Fails unless a sign-out by ID does exactly what the request asks for."""
    if table is None:
        return Failure(Outcome.UNDECIDED, f"{_UPGRADE} before the revocations have loaded")
    rule, standard_id = table.find_issuer(request.claims), request.standard_id
    if rule is None or (standard_id and not _PLAIN_ID.fullmatch(standard_id)):
        return Failure(Outcome.TOO_OLD, _UPGRADE)
    wanted_kind = Kind.SUBJECT if request.kind == "user" else Kind.SESSION
    for kind, pointer in rule.extra_claims:
        if kind == wanted_kind and resolve_pointer(request.claims, pointer) not in (None, standard_id):
            return Failure(Outcome.TOO_OLD, _UPGRADE)
    return request.to_target() or Failure(Outcome.INVALID, f"the claims have no {request.kind} ID")


def infer_outcome(state: str, has_failed_effect: bool, fields: Mapping[str, Any]) -> dict[str, bool]:
    provider = (fields.get("provider") or {}).get("state", "ended")
    are_records_pending = fields.get("records") == "pending"
    has_failed = has_failed_effect or (are_records_pending and fields.get("records_reason"))
    succeeded = state == "committed" and not has_failed and provider in ("ended", "not configured")
    is_temporary = state != "committed" or provider in ("failed", "pending") or are_records_pending
    return {"succeeded": succeeded, "retryable": not succeeded and is_temporary}
