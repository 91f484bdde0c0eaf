"""Inspects the views of a project, without importing the libraries that they may come from."""

from __future__ import annotations

from typing import Any

from django.urls import Resolver404, resolve


def find_view(request: Any) -> Any:
    # `process_view` would know the view, but the per-site cache responds before that hook.
    try:
        return resolve(request.path_info, getattr(request, "urlconf", None)).func
    except Resolver404:
        return None


def class_of(view: Any) -> Any:
    """The class of a view of REST framework, or `None`."""
    return getattr(view, "cls", None)


def attribute_of(view: Any, name: str) -> Any:
    """The argument of `as_view`, or else the attribute of the class."""
    return getattr(view, "initkwargs", {}).get(name, getattr(class_of(view), name, None))


def path_of(cls: type) -> str:
    return f"{cls.__module__}.{cls.__name__}"


def inherits_from(cls: Any, path: str) -> bool:
    """`path` is that of a class, or of a package for any of its classes."""
    return any(f"{path_of(base)}.".startswith(f"{path}.") for base in getattr(cls, "__mro__", ()))
