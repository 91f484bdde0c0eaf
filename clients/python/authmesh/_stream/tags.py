"""The current tags. A tag stands for what a result rests on: the rules, the signing key and the last `cache clear`."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from typing import NamedTuple

#: By how many seconds the node of a call may lag behind the node of the stream.
_MAX_NODE_LAG = 3.0


class Tags(NamedTuple):
    """All times are monotonic."""

    #: For each tag, the time after which a request must have been sent.
    listed: Mapping[str | None, float]
    last_removal: float = -math.inf
    is_cache_off: bool = False

    def updated(self, tags: object) -> Tags:
        """Applies the field `tags` of the stream."""
        if not isinstance(tags, list) or not all(isinstance(tag, str) for tag in tags):
            raise ValueError("the tags are not a list of strings")
        has_removal = self.is_cache_off or not tags or not self.listed.keys() <= set(tags)
        last_removal = time.monotonic() if has_removal else self.last_removal
        return Tags({tag: self.listed.get(tag, last_removal) for tag in tags}, last_removal, not tags)

    def has_removed(self, tag: str | None, sent_at: float) -> bool:
        """Whether a result's signing key may have been removed since its request. An empty list does not tell."""
        return tag is not None and bool(self.listed) and tag not in self.listed and sent_at <= self.last_removal

    def withdraws(self, tag: str | None, sent_at: float) -> bool:
        """Whether a result must not be served from the cache."""
        return self.is_cache_off or sent_at <= self.listed.get(tag, self.last_removal + _MAX_NODE_LAG)
