"""What one process counts for its status and its reports."""

from __future__ import annotations

import math
import time

from ._errors import Reason, Refused

_MAX_REJECTION_CODES = 32


class Counters:
    """All times are in seconds."""

    def __init__(self) -> None:
        self.hits = self.misses = self.stale = 0
        self.miss_time = 0.0
        self.rejections: dict[str, int] = {}
        #: The blind time before the latest lease, and the monotonic end of that lease. Readers need them as one value.
        self._blind = (0.0, math.inf)

    def count_rejection(self, error: Refused) -> None:
        if error.reason is Reason.MISSING:
            return
        code = error.code
        if code not in self.rejections and len(self.rejections) >= _MAX_REJECTION_CODES - 1:
            code = "other"
        self.rejections.setdefault(code, 0)
        self.rejections[code] += 1

    def record_lease(self, end: float) -> None:
        self._blind = (self.blind_time(), end)

    def blind_time(self) -> float:
        """The total since the first lease."""
        earlier, lease_end = self._blind
        return earlier + max(0, time.monotonic() - lease_end)
