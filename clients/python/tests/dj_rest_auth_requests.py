"""Sends tokens in each state to each view of a dj-rest-auth project. Prints the responses as JSON."""

from __future__ import annotations

import json
import logging
import os
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import django
from django.conf import settings
from django.contrib.auth import get_user_model
from django.test import Client, override_settings
from simple_jwt_requests import KEY, rolled_back, sign_again
from support import Relay, eventually

HAS_COOKIES = os.environ["TOKENS_IN"] == "cookies"
STATES = ("valid", "expired", "forged", "swapped", "inactive", "signed-out")


def sign_in(user: str) -> dict[str, str]:
    response = Client().post("/auth/login/", {"username": user, "password": user})
    tokens = {name: cookie.value for name, cookie in response.cookies.items()} if HAS_COOKIES else response.json()
    return {kind: tokens[kind] for kind in ("access", "refresh")}


def create_client(tokens: dict[str, str]) -> Client:
    if not HAS_COOKIES:
        return Client(headers={"Authorization": f"Bearer {tokens['access']}"})
    client = Client()
    client.cookies.load(tokens)
    return client


def sign_out_during_a_stream(client: Client) -> None:
    stream = iter(client.get("/events"))
    assert next(stream) == b"data: tick"
    assert client.post("/sign-out").status_code == 204
    # The stream is endless, so only its abort ends this wait in time.
    with suppress(ConnectionResetError):
        eventually(lambda: not next(stream))


def create_tokens(state: str) -> dict[str, str]:
    user = get_user_model().objects.create_user(state, password=state)
    tokens = sign_in(state)

    if state == "expired":
        return sign_again(tokens, KEY, exp=int(time.time()) - 60)
    if state == "forged":
        return sign_again(tokens, "x" * 32)
    if state == "swapped":
        return {"access": tokens["refresh"], "refresh": tokens["access"]}

    if state == "inactive":
        user.is_active = False
        user.save()
    elif state == "signed-out":
        # This puts the user's page into the cache.
        assert create_client(tokens).get("/public").json() == {"user": state}
        if hasattr(settings, "AUTHMESH"):
            sign_out_during_a_stream(create_client(tokens))
            assert create_client(sign_in(state)).get("/auth/user/").status_code == 200
    return tokens


def describe(response: Any) -> dict[str, Any]:
    """Omits what differs between two runs: tokens and times."""
    body = {
        name: bool(value) if name.startswith(("access", "refresh")) else value
        for name, value in response.json().items()
    }
    return {
        "status": response.status_code,
        "body": body,
        "cookies": {name: bool(cookie.value) for name, cookie in response.cookies.items()},
        "headers": {name: response.get(name) for name in ("WWW-Authenticate", "Retry-After", "Vary")},
    }


def send_each(tokens: dict[str, str]) -> Iterator[tuple[str, dict[str, Any]]]:
    refresh = {} if HAS_COOKIES else {"refresh": tokens["refresh"]}
    for path, form in {
        "/auth/login/": {"username": "ben", "password": "ben"},
        "/auth/logout/": refresh,
        "/auth/password/reset/": {"email": "nobody@example.com"},
        "/auth/password/change/": dict.fromkeys(["new_password1", "new_password2"], "a long new password"),
        "/auth/token/refresh/": refresh,
        "/auth/token/refresh": refresh,
        "/auth/token/verify/": {"token": tokens["access"]},
        "/auth/user/": None,
        "/public": None,
        "/plain": None,
    }.items():
        client = create_client(tokens)
        with rolled_back():
            response = client.get(path) if form is None else client.post(path, form)
        yield path, describe(response)


def send_all() -> dict[str, Any]:
    responses = {state: dict(send_each(create_tokens(state))) for state in STATES}
    if hasattr(settings, "AUTHMESH"):
        with override_settings(AUTHMESH={**settings.AUTHMESH, "URL": Relay(None).url}):
            responses["outage"] = dict(send_each(sign_in("ann")))
    return responses


if __name__ == "__main__":
    django.setup()
    logging.getLogger("django.request").setLevel(logging.ERROR)
    with rolled_back():
        print(json.dumps(send_all()))
