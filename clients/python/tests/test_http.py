"""Compares the package's HTTP parser with `http.client`, on random responses that arrive in random pieces."""

import http.client
import io
import os
import random
from types import SimpleNamespace
from unittest import TestCase

from authmesh._http import Response

SEED = int(os.environ.get("PROPTEST_RNG_SEED", "1"))
CASES = 2000
FRAGMENTS = [b"a", b"{}", b"\r", b"\n", b"\r\n", b"0\r\n\r\n", b"\xff\0", b"HTTP/1.1 200 OK\r\n", b"x" * 20]
DECOYS = [b"X-Content-Length: 3", b"Via: transfer-encoding: chunked", b"Proxy-Connection: close", b"A:", b"B: \xe4"]


def generate(rng):
    """The head and the encoded body of a valid response."""

    def header(name, value):
        return rng.choice([name, name.lower(), name.upper()]) + rng.choice([b":", b": ", b": \t"]) + value

    version, status = rng.choice([0, 1, 1, 1]), rng.choice([200, 200, 202, 204, 304, 401, 503])
    parts = [b"".join(rng.choices(FRAGMENTS, k=rng.randint(1, 5))) for _ in range(rng.randrange(4))]
    body, headers = b"".join(parts), [*rng.sample(DECOYS, 2), header(b"Content-Type", b"text/plain")]
    if connection := rng.choice([b"", b"", b"keep-alive", b"close", b"TE, Close"]):
        headers.append(header(b"Connection", connection))
    framing = rng.choice(["length", "chunks", "close"])
    if framing == "length":
        headers += [header(b"Content-Length", rng.choice([b"%d", b"%04d", b"%d "]) % len(body))] * rng.randint(1, 2)
    if status in (204, 304):
        body = b""
    elif framing == "chunks" and version:
        headers.append(header(b"Transfer-Encoding", rng.choice([b"chunked", b"Chunked"])))
        sizes = [b"%x", b"%X", b"%03x", b"%x;a=b", b"%x ;a"]
        body = b"\r\n".join(rng.choice(sizes) % len(part) + b"\r\n" + part for part in [*parts, b""])
        body += rng.choice([b"\r\n", b"Trailer: 1\r\n\r\n"])
    rng.shuffle(headers)
    start = b"HTTP/1.%d %d%s" % (version, status, rng.choice([b"", b" ", b" Some Reason"]))
    interim = b"HTTP/1.1 100 Continue\r\n\r\n" * rng.choice([0, 0, 1, 2])
    return interim + b"\r\n".join([start, *headers, b"", b""]), body


def parse_ours(data, rng):
    """The status, type and body, and whether the connection is reusable. `None` if the response is rejected."""
    response, stream = Response(), io.BytesIO(data)
    try:
        while not response.collect(stream.read(rng.choice([1, 1, 2, 7, 40, 1000]))):
            pass
    except (ValueError, ConnectionError):
        return None
    return response.status, response.header("Content-Type"), response.body, response.is_reusable


def parse_standard(data):
    with http.client.HTTPResponse(SimpleNamespace(makefile=lambda _: io.BytesIO(data))) as response:
        try:
            response.begin()
            # The package never reuses a connection of HTTP/1.0.
            is_reusable = response.version == 11 and not response.will_close
            return response.status, response.getheader("Content-Type", ""), response.read(), is_reusable
        except http.client.HTTPException:
            return None


class ParserTest(TestCase):
    def setUp(self):
        self.rng = random.Random(SEED)

    def test_both_read_a_valid_response_alike(self):
        for _ in range(CASES):
            data = b"".join(generate(self.rng))
            self.assertIsNotNone(expected := parse_standard(data), data)
            self.assertEqual(parse_ours(data, self.rng), expected, f"seed {SEED}: {data}")

    def test_a_truncated_response_is_rejected_or_read_alike(self):
        for _ in range(CASES):
            data = b"".join(generate(self.rng))
            self.assert_no_laxer(data[: self.rng.randrange(len(data))])

    def test_a_damaged_body_is_rejected_or_read_alike(self):
        for _ in range(CASES):
            head, body = generate(self.rng)
            start = self.rng.randint(0, len(body))
            noise = bytes(self.rng.choices(b"\r\n\n 01f;-x", k=self.rng.randrange(3)))
            self.assert_no_laxer(head + body[:start] + noise + body[start + self.rng.randrange(3) :])

    def test_a_line_feed_cannot_hide_in_a_chunk_extension(self):
        data = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;a\nb\r\nc\r\n0\r\n\r\n"
        self.assertRaises(ValueError, Response().collect, data)

    def assert_no_laxer(self, data):
        """`http.client` tolerates more, such as a missing end of the head. It also ignores surplus bytes."""
        if ours := parse_ours(data, self.rng):
            self.assertEqual(ours[:3], (parse_standard(data) or ())[:3], f"seed {SEED}: {data}")
