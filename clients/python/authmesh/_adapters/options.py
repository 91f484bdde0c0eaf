"""The options of all adapters."""

import math
import re
from collections.abc import Collection, Mapping
from typing import Optional, TypedDict, Union

from .._arguments import check_flag, parse_policy
from .._own_verify import AsyncVerify

ClaimValues = Union[str, int, Collection[Union[str, int]]]

DEFAULT_STREAM_GRACE = 300.0

#: RFC 6265, section 4.1.1.
_COOKIE_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_QUOTABLE_URL = re.compile(r"https?://[!#-\[\]-~]+")


class Options(TypedDict, total=False):
    """The keyword arguments of every adapter.

    To require nothing, omit the option. Scopes, roles and claims cannot be combined with `optional`.

    Attributes:
        scopes: The token must have all of these OAuth scopes.
        roles_all: The claim `roles` must have all of these values.
        roles_any: The claim `roles` must have one of these values.
        claims: Each of these claims must have the given value, or one of the given values.
        claims_all: Each of these claims must have all of the given values.
        max_age: The maximum age of a cached result, in seconds. With 0, every request goes to a node.
        when_blind: What to do while revocations may be missing. Default: the value that was passed to `follow`.
        fallback: Like the argument `verify`, but it runs only if no node responds. If your JWT library hides network
            errors, raise `Refused("unavailable")` yourself. `NameError` and `ImportError` reach the framework.
        cookie: The name of a cookie that may hold the token. The service must then prevent cross-site requests.
            Each response gets `Cookie` and `Authorization` in its `Vary` header.
        websocket_subprotocol: Whether a WebSocket may offer its token after the subprotocol `bearer`.
        resource_metadata: A URL for `WWW-Authenticate`, at which MCP clients learn where to get a token (RFC 9728).
        stream_grace: For how many seconds an event stream may continue after its token has expired or the mesh was
            closed, unless it responds to GET or HEAD. A revocation still ends it. Default: 300. If several adapters
            guard a response, the shortest grace applies. A token that only your own function has verified expires 30 s
            after its `exp`.
    """

    scopes: Collection[str]
    roles_all: Collection[str]
    roles_any: Collection[str]
    claims: Mapping[str, ClaimValues]
    claims_all: Mapping[str, ClaimValues]
    max_age: Optional[float]
    when_blind: Optional[str]
    fallback: Optional[AsyncVerify]
    cookie: Optional[str]
    websocket_subprotocol: bool
    resource_metadata: Optional[str]
    stream_grace: float


def check_options(options: Options) -> None:
    """`Requirements.parse` checks the scopes and claims."""
    for name in options:
        if name not in Options.__annotations__:
            raise TypeError(f"{name!r} is not an option: use {', '.join(Options.__annotations__)}")
    when_blind = options.get("when_blind")
    parse_policy("serve" if when_blind is None else when_blind, options.get("max_age"))
    if (fallback := options.get("fallback")) is not None and not callable(fallback):
        raise TypeError("fallback must be a function that returns the claims")
    check_flag("websocket_subprotocol", options.get("websocket_subprotocol", False))
    if not _is_absent_or_matches(options.get("cookie"), _COOKIE_NAME):
        raise ValueError("cookie must be the name of a cookie")
    if not _is_absent_or_matches(options.get("resource_metadata"), _QUOTABLE_URL):
        raise ValueError("resource_metadata must be a URL in visible ASCII, without quotes and backslashes")
    grace = options.get("stream_grace", DEFAULT_STREAM_GRACE)
    if isinstance(grace, bool) or not isinstance(grace, (int, float)) or not 0 <= grace < math.inf:
        raise ValueError("stream_grace must be a number of seconds, 0 or more")


def parse_public_paths(paths: Collection[str]) -> frozenset[str]:
    if isinstance(paths, str):
        raise TypeError('public_paths must be a list, such as ["/healthz"]')
    return frozenset(paths)


def _is_absent_or_matches(value: object, pattern: re.Pattern[str]) -> bool:
    return value is None or (isinstance(value, str) and pattern.fullmatch(value) is not None)
