"""Finds the programs that the tests take from conda-forge, and installs them into the user's cache.

    python3 tests/support/tools/conda.py PROGRAM...

prints the path of each program. Without micromamba, mamba or conda, a program on PATH is used. If there is none,
the exit code is 2.

Debian 12 lacks these programs, and their copies on npm and PyPI come from third parties.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

INSTALLERS = ("micromamba", "mamba", "conda")
KUBERNETES_VERSION = "1.34.3"
RUST_TARGETS = ("rust-std-aarch64-apple-darwin", "rust-std-x86_64-pc-windows-msvc")


class Package(NamedTuple):
    name: str
    version: str
    executable: str
    # Further packages of the same version.
    extras: tuple[str, ...] = ()


PROGRAMS = {
    "actionlint": Package("actionlint", "1.7.12", "actionlint"),
    "bwrap": Package("bubblewrap", "0.11.1", "bwrap"),
    "docker-compose": Package("docker-compose", "5.5.1", "docker-compose"),
    "etcd": Package("etcd", "3.4.16", "etcd"),
    "go": Package("go-nocgo", "1.26.3", "go"),
    "helm3": Package("kubernetes-helm", "3.19.0", "helm"),
    "helm4": Package("kubernetes-helm", "4.2.0", "helm"),
    "kube-apiserver": Package("kubernetes-server", KUBERNETES_VERSION, "kube-apiserver"),
    "kube-controller-manager": Package("kubernetes-server", KUBERNETES_VERSION, "kube-controller-manager"),
    "kube-scheduler": Package("kubernetes-server", KUBERNETES_VERSION, "kube-scheduler"),
    "kubectl": Package("kubernetes-client", KUBERNETES_VERSION, "kubectl"),
    "node-newest": Package("nodejs", "26.10.0", "node"),
    "node-oldest": Package("nodejs", "18.20.5", "node"),
    "oauth2-proxy": Package("oauth2-proxy", "7.15.1", "oauth2-proxy"),
    "python-newest": Package("python", "3.15.1", "python3"),
    "python-oldest": Package("python", "3.9.23", "python3"),
    "rustc-1.90": Package("rust", "1.90.0", "rustc"),
    "rustc-1.94": Package("rust", "1.94.0", "rustc", RUST_TARGETS),
    "staticcheck": Package("staticcheck", "2026.1", "staticcheck"),
    "traefik": Package("traefik", "3.7.1", "traefik"),
    "valkey-cli": Package("valkey-server", "9.1.0", "valkey-cli"),
    "valkey-server": Package("valkey-server", "9.1.0", "valkey-server"),
}


class MissingProgramError(Exception):
    """A program is neither installed nor installable. The message says what to do."""


def cache_directory() -> Path:
    """Returns `$AUTHMESH_CACHE`, or else `authmesh` in the user's cache directory."""
    user_cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return Path(os.environ.get("AUTHMESH_CACHE") or user_cache / "authmesh").absolute()


def find(program: str) -> Path:
    """Returns the path of one of `PROGRAMS`, after installing it if necessary."""
    package = PROGRAMS[program]
    prefix = cache_directory() / "conda" / f"{package.name}-{package.version}"
    if installer := next(filter(None, map(shutil.which, INSTALLERS)), None):
        install(installer, package, prefix)
    if is_installed(package, prefix):
        return prefix / "bin" / package.executable
    if found := shutil.which(program) or find_helm(package):
        return Path(found)
    raise MissingProgramError(
        f"`{program}` is not installed: put {package.executable} {package.version} on PATH as `{program}`, "
        "or install micromamba, which then gets it from conda-forge"
    )


def find_helm(package: Package) -> str | None:
    """Returns `helm` from PATH if the package is Helm of the same major version."""
    helm = shutil.which("helm") if package.executable == "helm" else None
    if not helm:
        return None
    version = subprocess.run([helm, "version", "--short"], capture_output=True, text=True, check=False).stdout
    return helm if version.startswith(f"v{package.version.split('.')[0]}.") else None


def is_installed(package: Package, prefix: Path) -> bool:
    # The installer writes this record after the files of the package.
    return any(prefix.glob(f"conda-meta/{package.name}-{package.version}-*.json"))


def install(installer: str, package: Package, prefix: Path) -> None:
    prefix.parent.mkdir(parents=True, exist_ok=True)
    # Tests run in parallel, and a prefix cannot be renamed after the installation.
    with (prefix.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if is_installed(package, prefix):
            return
        shutil.rmtree(prefix, ignore_errors=True)
        requirement = f"{package.name}={package.version}"
        print(f"installing {requirement} from conda-forge into {prefix}", file=sys.stderr)
        command = [installer, "create", "--quiet", "--yes", "--prefix", str(prefix)]
        command += ["--override-channels", "--channel", "conda-forge", requirement]
        command += [f"{name}={package.version}" for name in package.extras]
        if subprocess.run(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=False).returncode != 0:
            shutil.rmtree(prefix, ignore_errors=True)


def main() -> int:
    if unknown := set(sys.argv[1:]) - PROGRAMS.keys():
        print(f"unknown program {min(unknown)}: choose from {', '.join(PROGRAMS)}", file=sys.stderr)
        return 1
    try:
        for program in sys.argv[1:]:
            print(find(program))
    except MissingProgramError as error:
        print(error, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
