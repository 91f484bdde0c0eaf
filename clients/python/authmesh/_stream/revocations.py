"""Sets of revocations, as they arrive in the field `marks`."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Iterable, Sequence
from typing import Any

#: Sign-outs are kept in two sets of this size. When the newer one is full, it replaces the older one.
_SIGN_OUTS_PER_SET = 5_000
_BUCKETS = 4096
# The memory of a bucket's pointer, of a string's header and of a typical line, in 64-bit CPython.
_POINTER_BYTES = 8
_STRING_BYTES = 50
_LINE_BYTES = 46


class Revocations:
    """One thread at a time writes, and any thread reads.

    Every worker holds all revocations, and as Python objects they would take four times the memory. So a revocation is
    a line in one of a fixed number of strings: its scope name, condition, latest revoked `iat` and expiry.
    """

    def __init__(self) -> None:
        self.size = 0
        #: A newline precedes and follows each line, and tabs separate its fields.
        self._buckets = ["\n"] * _BUCKETS

    def add(self, marks: Iterable[Sequence[Any]]) -> None:
        for name, not_before, expires, *rest in marks:
            index = hash(name) % _BUCKETS
            key = f"\n{name}\t{rest[0] if rest else ''}\t"
            if key.count("\t") + key.count("\n") != 3:
                raise ValueError("a scope name is malformed")
            not_before = math.inf if not_before is None else not_before
            others, found, after = self._buckets[index].partition(key)
            if found:
                times, _, after = after.partition("\n")
                known_not_before, known_expires = map(float, times.split("\t"))
                not_before = max(not_before, known_not_before)
                expires = max(expires, known_expires)
                others += "\n" + after
            self._buckets[index] = f"{key}{not_before:.0f}\t{expires:.0f}{others}"
            self.size += not found

    def covers(self, names: Collection[str], issued_at: int, past: float = -math.inf) -> bool:
        """Whether a token is revoked. Revocations that expired up to the Unix time `past` do not count."""
        buckets = self._buckets
        for name in names:
            if name in (bucket := buckets[hash(name) % _BUCKETS]):
                for rest in bucket.split(f"\n{name}\t")[1:]:
                    condition, not_before, expires = rest.partition("\n")[0].split("\t")
                    # "+NAME" requires the token to have that scope name, and "-NAME" exempts a token that has it.
                    is_met = not condition or (condition[1:] in names) == condition.startswith("+")
                    if is_met and issued_at <= float(not_before) and float(expires) > past:
                        return True
        return False

    def estimate_bytes(self) -> int:
        return _BUCKETS * _POINTER_BYTES + min(self.size, _BUCKETS) * _STRING_BYTES + self.size * _LINE_BYTES

    def prune(self, past: int) -> None:
        """Deletes the revocations that expired up to this Unix time."""
        for index, bucket in enumerate(self._buckets):
            lines = bucket.split("\n")
            unexpired = [line for line in lines if not line or float(line.rpartition("\t")[2]) > past]
            if len(unexpired) < len(lines):
                self._buckets[index] = "\n".join(unexpired)
                self.size -= len(lines) - len(unexpired)


class SignOuts:
    """The latest revocations that this process has made, which the stream may not have delivered yet.

    They are not in the table, because only the stream's thread writes there, and the table may not have loaded.
    """

    def __init__(self) -> None:
        #: The key of the latest scope names.
        self.key: str | None = None
        #: Increases after every change.
        self.version = 0
        self._sets: tuple[Revocations, ...] = ()
        self._room = 0

    def add(self, key: str, marks: Sequence[Sequence[Any]]) -> None:
        """One thread at a time may call this."""
        if self._room <= 0:
            self._sets, self._room = (Revocations(), *self._sets[:1]), _SIGN_OUTS_PER_SET
        self._sets[0].add(marks)
        self._room -= len(marks)
        self.key = key
        self.version += 1

    def covers(self, names: Collection[str], issued_at: int) -> bool:
        return bool(self._sets) and any(each.covers(names, issued_at, time.time()) for each in self._sets)

    def estimate_bytes(self) -> int:
        return sum(each.estimate_bytes() for each in self._sets)
