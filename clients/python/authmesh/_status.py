"""The result of `Mesh.status`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime


@dataclass(frozen=True)
class Status:
    """The state of a mesh in one process, for health checks. The counters start at 0 after a fork."""

    #: Whether the revocations have arrived. They stay in memory during an outage.
    loaded: bool
    #: Whether every revocation that is older than 3 s is known.
    coherent: bool
    #: Why the mesh is blind. `None` while it is coherent.
    cause: str | None
    #: When the mesh became blind, in UTC. `None` while it is coherent.
    blind_since: datetime | None
    #: The number of revocations in memory.
    revocations: int
    #: How often `verify` has found a usable result in this process's cache.
    hits: int = 0
    #: How often it has not.
    misses: int = 0
    #: How many of the hits and misses accepted a token although a revocation may have been missing.
    stale: int = 0
    #: The number of tokens in the cache.
    cached: int = 0
    #: How many tokens were rejected, by the node's reason or else by the package's.
    rejections: Mapping[str, int] = field(default_factory=dict, hash=False)
    #: The seconds that requests have spent on misses.
    miss_time: float = 0.0
    #: The seconds for which the mesh was blind, since it first became coherent.
    blind_time: float = 0.0
    #: Why the nodes refuse to verify this service's tokens. Someone has to change the configuration.
    setup_error: str | None = None
    #: For readiness probes: the mesh is loaded, not closed, and has no `setup_error`. It stays true during an outage.
    ready: bool = False
    #: The approximate memory of the cached tokens.
    cache_bytes: int = 0
    #: The approximate memory of the revocations.
    revocation_bytes: int = 0
