"""Rejects revoked tokens in services that verify tokens themselves.

The adapters are in `authmesh.fastapi`, `authmesh.asgi` and `authmesh.wsgi`, and a fake is in `authmesh.testing`.
"""

from ._errors import AuthmeshError, Reason, Refused, SetupError
from ._mesh import Mesh, Status, follow

__all__ = ["AuthmeshError", "Mesh", "Reason", "Refused", "SetupError", "Status", "follow"]
