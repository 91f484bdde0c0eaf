"""The claims of a token."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, NoReturn

from ._errors import Reason, Refused
from ._stream.instant import Instant

Claims = Mapping[str, Any]

_CONTAINERS = frozenset((dict, list))

#: The largest `leeway` of a node, in seconds.
_MAX_CLOCK_SKEW = 300
POSTDATED = "iat is over 5 minutes in the future: it must be a Unix time in seconds"


def _refuse_change(*_: object, **__: object) -> NoReturn:
    raise TypeError("the claims are shared between requests: modify a copy.deepcopy() of them")


# JSON encoders accept subclasses of `dict` and `list`, but not `MappingProxyType`.
class _FrozenDict(dict[str, Any]):
    __slots__ = ()
    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse_change

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


class _FrozenList(list[Any]):
    __slots__ = ()
    __setitem__ = __delitem__ = __iadd__ = __imul__ = _refuse_change
    append = clear = extend = insert = pop = remove = reverse = sort = _refuse_change

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)


def freeze(value: Any) -> Any:
    """A read-only copy of a JSON value. Copying or pickling it gives ordinary dicts and lists again."""
    if isinstance(value, dict):
        return _FrozenDict({name: freeze(item) for name, item in value.items()})
    return _FrozenList(map(freeze, value)) if isinstance(value, list) else value


def is_frozen(claims: Claims) -> bool:
    """Whether the claims are from a node or the fake, and not from a function of the service."""
    return isinstance(claims, _FrozenDict)


class Terms(NamedTuple):
    """What ends a node's result. The fields are those of a cache entry, but `lifetime` includes the leeway."""

    names: tuple[str, ...]
    issued_at: int
    tag: str | None
    sent_at: Instant
    lifetime: float


class NodeClaims(_FrozenDict):
    """The claims from a node, which has put all scopes that it grants into `scope`."""

    __slots__ = ("named", "terms")
    #: The node's named claims that a claim of the token hides.
    named: Claims
    #: For an event stream, whose result may not be in the cache, and whose token may have expired.
    terms: Terms | None


def to_node_claims(claims: dict[str, Any], named: Claims, terms: Terms | None) -> NodeClaims:
    """Modifies `claims`, which is faster than `freeze`."""
    for name, value in claims.items():
        if type(value) in _CONTAINERS:
            claims[name] = freeze(value)
    frozen = NodeClaims(claims)
    frozen.named = named
    frozen.terms = terms
    return frozen


def require_scopes(claims: Claims, required: Sequence[str]) -> None:
    granted = granted_scopes(claims)
    for scope in required:
        if scope not in granted:
            raise Refused(Reason.INSUFFICIENT_SCOPE, scope, scopes=required)


def granted_scopes(claims: Claims) -> Sequence[str]:
    scopes = claims.get("scope")
    if isinstance(scopes, str):
        return scopes.split(" ")
    if isinstance(claims, NodeClaims):
        return ()
    # This is a token's own payload, which is read as a node reads it.
    scopes = claims.get("scp") if scopes is None else scopes
    names: Sequence[Any] = scopes if isinstance(scopes, (list, tuple)) else [scopes]
    if not all(isinstance(name, str) for name in names):
        return ()
    return str(names[0]).split(" ") if len(names) == 1 else names


def is_postdated(claims: Claims) -> bool:
    """A sign-out covers only the tokens that were issued before it, so it would miss this one."""
    issued_at = claims.get("iat")
    return isinstance(issued_at, (int, float)) and issued_at > time.time() + _MAX_CLOCK_SKEW


def reject_bound(claims: Claims) -> None:
    """A bound token (RFC 7800) needs a proof of possession, which the package never sees."""
    if claims.get("cnf") is not None:
        raise Refused(Reason.INVALID, "it is bound to a key or certificate")
