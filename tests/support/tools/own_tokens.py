"""Helps to test the packages with tokens that an application signs itself.

    own_tokens.py node ISSUER

starts a node, prints the variables of a service as one line of JSON, and runs until its input is closed.

    own_tokens.py service ISSUER COMMAND...

starts a node and two instances of a service, and checks their sign-outs, and that the service's own checks remain.
`Service` lists the routes that it needs.

ISSUER is a key of `issuers` in tests/e2e/fixtures/own-tokens.json. The server is `$AUTHMESH_BIN`, or cargo builds it.
"""

from __future__ import annotations

import hmac
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

from dev_cluster import ROOT, find_server

# All times are in seconds.
START_TIMEOUT = 120
#: A coherent follower has every revocation that is older than 3 s.
REVOCATION_TIMEOUT = 3
POLL_INTERVAL = 0.02

CONFIG = """
server = {{ listen = "127.0.0.1:0", followers = ["orders-api"], followers_may_sign_out = ["orders-api"] }}
admin = {{ listen = "127.0.0.1:0" }}

[[issuers]]
url = "orders"
audience = "orders-api"
algorithms = ["HS256"]
claims = {claims}
claim_rules = {claim_rules}
{issued_at_claim}

[issuers.own]
secret_files = ["jwt-secret"]
omits = ["iss", "aud"]
refresh_rules = {refresh_rules}
"""


def to_config(name: str) -> str:
    issuer = json.loads((ROOT / "tests/e2e/fixtures/own-tokens.json").read_text())["issuers"][name]
    return CONFIG.format(
        claims=json.dumps([f"{name}={pointer}" for name, pointer in issuer["named_claims"].items()]),
        claim_rules=json.dumps(issuer["claim_rules"]),
        refresh_rules=json.dumps(issuer["refresh_rules"]),
        issued_at_claim=f'issued_at_claim = "{issuer["issued_at_claim"]}"' if "issued_at_claim" in issuer else "",
    )


@contextmanager
def start(command: list[str], variables: dict[str, str], announcement: str) -> Iterator[str]:
    """Yields the URL of a program, once it has printed its address after the announcement."""
    with tempfile.NamedTemporaryFile() as log:
        with subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
            try:
                deadline = time.monotonic() + START_TIMEOUT
                while not (found := re.search(rf"{announcement}(127\.0\.0\.1:\d+)\D", Path(log.name).read_text())):
                    assert process.poll() is None, f"{command[0]} has exited"
                    assert time.monotonic() < deadline, f"{command[0]} did not start"
                    time.sleep(POLL_INTERVAL)
                yield f"http://{found[1]}"
            except BaseException:
                print(Path(log.name).read_text(), file=sys.stderr)
                raise
            finally:
                process.terminate()


@contextmanager
def start_node(issuer: str) -> Iterator[dict[str, str]]:
    server, key = find_server(), secrets.token_urlsafe(32)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "jwt-secret").write_text(f"{key}\n")
        Path(folder, "authmesh.toml").write_text(to_config(issuer))
        options = [f"--config={folder}/authmesh.toml", f"--state-dir={folder}/state"]
        with start([server, "serve", *options], {}, r"is serving.*?address\W+") as url:
            command = [server, "client-secret", "orders-api", "--follower", *options]
            secret = subprocess.check_output(command, env={}, text=True).strip()
            yield {"AUTHMESH_URL": url, "AUTHMESH_CLIENT": "orders-api", "AUTHMESH_SECRET": secret, "JWT_SECRET": key}


class Service:
    """One instance. It prints its URL, takes forms, and knows the users `ann` and `ben`."""

    def __init__(self, url: str) -> None:
        self._url = url

    def sign_in(self, user: str) -> dict[str, str]:
        status, tokens = self._send("/sign-in", form={"username": user, "password": user})
        assert status == 200, f"the sign-in gets {status}"
        return {"access": tokens["access"], "refresh": tokens["refresh"]}

    def refresh(self, token: str) -> tuple[int, Any]:
        return self._send("/refresh", form={"refresh": token})

    def use(self, token: str) -> int:
        return self._send("/orders", token)[0]

    def sign_out(self, path: str, token: str, form: dict[str, str]) -> None:
        """`/sign-out` is for the user, `/sign-out-session` for the session, and `/sign-out-token` for `token`."""
        status, _ = self._send(path, token, form)
        assert status == 204, f"{path} responds with {status}"

    def _send(self, path: str, token: str | None = None, form: dict[str, str] | None = None) -> tuple[int, Any]:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = Request(self._url + path, None if form is None else urlencode(form).encode(), headers)
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=START_TIMEOUT) as response:
                return response.status, json.loads(response.read() or "null")
        except HTTPError as error:
            return error.code, None


