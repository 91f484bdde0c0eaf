"""Builds the guards for Django and REST framework from the setting `AUTHMESH`."""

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
from .guard import CLAIMS_KEY, Guard
from .options import Options, check_options, parse_public_paths
from .requirements import Requirements
from .tokens import Caller

_REQUIREMENTS = frozenset(("scopes", "roles_all", "roles_any", "claims", "claims_all"))


class Setting:
    def __init__(self, values: Mapping[str, Any]) -> None:
        options = {name.lower(): value for name, value in values.items()}
        for name in ("mesh", "verify", "fallback"):
            if isinstance(options.get(name), str):
                options[name] = import_string(options[name])
        self.public_paths = parse_public_paths(options.pop("public_paths", ()))
        self.enforces_csrf = options.pop("enforce_csrf", False)
        check_flag("ENFORCE_CSRF", self.enforces_csrf)
        arguments = (options.pop("mesh"), options.pop("verify", None), options.pop("optional", False))
        self.guard = Guard(*arguments, cast(Options, options))
        #: REST framework leaves anonymous requests to its permissions, unless the setting requires scopes or claims.
        self.lenient_guard = self.guard.refine({}, optional=not self.guard.requirements)

    def admit(self, request: Any, caller: Caller | None) -> None:
        """Records the result of the guard, so that a request is verified and counted once."""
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
    if not isinstance(values, Mapping) or "MESH" not in values:
        raise ImproperlyConfigured('set AUTHMESH = {"MESH": "PATH"}, with the dotted path to the result of follow')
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


def _forget_setting(setting: str, **_: object) -> None:
    if setting == "AUTHMESH":
        load_setting.cache_clear()


setting_changed.connect(_forget_setting)
