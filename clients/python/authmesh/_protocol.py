"""The interfaces that `Mesh` and the fake implement."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol, TypeVar

from ._calls.sign_out import Id, Receipt
from ._calls.watch import Watch
from ._claims import Claims
from ._errors import Reason
from ._own_verify import AsyncVerify, Verify
from ._status import Status

_MeshT = TypeVar("_MeshT", bound="MeshProtocol")


class AdapterMesh(Protocol):
    """What an adapter needs from a wrapper or a mock of your own. Unlike `MeshProtocol`, it gains no methods."""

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

    def watch(self, token: str | bytes) -> Watch: ...

    def check(self, token: str | bytes, claims: Mapping[str, Any], when_blind: str | None = None) -> None: ...


class MeshProtocol(AdapterMesh, Protocol):
    """The type for code that takes a real mesh or a fake. `Mesh` documents the methods."""

    @property
    def coherent(self) -> bool: ...

    def ready(self, timeout: float | None = None) -> bool: ...

    async def ready_async(self, timeout: float | None = None) -> bool: ...

    def verify_refresh_token(self, token: str | bytes | None) -> Claims: ...

    async def verify_refresh_token_async(self, token: str | bytes | None) -> Claims: ...

    def sign_out_user(self, claims: Claims, *, why: str | None = None, tokens_only: bool = False) -> Receipt: ...

    async def sign_out_user_async(
        self, claims: Claims, *, why: str | None = None, tokens_only: bool = False
    ) -> Receipt: ...

    def sign_out_session(self, claims: Claims, *, why: str | None = None, tokens_only: bool = False) -> Receipt: ...

    async def sign_out_session_async(
        self, claims: Claims, *, why: str | None = None, tokens_only: bool = False
    ) -> Receipt: ...

    def sign_out(
        self,
        *,
        subject: Id | None = None,
        session: Id | None = None,
        token: str | bytes | None = None,
        except_session: Id | None = None,
        issuer: str | None = None,
        why: str | None = None,
        tokens_only: bool = False,
    ) -> Receipt: ...

    async def sign_out_async(
        self,
        *,
        subject: Id | None = None,
        session: Id | None = None,
        token: str | bytes | None = None,
        except_session: Id | None = None,
        issuer: str | None = None,
        why: str | None = None,
        tokens_only: bool = False,
    ) -> Receipt: ...

    async def until_revoked(self, token: str | bytes) -> Reason: ...

    def status(self) -> Status: ...

    def close(self) -> None: ...

    def __enter__(self: _MeshT) -> _MeshT:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self: _MeshT) -> _MeshT:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()
