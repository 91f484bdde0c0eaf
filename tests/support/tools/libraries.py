"""Installs the libraries that the tests of the packages import, into `target/tools`.

    python3 tests/support/tools/libraries.py node|python

prints their folder. If the installation fails, the exit code is 2.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TOOLS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "tools"
# The pinned versions lack wheels for other Pythons, which get the newest versions that they support.
HAS_PINNED_WHEELS = (3, 11) <= sys.version_info < (3, 15)
PIP_INSTALL = [sys.executable, "-m", "pip", "install", "--disable-pip-version-check", "--quiet", "--no-compile"]
PIP_INSTALL += ["--target=site"]


def for_node(project: Path = ROOT / "tests/e2e/fixtures/npm") -> Path:
    command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
    return install("npm", [project / "package-lock.json", project / "package.json"], command) / "node_modules"


def for_python() -> Path:
    files = [ROOT / "clients/python/tests/libraries.txt", ROOT / "tests/support/tools/requirements.txt"]
    # Wheels run no scripts when they are installed.
    command = [*PIP_INSTALL, "--only-binary=:all:", "--no-warn-conflicts", "--requirement=libraries.txt"]
    if HAS_PINNED_WHEELS:
        command.append("--constraint=requirements.txt")
    return install(sys.implementation.cache_tag, files, command) / "site"


def for_dj_rest_auth() -> Path:
    """This library has no wheel, so it is kept apart from those that every test run installs."""
    command = [*PIP_INSTALL, "--no-deps", "--require-hashes", "--requirement=dj-rest-auth.txt"]
    return install("dj-rest-auth", [ROOT / "clients/python/tests/dj-rest-auth.txt"], command) / "site"


def for_charts() -> Path:
    command = [*PIP_INSTALL, "--only-binary=:all:", "--requirement=plot-requirements.txt"]
    return install("charts", [ROOT / "tests/support/tools/plot-requirements.txt"], command) / "site"


def install(name: str, files: list[Path], command: list[str]) -> Path:
    """Runs the command in a new folder with copies of the files, once for each version of them. Returns the folder."""
    digest = hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()
    folder = TOOLS / f"{name}-{digest[:16]}"
    TOOLS.mkdir(parents=True, exist_ok=True)
    with (TOOLS / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if folder.exists():
            return folder
        print(f"installing the libraries of the tests into {folder}", file=sys.stderr)
        # The folder gets its name only when it is complete.
        with tempfile.TemporaryDirectory(dir=TOOLS) as scratch:
            staging = Path(scratch, name)
            staging.mkdir()
            for file in files:
                shutil.copy(file, staging)
            if subprocess.call(command, cwd=staging, stdin=subprocess.DEVNULL, stdout=sys.__stderr__) != 0:
                print(f"could not install the libraries of {files[0].relative_to(ROOT)}", file=sys.stderr)
                sys.exit(2)
            return staging.rename(folder)


if __name__ == "__main__":
    print({"node": for_node, "python": for_python}[sys.argv[1]]())
