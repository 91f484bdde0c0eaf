"""Keeps Django's page cache from serving a response to a request that a guard would refuse."""

from __future__ import annotations

from functools import cache
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.middleware.cache import FetchFromCacheMiddleware, UpdateCacheMiddleware
from django.utils.module_loading import import_string

from .django_setting import unwrap

#: The cache sets this attribute of a request after a miss, and stores the response if it is still true.
_WILL_CACHE = "_cache_update_cache"


def bypass_outer_cache(request: Any, unwrapped: Any) -> None:
    """A cache that has seen the request before a check would serve the response without that check."""
    if hasattr(unwrapped, _WILL_CACHE) and request.method in ("GET", "HEAD"):
        forbid_caching(request)


def forbid_caching(request: Any) -> None:
    for each in {request, unwrap(request)}:
        each.__class__ = _without_caching(each.__class__)


@cache
def _without_caching(base: type) -> type:
    """Clearing the attribute would not do. An inner `cache_page` sets it again, and shares the outer cache's keys."""
    if hasattr(base, _WILL_CACHE):
        return base
    return type(base.__name__, (base,), {_WILL_CACHE: property(lambda _: False, lambda *_: None)})


def middleware_classes() -> list[type]:
    return [each for each in map(import_string, settings.MIDDLEWARE) if isinstance(each, type)]


def has_site_cache() -> bool:
    return any(issubclass(each, FetchFromCacheMiddleware) for each in middleware_classes())


def check_middleware_order(guard: type) -> None:
    """The cache must look a page up after the token is verified, and store it after it has `Vary`."""
    chain = middleware_classes()
    if guard not in chain:
        return
    position = chain.index(guard)
    for index, middleware in enumerate(chain):
        if issubclass(middleware, FetchFromCacheMiddleware if index < position else UpdateCacheMiddleware):
            raise ImproperlyConfigured(
                f"MIDDLEWARE: put {guard.__name__} after UpdateCacheMiddleware and before FetchFromCacheMiddleware, "
                "or the cache serves protected pages to other users or to revoked tokens"
            )
