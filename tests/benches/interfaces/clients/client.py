"""Times calls of the client library for Python. See mod.rs."""

import json
import os
import sys
import time
from collections.abc import Callable
from typing import Any

import authmesh

mesh = authmesh.follow(os.environ["NODE"], "orders-api", os.environ["SECRET"])
ACTIONS: dict[str, Callable[[dict[str, Any]], object]] = {
    "Verify": lambda call: mesh.verify(call["items"][0]),
    "RevokeSession": lambda call: mesh.sign_out(issuer=call["issuer"], session=call["items"][0], tokens_only=True),
    "SignOut": lambda call: mesh.sign_out(issuer=call["issuer"], subject=call["owner"]),
}

mesh.ready()
for line in sys.stdin:
    request = json.loads(line)
    started_at = time.perf_counter()
    ACTIONS[request["action"]](request)
    print(time.perf_counter() - started_at, flush=True)
mesh.close()