def assert_accepted(service: Service, tokens: dict[str, str]) -> None:
    assert service.use(tokens["access"]) == 200, "the access token is rejected"
    status, renewed = service.refresh(tokens["refresh"])
    assert status == 200, f"the refresh token gets {status}"
    assert service.use(renewed["access"]) == 200, "the renewed token is rejected"


def assert_revoked(service: Service, access_token: str) -> None:
    deadline = time.monotonic() + REVOCATION_TIMEOUT
    while service.use(access_token) != 401:
        assert time.monotonic() < deadline, "a revoked access token does not get 401"
        time.sleep(POLL_INTERVAL)


def read_claims(token: str) -> Any:
    return json.loads(urlsafe_b64decode(token.split(".")[1] + "=="))


def to_base64url(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def with_expiry(token: str, key: str, seconds_left: int) -> str:
    now = int(time.time())
    claims = {**read_claims(token), "iat": now - 60, "exp": now + seconds_left}
    message = f"{token.split('.')[0]}.{to_base64url(json.dumps(claims).encode())}"
    return f"{message}.{to_base64url(hmac.digest(key.encode(), message.encode(), 'sha256'))}"


def check_own_rules_remain(service: Service, key: str) -> None:
    tokens = service.sign_in("ben")
    # Within the node's leeway, only the service's own library rejects an expired token.
    for seconds_left, expected in [(600, 200), (-2, 401)]:
        access, refresh = (with_expiry(tokens[kind], key, seconds_left) for kind in ("access", "refresh"))
        statuses = [service.use(access), service.refresh(refresh)[0]]
        assert statuses == [expected] * 2, f"tokens with {seconds_left} s left get {statuses}"

    old, new = map(read_claims, [tokens["access"], service.refresh(tokens["refresh"])[1]["access"]])
    changed = {name for name in {*old, *new} if old.get(name) != new.get(name)}
    assert changed <= {"iat", "exp", "jti"}, f"a refresh changes {changed}"


def check_sign_outs(first: Service, second: Service) -> None:
    phone, laptop, tablet, bystander = map(first.sign_in, ["ann", "ann", "ann", "ben"])
    for tokens in (phone, laptop, tablet, bystander):
        assert_accepted(second, tokens)
    assert second.use(phone["refresh"]) == 401, "a refresh token passes as an access token"
    assert second.refresh(phone["access"])[0] == 401, "an access token passes as a refresh token"

    renewed = second.refresh(phone["refresh"])[1]["access"]
    first.sign_out("/sign-out-session", phone["access"], {})
    assert second.refresh(phone["refresh"])[0] == 401, "the refresh token outlives its session"
    assert_revoked(second, phone["access"])
    assert_revoked(second, renewed)
    assert_accepted(second, laptop)

    first.sign_out("/sign-out-token", laptop["access"], {"token": laptop["refresh"]})
    assert second.refresh(laptop["refresh"])[0] == 401, "a revoked refresh token passes"
    first.sign_out("/sign-out-token", laptop["access"], {"token": laptop["access"]})
    assert_revoked(second, laptop["access"])
    assert_accepted(second, tablet)

    # At the start of a second, the next sign-in would fall into the second of the sign-out.
    time.sleep(1 - time.time() % 1)
    first.sign_out("/sign-out", tablet["access"], {})
    assert_accepted(second, second.sign_in("ann"))
    assert second.refresh(tablet["refresh"])[0] == 401, "the refresh token outlives the user's sign-out"
    assert_revoked(second, tablet["access"])
    assert_accepted(second, bystander)


def main(mode: str, issuer: str, *command: str) -> None:
    with ExitStack() as stack:
        variables = stack.enter_context(start_node(issuer))
        if mode == "node":
            print(json.dumps(variables), flush=True)
            sys.stdin.read()
            return
        instances = (start(list(command), {**os.environ, **variables}, "http://") for _ in range(2))
        first, second = (Service(stack.enter_context(instance)) for instance in instances)
        check_own_rules_remain(first, variables["JWT_SECRET"])
        check_sign_outs(first, second)


if __name__ == "__main__":
    main(*sys.argv[1:])
