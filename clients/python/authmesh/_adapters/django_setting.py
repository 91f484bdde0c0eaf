"""Builds the mesh and the guards for Django and REST framework from the setting `AUTHMESH`.

The mesh starts when a server loads the middleware. In a module variable or `AppConfig.ready`, it would start in every
`manage.py` command. A change of the setting closes the mesh that it has started, so that a stale reference cannot sign
a real user out during a test. A missing address never selects the fake, or a misconfigured service would report that it
is ready.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any, cast

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.http import HttpRequest
from django.utils.module_loading import import_string

from .._arguments import check_flag
from .._mesh import Mesh, follow
from .._protocol import MeshProtocol
from .guard import CLAIMS_KEY, Guard
from .options import Options, check_options, parse_public_paths
from .requirements import Requirements
from .tokens import Caller

_REQUIREMENTS = frozenset(("scopes", "roles_all", "roles_any", "claims", "claims_all"))
_REQUIRED_ARGUMENTS = ("url", "client", "secret")
_MESH_ARGUMENTS = (*_REQUIRED_ARGUMENTS, "start_blind", "ssl_context", "cache_size")

#: The mesh that the setting describes, once it is needed. `setdefault` is atomic, and a fork could copy a held lock.
_started: dict[str, Mesh] = {}


class Setting:
    def __init__(self, values: Mapping[str, Any]) -> None:
        options = {name.lower(): value for name, value in values.items()}
        for name in ("mesh", "verify", "fallback", "ssl_context"):
            if isinstance(options.get(name), str):
                options[name] = import_string(options[name])
        self.public_paths = parse_public_paths(options.pop("public_paths", ()))
        self.enforces_csrf = options.pop("enforce_csrf", False)
        check_flag("ENFORCE_CSRF", self.enforces_csrf)
        arguments = {name: options.pop(name) for name in _MESH_ARGUMENTS if name in options}
        mesh = options.pop("mesh", None)
        self.mesh: MeshProtocol = _follow_once(arguments, options.get("when_blind")) if mesh is None else mesh
        verify, optional = options.pop("verify", None), options.pop("optional", False)
        self.guard = Guard(self.mesh, verify, optional, cast(Options, options))
        #: REST framework leaves anonymous requests to its permissions, unless the setting requires scopes or claims.
        self.lenient_guard = self.guard.refine({}, optional=not self.guard.requirements)

    def admit(self, request: Any, caller: Caller | None) -> None:
        """Records the result of the middleware, so that a request is verified and counted once."""
        request._authmesh_caller = caller
        request.claims = request.META[CLAIMS_KEY] = caller and caller.claims
        # A browser adds cookies to a forged request, but no other header.
        if caller and not caller.is_from_cookie and not self.enforces_csrf:
            request.csrf_processing_done = True


class ViewOptions:
    """The options of one view. They are checked at once, and combined with the setting at the first request."""

    def __init__(self, options: Options) -> None:
        check_options(options)
        self._requirements = Requirements.parse(options)
        self._options = options
        self._has_only_requirements = options.keys() <= _REQUIREMENTS
        self._setting: Setting | None = None

    def guard(self) -> Guard:
        setting = load_setting()
        if self._setting is not setting:
            self._guard = setting.guard.refine(self._options)
            self._setting = setting
        return self._guard

    def authorize_known(self, request: Any) -> Caller | None:
        """Checks a caller that the setting has accepted. Returns `None` if the view's guard has to verify the token."""
        if self._has_only_requirements and (caller := known_caller(request)):
            load_setting().guard.authorize(caller.claims, self._requirements)
            return caller
        return None


@cache
def load_setting() -> Setting:
    values = getattr(settings, "AUTHMESH", None)
    if not isinstance(values, Mapping):
        raise ImproperlyConfigured("set AUTHMESH to a dict with the keys URL, CLIENT and SECRET")
    try:
        return Setting(values)
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"AUTHMESH: {error}") from error


def set_claims(request: Any, caller: Caller | None) -> None:
    request.claims = request.META[CLAIMS_KEY] = caller and caller.claims


def known_caller(request: Any) -> Caller | None:
    caller = getattr(request, "_authmesh_caller", None)
    return caller if type(caller) is Caller else None


def unwrap(request: Any) -> Any:
    """Django's own request, which REST framework wraps. The type is checked because a mock has every attribute."""
    inner = getattr(request, "_request", None)
    return inner if inner is not None and isinstance(inner, HttpRequest) else request


def _follow_once(arguments: Mapping[str, Any], when_blind: str | None) -> Mesh:
    if missing := [name.upper() for name in _REQUIRED_ARGUMENTS if not arguments.get(name)]:
        raise ValueError(f"set {', '.join(missing)}. In a test, set MESH to a FakeMesh instead")
    if not _started:
        mesh = follow(**arguments, when_blind=when_blind or "serve")
        if _started.setdefault("mesh", mesh) is not mesh:
            mesh.close()
    return _started["mesh"]


def _forget_setting(setting: str, **_: object) -> None:
    if setting == "AUTHMESH":
        load_setting.cache_clear()
        if mesh := _started.pop("mesh", None):
            mesh.close()


setting_changed.connect(_forget_setting)
