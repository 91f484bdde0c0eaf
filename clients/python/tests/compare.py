"""Does what compare.mjs does, with the other package."""

import json
import sys

from authmesh._stream.table import Table

table, tokens, pairs = None, None, 0
for line in sys.stdin:
    given = json.loads(line)
    tokens = tokens or given["tokens"]
    if "message" in given:
        table = table or Table(given["message"]["key"])
        table.apply(given["message"])
    for token, answer in zip(tokens, given.get("answers", "")):
        reason = table.judge(*token)
        assert (answer == "1") == (reason is None), f"after {pairs} pairs: {reason}, unlike the node: {token}"
        pairs += 1
print(f"{pairs} pairs agree")
