"""dj-rest-auth's URLs, with a refresh that rejects signed-out tokens. Include this instead of `dj_rest_auth.urls`."""

from dj_rest_auth import jwt_auth, urls
from django.urls import URLPattern

from .simple_jwt import TokenRefreshSerializer

__all__ = ["CookieTokenRefreshSerializer", "token_refresh", "urlpatterns"]


class CookieTokenRefreshSerializer(jwt_auth.CookieTokenRefreshSerializer, TokenRefreshSerializer):
    pass


#: Replaces `get_refresh_view().as_view()`, which ignores Simple JWT's `TOKEN_REFRESH_SERIALIZER`.
token_refresh = jwt_auth.get_refresh_view().as_view(serializer_class=CookieTokenRefreshSerializer)

urlpatterns = [
    URLPattern(route.pattern, token_refresh, route.default_args, route.name) if route.name == "token_refresh" else route
    for route in urls.urlpatterns
]
