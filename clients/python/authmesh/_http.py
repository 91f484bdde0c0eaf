"""Decodes HTTP/1.1 responses without doing any I/O, so that threads, event loops and the stream share the code."""

from __future__ import annotations

import json
import re
import sys
from functools import lru_cache
from typing import Any, NamedTuple

_MAX_HEAD_BYTES = 1 << 16
_MAX_BODY_BYTES = 4 << 20
_MAX_DESCRIPTION_LENGTH = 500

_STATUS_LINE = re.compile(rb"HTTP/1\.([01]) ([1-9][0-9][0-9])(?![^ \r])")
_FRAMING_HEADER = re.compile(rb"\n(content-length|transfer-encoding|connection):[ \t]*([^\r]*)")
#: The line break that ends a chunk counts as the start of the next one.
_CHUNK_START = re.compile(rb"\r\n([0-9A-Fa-f]{1,15})[ \t]*(?:;[^\r\n]*)?\r\n")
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
    _head = b""
    _unparsed = b""
    _is_chunked = False
    #: `None` if the body ends with the connection.
    _length: int | None = 0
    #: The bytes that the body, or its current chunk, still lacks.
    _missing = 0

    def decode(self, data: bytes) -> bytes:
        """Returns the part of the body that has arrived with this data."""
        if not data:
            if self._length is not None:
                raise ConnectionError("the connection broke")
            self.is_complete = True
            return b""

        if self._unparsed:
            data = self._unparsed + data
            self._unparsed = b""

        while not self.status:
            head, separator, data = data.partition(b"\r\n\r\n")
            if not separator:
                if not b"HTTP/".startswith(head[:5]):
                    raise NotHttp("the response is not HTTP")
                self._keep(head)
                return b""
            self._head = head
            self.status, self._length, self._is_chunked, self.is_reusable = _parse_head(head)
            self._missing = sys.maxsize if self._length is None else self._length
            if self._is_chunked:
                data = b"\r\n" + data

        if self._is_chunked:
            return self._decode_chunks(data)

        self._missing -= len(data)
        self.is_complete = self._missing <= 0
        if self._missing < 0:
            self.is_reusable = False
            return data[: self._missing]
        return data

    def collect(self, data: bytes) -> bool:
        """Adds to `body`, and returns whether it is complete."""
        self.body += self.decode(data)
        if len(self.body) > _MAX_BODY_BYTES:
            raise ValueError("the response is longer than 4 MiB")
        return self.is_complete

    def header(self, name: str) -> str:
        found = re.search(f"\n{name}:([^\r]*)", self._head.decode("latin-1"), re.IGNORECASE)
        return found[1].strip() if found else ""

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

    def _decode_chunks(self, data: bytes) -> bytes:
        parts = []
        position = 0
        while position < len(data):
            if self._missing:
                parts.append(data[position : position + self._missing])
                position += len(parts[-1])
                self._missing -= len(parts[-1])
            elif not (start := _CHUNK_START.match(data, position)):
                if data.find(b"\n", position + 2) >= 0:
                    raise ValueError("a chunk of the response is malformed")
                break
            elif size := int(start[1], 16):
                self._missing = size
                position = start.end()
            else:
                _, end_of_trailers, surplus = data[position:].partition(b"\r\n\r\n")
                self.is_complete = bool(end_of_trailers)
                self.is_reusable &= not surplus
                break

        self._keep(data[position:])
        return b"".join(parts)

    def _keep(self, unparsed: bytes) -> None:
        if len(unparsed) > _MAX_HEAD_BYTES:
            raise ValueError("the headers of the response are longer than 64 KiB")
        self._unparsed = unparsed


class _Head(NamedTuple):
    #: 0 for an interim response.
    status: int
    length: int | None = 0
    is_chunked: bool = False
    is_reusable: bool = False


# Within one second, the heads of a node differ only in the length.
@lru_cache(maxsize=32)
def _parse_head(head: bytes) -> _Head:
    if not (line := _STATUS_LINE.match(head)):
        raise NotHttp("the response is not HTTP")
    status = int(line[2])

    is_reusable = line[1] == b"1"
    is_chunked = False
    length = None
    for name, value in _FRAMING_HEADER.findall(head.lower()):
        if name == b"content-length" and value.rstrip().isdigit() and length in (None, int(value)):
            length = int(value)
        elif name == b"transfer-encoding" and value.rstrip() == b"chunked":
            is_chunked = True
        elif name != b"connection":
            raise ValueError("the length of the response is invalid")
        elif b"close" in value:
            is_reusable = False

    if status < 200:
        return _Head(status=0)
    if status in (204, 304):
        return _Head(status, is_reusable=is_reusable)
    if is_chunked:
        return _Head(status, is_chunked=True, is_reusable=is_reusable and length is None)
    return _Head(status, length, is_reusable=is_reusable and length is not None)


def printable(text: object) -> str:
    """A node's text, made safe for a log."""
    return re.sub("[^ -~]", "?", str(text)[:_MAX_DESCRIPTION_LENGTH])
