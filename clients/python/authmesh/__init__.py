"""Caches verified tokens inside a service, and rejects them as soon as they are revoked.

The adapters are in `authmesh.fastapi`, `authmesh.asgi` and `authmesh.wsgi`, and a fake is in `authmesh.testing`.
"""

from ._calls.sign_out import Effect, Receipt, SignOutError
from ._calls.watch import Watch
from ._claims import Claims
from ._errors import AuthmeshError, Reason, Refused, SetupError
from ._mesh import Mesh, follow
from ._status import Status

__all__ = [
    "AuthmeshError",
    "Claims",
    "Effect",
    "Mesh",
    "Reason",
    "Receipt",
    "Refused",
    "SetupError",
    "SignOutError",
    "Status",
    "Watch",
    "follow",
]
