"""Sets of revocations, as they arrive in the field `marks`."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Iterable, Sequence
from typing import Any

#: Sign-outs are kept in two sets of this size. When the newer one is full, it replaces the older one.
_SIGN_OUTS_PER_SET = 5_000

#: The latest revoked `iat`, and when the revocation expires. A plain tuple costs the garbage collector nothing.
_Revocation = tuple[float, int]


class Revocations:
    """One thread at a time writes, and any thread reads."""

    def __init__(self) -> None:
        #: By scope name.
        self._unconditional: dict[str, _Revocation] = {}
        #: By scope name, then by condition (see `covers`).
        self._conditional: dict[str, dict[str, _Revocation]] = {}

    @property
    def size(self) -> int:
        return len(self._unconditional) + sum(map(len, self._conditional.copy().values()))

    def add(self, marks: Iterable[Sequence[Any]]) -> None:
        for name, not_before, expires, *rest in marks:
            revocations, key = (
                (self._conditional.setdefault(name, {}), rest[0]) if rest else (self._unconditional, name)
            )
            known = revocations.get(key, (0, 0))
            revocations[key] = (max(math.inf if not_before is None else not_before, known[0]), max(expires, known[1]))

    def covers(self, names: Collection[str], issued_at: int, past: float = -math.inf) -> bool:
        """Whether a token is revoked. Revocations that expired up to the Unix time `past` do not count."""
        for name in names:
            if (revocation := self._unconditional.get(name)) and issued_at <= revocation[0] and revocation[1] > past:
                return True
            if conditional := self._conditional.get(name):
                for condition, (not_before, expires) in conditional.copy().items():
                    # "+NAME" requires the token to have that scope name, and "-NAME" exempts a token that has it.
                    is_met = (condition[1:] in names) == condition.startswith("+")
                    if is_met and issued_at <= not_before and expires > past:
                        return True
        return False

    def prune(self, past: int) -> None:
        """Deletes the revocations that expired up to this Unix time."""

        def unexpired(revocations: dict[str, _Revocation]) -> dict[str, _Revocation]:
            return {key: revocation for key, revocation in revocations.items() if revocation[1] > past}

        self._unconditional = unexpired(self._unconditional)
        self._conditional = {name: kept for name, old in self._conditional.items() if (kept := unexpired(old))}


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
        return any(revocations.covers(names, issued_at, time.time()) for revocations in self._sets)
