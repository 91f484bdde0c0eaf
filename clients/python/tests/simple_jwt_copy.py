"""Classes that projects have copied from the manual, instead of importing ours. They must keep working."""

from rest_framework.exceptions import APIException
from rest_framework_simplejwt import serializers, tokens
from rest_framework_simplejwt.exceptions import TokenError

from authmesh import Refused
from authmesh.django import get_mesh


class Unavailable(APIException):
    status_code = 503
    default_detail = "Try again later."
    wait = 1  # Retry-After


def check(verify, token, **options):
    try:
        return verify(token, **options)
    except Refused as error:
        raise (Unavailable() if error.status == 503 else TokenError(error.reason.description)) from error


class AccessToken(tokens.AccessToken):
    def verify(self):
        super().verify()
        self.claims = check(get_mesh().verify, self.token)


class TokenRefreshSerializer(serializers.TokenRefreshSerializer):
    def validate(self, attrs):
        try:
            self.token_class(attrs["refresh"])
        except TokenError:
            pass  # the base class reports it
        else:
            # Fail before a rotation blacklists the user's only refresh token.
            check(get_mesh().verify_refresh_token, attrs["refresh"])

        data = super().validate(attrs)
        # A sign-out since the first check may have missed the new tokens.
        check(get_mesh().verify_refresh_token, attrs["refresh"])
        return data


class TokenVerifySerializer(serializers.TokenVerifySerializer):
    def validate(self, attrs):
        data = super().validate(attrs)
        is_refresh = tokens.UntypedToken(attrs["token"]).get("token_type") == "refresh"
        check(get_mesh().verify_refresh_token if is_refresh else get_mesh().verify, attrs["token"])
        return data


class SlidingToken(tokens.SlidingToken):
    def verify(self):
        super().verify()
        self.claims = check(get_mesh().verify, self.token)


class TokenRefreshSlidingSerializer(serializers.TokenRefreshSlidingSerializer):
    def validate(self, attrs):
        data = super().validate(attrs)
        check(get_mesh().verify, attrs["token"], max_age=0, when_blind="deny")
        return data
