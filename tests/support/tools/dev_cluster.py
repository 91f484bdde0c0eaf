"""Starts the nodes for the tests of the packages: `authmesh serve --dev`, with two nodes and 2,000 revocations.

As a program, it prints the tests' environment variables as one line of JSON, and runs until its input is closed.
The server is `$AUTHMESH_BIN`. Without that variable, cargo builds it.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

ROOT = Path(__file__).resolve().parents[3]


def is_needed_by(test_file: Path) -> bool:
    """Whether a file of the tests for Python or Node.js uses the nodes. The other files are the quick tests."""
    return re.search(r"\bNODES\b|OWN_TOKENS_SCRIPT|own_tokens\.py", test_file.read_text(encoding="utf-8")) is not None


def find_server() -> str:
    if server := os.environ.get("AUTHMESH_BIN"):
        return server
    build = ["cargo", "build", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(build, cwd=ROOT).splitlines())
    return str(next(message["executable"] for message in messages if message.get("executable")))


def parse_variables(greeting: str) -> dict[str, str]:
    exported = dict(re.findall(r"(AUTHMESH_\w+)=(\S+)", greeting))
    return {
        **exported,
        "NODES": ",".join(re.findall(r"^ +\S+ +(http://\S+) +http://\S+$", greeting, re.MULTILINE)),
        "ISSUER": re.findall(r"issuer (http://\S+)", greeting)[0],
        "ADMIN": exported["AUTHMESH_ADMIN_URL"],
        "ADMIN_TOKEN": exported["AUTHMESH_ADMIN_TOKEN"],
    }


def add_revocations(admin: str, credential: str) -> None:
    headers = {"Authorization": f"Bearer {credential}", "Content-Type": "application/json"}
    for batch in range(2):
        body = [{"subject": f"user-{batch}-{number}", "provider": False} for number in range(1000)]
        request = Request(f"{admin}/v1/revocations", json.dumps(body).encode(), headers)
        with build_opener(ProxyHandler({})).open(request, timeout=120) as response:
            response.read()


@contextmanager
def start() -> Iterator[dict[str, str]]:
    """Yields the variables to add to the environment. There are none if `NODES` already names running nodes."""
    if "NODES" in os.environ:
        yield {}
        return
    command = [find_server(), "serve", "--dev", "--nodes=2", "--port-base=0"]
    # The nodes must neither read the user's settings nor write into the home directory.
    settings = {name: value for name, value in os.environ.items() if not re.search("(?i)^AUTHMESH_|_PROXY$", name)}
    settings["XDG_STATE_HOME"] = os.devnull
    with tempfile.TemporaryFile("w+") as log:
        with subprocess.Popen(command, env=settings, stdout=subprocess.PIPE, stderr=log, text=True) as server:
            try:
                greeting = "".join(takewhile(lambda line: "Ctrl-C stops" not in line, server.stdout or []))
                if not greeting:
                    log.seek(0)
                    raise RuntimeError(f"{command[0]} did not start:\n{log.read()}")
                variables = parse_variables(greeting)
                add_revocations(variables["ADMIN"], variables["ADMIN_TOKEN"])
                # Some tests start a node of their own.
                yield {**variables, "AUTHMESH_BIN": command[0]}
            finally:
                server.terminate()


if __name__ == "__main__":
    with start() as added:
        print(json.dumps(added), flush=True)
        sys.stdin.read()
