"""A project from `django-admin startproject` that signs its own tokens."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import TestCase

OWN_TOKENS_SCRIPT = [sys.executable, str(Path(os.environ["MANUAL"]).parent / "tests/support/tools/own_tokens.py")]
SET_UP = """
from django.contrib.auth.models import User
from django.core.management import call_command

call_command("migrate", verbosity=0)
for name in ("ann", "ben"):
    User.objects.create_user(name, password=name)
"""


def read_script(name: str) -> str:
    return Path(__file__).with_name(name).read_text()


@contextmanager
def start_node(issuer: str) -> Iterator[dict[str, str]]:
    """Yields the environment of a service."""
    with subprocess.Popen([*OWN_TOKENS_SCRIPT, "node", issuer], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
        yield json.loads(node.stdout.readline())


class Project:
    def __init__(self, owner: type[TestCase], **modules: list[str]) -> None:
        """Appends to the modules of the package `shop`. The generated settings are in the module `before`."""
        folder = tempfile.TemporaryDirectory()
        owner.addClassCleanup(folder.cleanup)
        self.folder = folder.name
        self.run(sys.executable, "-m", "django", "startproject", "shop", ".")

        shop = Path(self.folder, "shop")
        (shop / "settings.py").rename(shop / "before.py")
        for name, parts in modules.items():
            with (shop / f"{name}.py").open("a") as file:
                file.writelines(parts)
        self.run(sys.executable, "manage.py", "shell", "-c", SET_UP)

    def run(self, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        variables = {**os.environ, **variables}
        result = subprocess.run(command, cwd=self.folder, env=variables, capture_output=True, text=True)
        assert result.returncode == 0, result.stderr
        return result

    def report(self, script: str, settings: str, **variables: str) -> Any:
        """The JSON that a script prints."""
        variables["DJANGO_SETTINGS_MODULE"] = f"shop.{settings}"
        return json.loads(self.run(sys.executable, "-c", read_script(script), **variables).stdout)

    def check(self, settings: str) -> str:
        """The errors of the system checks."""
        command = [sys.executable, "manage.py", "check", f"--settings=shop.{settings}"]
        result = subprocess.run(command, cwd=self.folder, capture_output=True, text=True)
        return result.stderr if result.returncode else ""
