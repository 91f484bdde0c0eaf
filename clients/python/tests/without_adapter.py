"""A service with Django and Authlib that calls `check` itself. Its settings are in the environment."""

import json
import os
import urllib.request

from authlib.jose import JsonWebKey, jwt
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

from authmesh import Refused, follow

with urllib.request.urlopen(f"{os.environ['ISSUER']}/jwks") as answer:
    keys = JsonWebKey.import_key_set(json.load(answer))
mesh = follow(os.environ["URL"], "orders-api", os.environ["AUTHMESH_SECRET"], when_blind="deny")


class Answer:
    """Answers for views that refuse a token."""

    def __init__(self, get_response):
        self.get_response = get_response

    def __call__(self, request):
        return self.get_response(request)

    def process_exception(self, request, error):
        if isinstance(error, Refused):
            return HttpResponse(str(error), status=error.status, headers=error.headers)


def orders(request):
    token = request.headers["Authorization"].removeprefix("Bearer ")
    claims = jwt.decode(token, keys, claims_options={"aud": {"essential": True, "value": "orders-api"}})
    claims.validate()
    mesh.check(token, claims)
    return HttpResponse(f"orders of {claims['sub']}")


urlpatterns = [path("orders", orders)]
settings.configure(
    SECRET_KEY="only-for-this-test", ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, MIDDLEWARE=[f"{__name__}.Answer"]
)
application = get_wsgi_application()
mesh.ready()
