"""A point in time that stays reliable when a machine sleeps or its clock is set."""

from __future__ import annotations

import time
from typing import NamedTuple


class Instant(NamedTuple):
    """A time on two clocks, because the monotonic one can stop while a machine sleeps, and the wall clock can jump."""

    monotonic: float
    wall: float

    @classmethod
    def now(cls) -> Instant:
        # The generated constructor would take as long as the rest of this method.
        return tuple.__new__(cls, (time.monotonic(), time.time()))

    def plus(self, seconds: float) -> Instant:
        return Instant(self.monotonic + seconds, self.wall + seconds)

    def elapsed(self) -> float:
        """The seconds since this instant, on the clock that shows more. Negative if it is in the future on both."""
        monotonic = time.monotonic() - self.monotonic
        wall = time.time() - self.wall
        return monotonic if monotonic > wall else wall
