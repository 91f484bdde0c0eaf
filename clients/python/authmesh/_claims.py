"""The claims of a token."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NoReturn

from ._stream.names import decode_base64url

Claims = Mapping[str, Any]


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


def granted_scopes(claims: Claims) -> list[Any]:
    scopes = claims.get("scope") or claims.get("scp")
    if isinstance(scopes, str):
        return scopes.split(" ")
    return list(scopes) if isinstance(scopes, (list, tuple)) else []


def unverified_claims(token: str) -> Claims | None:
    """The payload of a JWT, or `None` for any other token. It must never be a reason to accept the token."""
    try:
        _, payload, _ = token.split(".")
        claims = json.loads(decode_base64url(payload))
    except (ValueError, RecursionError):
        return None
    return claims if isinstance(claims, dict) else None
