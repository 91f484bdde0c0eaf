"""Sends each kind of token, in each state, to each view of a Simple JWT project. Prints the responses as JSON."""

from __future__ import annotations

import json
import logging
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import django
import jwt
from django.conf import settings
from django.contrib.auth import get_user_model
from django.db import transaction
from django.test import Client

KEY = os.environ["JWT_SECRET"]
STATES = ("valid", "expired", "forged", "malformed", "empty", "blacklisted", "inactive", "old-password", "signed-out")
FIELDS = {"/refresh": "refresh", "/verify": "token", "/blacklist": "refresh", "/slide": "token"}

client = Client()


@contextmanager
def rolled_back() -> Iterator[None]:
    with transaction.atomic():
        yield
        transaction.set_rollback(True)


def sign_in(user: str) -> dict[str, str]:
    form = {"username": user, "password": user}
    return {**client.post("/sign-in", form).json(), "sliding": client.post("/sliding", form).json()["token"]}


def sign_again(tokens: dict[str, str], key: str, **changes: int) -> dict[str, str]:
    return {kind: jwt.encode({**jwt.decode(token, KEY, ["HS256"]), **changes}, key) for kind, token in tokens.items()}


def create_tokens(state: str) -> dict[str, str]:
    user = get_user_model().objects.create_user(state, password=state)
    tokens = sign_in(state)

    if state == "expired":
        return sign_again(tokens, KEY, exp=int(time.time()) - 60)
    if state == "forged":
        return sign_again(tokens, "x" * 32)
    if state in ("malformed", "empty"):
        return dict.fromkeys(tokens, "" if state == "empty" else "nö.token")

    if state == "blacklisted":
        client.post("/blacklist", {"refresh": tokens["refresh"]})
    elif state == "inactive":
        user.is_active = False
    elif state == "old-password":
        user.set_password("another")
    elif state == "signed-out" and hasattr(settings, "AUTHMESH"):
        assert client.post("/sign-out", HTTP_AUTHORIZATION=f"Bearer {tokens['access']}").status_code == 204
    user.save()
    return tokens


def send(path: str, header: str = "", form: dict[str, str] | None = None) -> dict[str, Any]:
    """The response, in which each new token is replaced by the names of its claims."""
    with rolled_back():
        response = (client.post if form else client.get)(path, form, HTTP_AUTHORIZATION=header)

    body = response.json()
    if form and response.status_code == 200:
        body = {name: sorted(jwt.decode(token, KEY, ["HS256"])) for name, token in body.items()}
    # The methods are in a random order.
    del response.headers["Allow"]
    return {"status": response.status_code, "headers": dict(response.headers), "body": body}


def send_all() -> Iterator[tuple[str, dict[str, Any]]]:
    forms = {"/sign-in": {"username": "ben", "password": "ben"}, "/refresh": {"refresh": sign_in("ben")["refresh"]}}
    yield "no token", send("/orders")

    for state in STATES:
        for kind, token in create_tokens(state).items():
            yield f"{state} {kind} at /orders as JWT", send("/orders", f"JWT {token}")
            for path in ("/orders", "/stateless"):
                yield f"{state} {kind} at {path}", send(path, f"Bearer {token}")
            if kind != "sliding":
                yield f"{state} {kind} at /plain", send("/plain", f"Bearer {token}")
            for path, field in FIELDS.items():
                yield f"{state} {kind} at {path}", send(path, form={field: token})
            for path, form in forms.items():
                yield f"{state} {kind} in the header of {path}", send(path, f"Bearer {token}", form)


if __name__ == "__main__":
    django.setup()
    logging.getLogger("django.request").setLevel(logging.ERROR)
    with rolled_back():
        print(json.dumps(dict(send_all())))
