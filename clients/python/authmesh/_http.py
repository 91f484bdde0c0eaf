"""Decodes HTTP/1.1 responses without doing any I/O, so that threads, event loops and the stream share the code."""

from __future__ import annotations

import json
import re
from typing import Any

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

_MAX_HEAD_BYTES = 1 << 16
_MAX_BODY_BYTES = 4 << 20
_MAX_DESCRIPTION_LENGTH = 500

_decode_json = json.JSONDecoder().raw_decode


class NotHttp(ValueError):
    """The peer speaks another protocol."""


class Response:
    """Pass it what the socket receives, including the empty bytes at the end of the connection.

    Its methods raise `ValueError` if the response is malformed, and `ConnectionError` if it ends too early.
    """

    #: 0 until the head has arrived.
    status = 0
    is_complete = False
    #: Whether the connection can carry another request after this response.
    is_reusable = False
    #: What `collect` has received.
    body = b""
    #: The bytes received since the last part of the body. The parser has no limit for headers and trailers.
    _overhead = 0

    def __init__(self) -> None:
        self._headers: dict[bytes, bytes] = {}
        self._parts: list[bytes] = []
        self._parser = HttpResponseParser(self)

    def decode(self, data: bytes) -> bytes:
        """Returns the part of the body that has arrived with this data."""
        if not data:
            is_chunked = self.header("Transfer-Encoding").lower().endswith("chunked")
            if not self.status or is_chunked or self.header("Content-Length"):
                raise ConnectionError("the connection broke")
            self.is_complete = True
            return b""

        try:
            self._parser.feed_data(data)
        except (HttpParserError, HttpParserUpgrade) as error:
            if not self.status:
                raise NotHttp(f"the response is not HTTP ({error})") from None
            if not self.is_complete:
                raise ValueError(f"the response is malformed ({error})") from None
            self.is_reusable = False
        if self.is_complete:
            # The parser refers to this object, and the cycle would wait for the garbage collector.
            del self._parser

        body = b"".join(self._parts)
        self._parts.clear()
        self._overhead = 0 if body else self._overhead + len(data)
        if self._overhead > _MAX_HEAD_BYTES:
            raise ValueError("the headers of the response are longer than 64 KiB")
        return body

    def collect(self, data: bytes) -> bool:
        """Adds to `body`, and returns whether it is complete."""
        self.body += self.decode(data)
        if len(self.body) > _MAX_BODY_BYTES:
            raise ValueError("the response is longer than 4 MiB")
        return self.is_complete

    def header(self, name: str) -> str:
        return self._headers.get(name.lower().encode(), b"").decode("latin-1").strip()

    def json(self) -> dict[str, Any] | None:
        """`None` for anything but a JSON object, such as a proxy's error page."""
        try:
            text = self.body.strip().decode()
            value, length = _decode_json(text)
        except (ValueError, RecursionError):
            return None
        return value if isinstance(value, dict) and length == len(text) else None

    def describe(self, advice: str = "") -> str:
        """The status, with the peer's own explanation. `advice` replaces a missing explanation."""
        explanation = None
        if (fields := self.json()) is not None:
            # A node's `detail` for an unknown path says no more than the status.
            explanation = fields.get("error_description") or (self.status != 404 and fields.get("detail"))
        elif len(self.body) <= _MAX_DESCRIPTION_LENGTH and self.header("Content-Type").startswith("text/plain"):
            explanation = " ".join(self.body.decode("latin-1").split())
        if explanation:
            return f"status {self.status} ({printable(explanation)})"
        return f"status {self.status}: {advice}" if advice else f"status {self.status}"

    # The parser calls the following methods.

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise ValueError("surplus bytes would pass for the response to the next token")
        self._headers.clear()

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self.status:
            self._headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        # A lower status belongs to an interim response.
        if (status := self._parser.get_status_code()) >= 200:
            self.status = status

    def on_body(self, body: bytes) -> None:
        if self.status:
            self._parts.append(body)

    def on_message_complete(self) -> None:
        if self.status:
            self.is_complete = True
            self.is_reusable = self._parser.should_keep_alive()


def printable(text: object) -> str:
    """A node's text, made safe for a log."""
    return re.sub("[^ -~]", "?", str(text)[:_MAX_DESCRIPTION_LENGTH])
