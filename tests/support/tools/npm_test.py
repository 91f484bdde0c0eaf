"""Runs the tests of the package for Node.js: `npm test -- [--OPTION=VALUE...] [FILE...]`.

The options are those of `node --test`. The tests run in a temporary project that has a copy of the package, so they
import it as a service does. The tests in `test/nestjs` have libraries of their own, and run only if they are named.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import dev_cluster
import libraries
from libraries import ROOT

PACKAGE = ROOT / "clients/node"


def create_project(scratch: Path, tests: Path) -> Path:
    project = scratch / "test"
    has_libraries = (tests / "package-lock.json").exists()
    (scratch / "node_modules").symlink_to(libraries.for_node(tests) if has_libraries else libraries.for_node())
    shutil.copytree(PACKAGE / "test", project)
    shutil.copytree(tests, project, dirs_exist_ok=True)
    shutil.copytree(PACKAGE, project / "node_modules/authmesh", ignore=shutil.ignore_patterns("test", "node_modules"))
    shutil.copy(ROOT / "clients/vectors.json", project)
    (project / "package.json").write_text('{"private": true, "type": "module"}')
    return project


def is_supported(file: Path) -> bool:
    """NestJS calls `require` on ES modules, which the package's oldest Node.js cannot do."""
    if "@nestjs/platform" not in file.read_text(encoding="utf-8"):
        return True
    if subprocess.call(["node", "--eval", "process.exitCode = process.features.require_module ? 0 : 1"]) == 0:
        return True
    print(f"skipped {file.name}: NestJS needs Node.js 20.19, 22.12 or newer", flush=True)
    return False


def main(arguments: list[str]) -> int:
    options = [argument for argument in arguments if argument.startswith("-")]
    files = [Path(argument) for argument in arguments if argument not in options]
    if unknown := [file for file in files if not file.is_file()]:
        sys.exit(f"{unknown[0]} is not a file. Name one such as test/cache.test.mjs, or an option as --NAME=VALUE")
    if not files:
        files = sorted(filter(is_supported, PACKAGE.glob("test/*.test.mjs")))
        if os.environ.get("AUTHMESH_QUICK"):
            files = [file for file in files if not dev_cluster.is_needed_by(file)]
    with ExitStack() as stack:
        project = create_project(Path(stack.enter_context(tempfile.TemporaryDirectory())), files[0].resolve().parent)
        os.environ["MANUAL"] = str(ROOT / "docs")
        if any(map(dev_cluster.is_needed_by, files)):
            os.environ.update(stack.enter_context(dev_cluster.start()))
        return subprocess.call(["node", "--test", *options, *(file.name for file in files)], cwd=project)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
