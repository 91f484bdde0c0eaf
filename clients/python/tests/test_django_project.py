"""Follows the manual's page for Django in a project from `django-admin startproject`."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import TestCase

from support import NODES, issue, recipe

#: For each file, a string that identifies its code block.
FILES = {"settings": "AuthmeshMiddleware", "views": "APIView", "urls": "views.health", "tests": "APITestCase"}
VISIT = """
import os, threading
from django.contrib.auth.models import User
from django.core.management import call_command
from django.test import Client
from authmesh.django import get_mesh

call_command("migrate", verbosity=0, skip_checks=False)
call_command("spectacular", fail_on_warn=True)
print("threads", threading.active_count())

client = Client(enforce_csrf_checks=True, HTTP_HOST="localhost")
User.objects.create_superuser("root", password="a")
csrf = client.get("/admin/login/").cookies["csrftoken"].value
client.post("/admin/login/", {"username": "root", "password": "a", "csrfmiddlewaretoken": csrf})
get_mesh().ready(60)
for path in ("/admin/", "/healthz", "/orders"):
    print(client.get(path).status_code)
for path, user in [("/refunds", "BEN"), ("/refunds", "ANN"), ("/sign-out", "ANN"), ("/refunds", "ANN")]:
    print(client.post(path, HTTP_AUTHORIZATION=f"Bearer {os.environ[user]}").status_code)
"""


class ProjectTest(TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.TemporaryDirectory()
        cls.addClassCleanup(cls.folder.cleanup)
        cls.run_python("-m", "django", "startproject", "shop", ".")
        for name, marker in FILES.items():
            with Path(cls.folder.name, f"shop/{name}.py").open("a") as file:
                file.write(recipe(marker, "django.md"))

    @classmethod
    def run_python(cls, *arguments, **variables):
        variables |= {name: value for name, value in os.environ.items() if not name.startswith("AUTHMESH_")}
        command = [sys.executable, *arguments]
        result = subprocess.run(command, cwd=cls.folder.name, env=variables, capture_output=True, text=True)
        assert result.returncode == 0, result.stderr
        return result

    def test_the_unit_tests_need_no_node(self):
        self.assertIn("Ran 2 tests", self.run_python("manage.py", "test").stderr)

    def test_commands_start_no_mesh_and_the_api_works_beside_the_admin_site(self):
        variables = {
            "AUTHMESH_URL": NODES[0],
            "AUTHMESH_CLIENT": "dev",
            "AUTHMESH_SECRET": os.environ["AUTHMESH_SECRET"],
            "ANN": issue("django-ann&roles=admin")[0],
            "BEN": issue("django-ben")[0],
        }
        output = " ".join(self.run_python("manage.py", "shell", "-c", VISIT, **variables).stdout.split())
        self.assertIn("security: - authmesh: []", output)
        self.assertIn("securitySchemes: authmesh: type: http scheme: bearer", output)
        self.assertIn("threads 1 200 200 401 403 200 204 401", output)
