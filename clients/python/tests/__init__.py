"""Lets `python -m unittest tests` run the tests in a clone. A file can take the place of `tests`.

The tests expect what `cargo xtask integration` gives them: an installed package, its libraries, and a working directory
with their scripts and the test vectors.
"""

import atexit
import os
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

TESTS = Path(__file__).resolve().parent
ROOT = TESTS.parents[2]
sys.path.append(str(ROOT / "tests/support/tools"))

import dev_cluster  # noqa: E402
import libraries  # noqa: E402

_resources = ExitStack()
atexit.register(_resources.close)


def _enter_project():
    project = Path(_resources.enter_context(tempfile.TemporaryDirectory()))
    for file in [*TESTS.glob("[!_]*"), ROOT / "clients/vectors.json"]:
        (project / file.name).symlink_to(file)
    folders = [str(folder) for folder in (TESTS, TESTS.parent, project, libraries.for_python())]
    sys.path[:0] = folders
    # The package needs one of the libraries.
    from authmesh._calls.reports import VERSION

    (project / "authmesh.egg-info").write_text(f"Name: authmesh\nVersion: {VERSION}\n")
    os.environ.update(PYTHONPATH=os.pathsep.join(folders), MANUAL=str(ROOT / "docs"))
    if "/" in (server := os.environ.get("AUTHMESH_BIN", "")):
        os.environ["AUTHMESH_BIN"] = os.path.abspath(server)
    os.chdir(project)


def start_nodes():
    os.environ.update(_resources.enter_context(dev_cluster.start()))


def load_tests(loader, _tests, pattern):
    files = sorted(TESTS.glob(pattern or "test_*.py"))
    if os.environ.get("AUTHMESH_QUICK"):
        files = [file for file in files if not dev_cluster.is_needed_by(file)]
    return loader.loadTestsFromNames(f"tests.{file.stem}" for file in files)


_enter_project()
