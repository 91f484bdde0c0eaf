"""The package's log messages."""

from __future__ import annotations

import json
import logging
import time

# All times are in seconds.
#: The pause between warnings with the same cause.
_REMINDER_INTERVAL = 60.0
#: The pause before a warning with a different cause.
_NEW_CAUSE_INTERVAL = 5.0
_MAX_REPORTED_ISSUERS = 16
NO_ISSUER = "the claims have no iss: if your own tokens omit it, add their issuer's url to the verified claims"
_MAX_ISSUER_LENGTH = 200
_MAX_TOPICS = 64

_logger = logging.getLogger("authmesh")


class Reporter:
    """Logs when revocations may be missing (the mesh is "blind"), for as long as that lasts, and on recovery."""

    def __init__(self) -> None:
        #: The cause and the time of the last warning, unless the mesh has recovered since.
        self._warning: tuple[str, float] | None = None
        self._reported_issuers: set[str] = set()
        #: When each topic was last logged.
        self._topics: dict[str, float] = {}
        #: Whether hits are logged. Asking the logger each time would be a measurable part of a hit.
        self.is_debugging = False

    def read_level(self) -> None:
        self.is_debugging = _logger.isEnabledFor(logging.DEBUG)

    def warn(self, topic: str, message: str) -> None:
        """Logs a warning, at most once a minute for each topic."""
        now = time.monotonic()
        recent = {other: at for other, at in self._topics.items() if now - at < _REMINDER_INTERVAL}
        if topic not in recent and len(recent) < _MAX_TOPICS:
            self._topics = {**recent, topic: now}
            _logger.warning("%s", message)

    def report_blind(self, cause: str, blind_time: float) -> None:
        last, now = self._warning, time.monotonic()
        if last and now - last[1] < (_REMINDER_INTERVAL if cause == last[0] else _NEW_CAUSE_INTERVAL):
            return
        self._warning = (cause, now)
        _logger.warning("revocations may be missing%s: %s", f" (blind for {blind_time:.0f} s)" if last else "", cause)

    def report_coherent(self) -> None:
        if self._warning:
            self._warning = None
            # Also a warning, so that a log that shows the start of an outage also shows its end.
            _logger.warning("revocations are complete again")

    def report_issuer(self, issuer: object) -> str:
        """Logs an unknown issuer once, and returns its name for an error message."""
        if not isinstance(issuer, str):
            self.warn(NO_ISSUER, f"a token was rejected: {NO_ISSUER}")
            return NO_ISSUER
        name = json.dumps(issuer[:_MAX_ISSUER_LENGTH])
        if len(self._reported_issuers) < _MAX_REPORTED_ISSUERS and name not in self._reported_issuers:
            self._reported_issuers.add(name)
            _logger.warning("tokens of the issuer %s are rejected, because it is not in the nodes' [[issuers]]", name)
        return name
