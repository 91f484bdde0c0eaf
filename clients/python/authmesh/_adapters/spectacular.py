"""Describes the authentication class to drf-spectacular. Importing this module registers the extension."""

from drf_spectacular.extensions import OpenApiAuthenticationExtension


class BearerScheme(OpenApiAuthenticationExtension):  # type: ignore[no-untyped-call]
    target_class = "authmesh.rest_framework.AuthmeshAuthentication"
    match_subclasses = True
    #: A project's own extension takes precedence.
    priority = -1
    name = "authmesh"

    def get_security_definition(self, auto_schema: object) -> dict[str, str]:
        return {"type": "http", "scheme": "bearer"}
