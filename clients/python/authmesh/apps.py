"""Entries for Django's `INSTALLED_APPS`."""

from django.apps import AppConfig
from django.core import checks

__all__ = ["SimpleJwtConfig"]


class SimpleJwtConfig(AppConfig):
    """Adds system checks that find the parts of a Simple JWT project that would accept a signed-out token."""

    name = "authmesh"
    # A project without Simple JWT may list "authmesh".
    default = False

    def ready(self) -> None:
        # Simple JWT imports models.
        from ._adapters.simple_jwt_checks import check_settings, check_views

        checks.register(check_settings, checks.Tags.security)
        checks.register(check_views, checks.Tags.security, checks.Tags.urls)
