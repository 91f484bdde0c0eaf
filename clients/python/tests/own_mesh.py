"""A user's own mesh from before `verify_refresh_token`. mypy must accept it as it is, so never add a method."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol
from uuid import UUID

from authmesh import Claims, MeshProtocol, Reason, Receipt, Status, Watch, asgi, fastapi, flask, wsgi
from authmesh._own_verify import AsyncVerify, Verify


class OwnMesh(Protocol):
    @property
    def coherent(self) -> bool: ...

    def ready(self, timeout: float | None = None) -> bool: ...

    async def ready_async(self, timeout: float | None = None) -> bool: ...

    def verify(
        self,
        token: str | bytes,
        *,
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: Verify | None = None,
    ) -> Claims: ...

    async def verify_async(
        self,
        token: str | bytes,
        *,
        max_age: float | None = None,
        when_blind: str | None = None,
        fallback: AsyncVerify | None = None,
    ) -> Claims: ...

    def sign_out_user(self, claims: Claims, *, why: str | None = None) -> Receipt: ...

    async def sign_out_user_async(self, claims: Claims, *, why: str | None = None) -> Receipt: ...

    def sign_out_session(self, claims: Claims, *, why: str | None = None) -> Receipt: ...

    async def sign_out_session_async(self, claims: Claims, *, why: str | None = None) -> Receipt: ...

    def sign_out(
        self,
        *,
        subject: str | None = None,
        session: str | None = None,
        token: str | bytes | None = None,
        except_session: str | None = None,
        issuer: str | None = None,
        why: str | None = None,
    ) -> Receipt: ...

    async def sign_out_async(
        self,
        *,
        subject: str | None = None,
        session: str | None = None,
        token: str | bytes | None = None,
        except_session: str | None = None,
        issuer: str | None = None,
        why: str | None = None,
    ) -> Receipt: ...

    def watch(self, token: str | bytes) -> Watch: ...

    async def until_revoked(self, token: str | bytes) -> Reason: ...

    def check(self, token: str | bytes, claims: Mapping[str, Any], when_blind: str | None = None) -> None: ...

    def status(self) -> Status: ...

    def close(self) -> None: ...


def pass_to_adapters(app: Any, mesh: OwnMesh) -> None:
    asgi.AuthmeshMiddleware(app, mesh)
    wsgi.AuthmeshMiddleware(app, mesh)
    fastapi.require_token(mesh)
    flask.require_token(mesh)
    flask.protect(app, mesh)


def sign_out_by_id(mesh: MeshProtocol, user: int | UUID) -> None:
    mesh.sign_out(subject=user)
