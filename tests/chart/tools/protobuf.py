"""Decodes the Secrets in which Helm stores its releases. Helm sends only these as protobuf, and accepts JSON in return.

The field numbers are those of `runtime.Unknown`, `ObjectMeta` and `Secret` in the generated.proto files of Kubernetes.
"""

import base64
import io
from collections import defaultdict

MEDIA_TYPE = "application/vnd.kubernetes.protobuf"
PREFIX = b"k8s\0"
LENGTH_DELIMITED = 2


def read_varint(stream):
    value, shift = 0, 0
    while (byte := stream.read(1)[0]) & 0x80:
        value, shift = value | (byte & 0x7F) << shift, shift + 7
    return value | byte << shift


def parse(message):
    """Returns the values of each field number. A Secret has only varints and length-delimited fields."""
    stream, fields = io.BytesIO(message), defaultdict(list)
    while stream.tell() < len(message):
        tag, value = read_varint(stream), read_varint(stream)
        fields[tag >> 3].append(stream.read(value) if tag & 7 == LENGTH_DELIMITED else value)
    return fields


def parse_map(entries, convert):
    return {entry[1][0].decode(): convert(entry[2][0]).decode() for entry in map(parse, entries)}


def decode_secret(body):
    secret = parse(parse(body.removeprefix(PREFIX))[2][0])
    metadata = parse(secret[1][0])
    return {
        "metadata": {"name": metadata[1][0].decode(), "labels": parse_map(metadata[11], bytes)},
        "data": parse_map(secret[2], base64.b64encode),
        "type": secret[3][0].decode(),
    }
