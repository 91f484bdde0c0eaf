"""Caches verified tokens inside a service, and rejects them as soon as they are revoked.

The adapters are the modules `fastapi`, `flask`, `django`, `rest_framework`, `asgi` and `wsgi`. `testing` has a fake.
"""

from ._adapters.options import Options
from ._calls.sign_out import Effect, Receipt, SignOutError
from ._calls.watch import Watch
from ._claims import Claims
from ._errors import AuthmeshError, Reason, Refused, SetupError
from ._mesh import Mesh, follow
from ._protocol import AdapterMesh, MeshProtocol
from ._status import Status

__all__ = [
    "AdapterMesh",
    "AuthmeshError",
    "Claims",
    "Effect",
    "Mesh",
    "MeshProtocol",
    "Options",
    "Reason",
    "Receipt",
    "Refused",
    "SetupError",
    "SignOutError",
    "Status",
    "Watch",
    "follow",
]
