"""Adds to the header `Vary`, without which a cache would serve one user's response to another."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Any

VARY_WITH_COOKIE = "Authorization, Cookie"

_Send = Callable[[Any], Awaitable[None]]


@lru_cache(maxsize=64)
def merge_vary(current: str, added: str) -> str:
    names: dict[str, str] = {}
    for name in f"{current},{added}".replace(",", " ").split():
        names.setdefault(name.lower(), name)
    return "*" if "*" in names else ", ".join(names.values())


def vary_asgi(send: _Send) -> _Send:
    def send_with_vary(message: Any) -> Awaitable[None]:
        if message["type"] != "http.response.start":
            return send(message)
        headers, current = [], b""
        for name, value in message.get("headers", ()):
            if name.lower() == b"vary":
                current += b"," + value
            else:
                headers.append((name, value))
        headers.append((b"vary", merge_vary(current.decode("latin-1"), VARY_WITH_COOKIE).encode("latin-1")))
        return send({**message, "headers": headers})

    return send_with_vary


def vary_wsgi(start_response: Callable[..., Any]) -> Callable[..., Any]:
    def start_with_vary(status: str, headers: list[tuple[str, str]], *args: Any, **kwargs: Any) -> Any:
        others, current = [], ""
        for name, value in headers:
            if name.lower() == "vary":
                current += "," + value
            else:
                others.append((name, value))
        return start_response(status, [*others, ("Vary", merge_vary(current, VARY_WITH_COOKIE))], *args, **kwargs)

    return start_with_vary
