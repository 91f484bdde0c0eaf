"""Stands in for container images. A container sees this machine's /usr, with the image's programs in /usr/local."""

import functools
import os
from pathlib import Path

import httptools

import conda

PROGRAMS = ("valkey-server", "valkey-cli")
# The repository under which the rig offers the program in $AUTHMESH_BIN, with any tag.
# Only the tag `previous` has the program in $AUTHMESH_PREVIOUS_BIN.
AUTHMESH_REPOSITORY = "registry.example.com/authmesh"
# Python with the authmesh package and its dependency in /app.
SERVICE_REPOSITORY = f"{AUTHMESH_REPOSITORY}-python"
# The program in $AUTHMESH_EXAMPLE_BIN, which is built from docs/examples/service.rs.
EXAMPLE_REPOSITORY = f"{AUTHMESH_REPOSITORY}-example"
PYTHON_PACKAGE = Path(__file__).resolve().parents[3] / "clients/python/authmesh"


@functools.cache
def find_files(image: str) -> dict[str, Path] | None:
    """Maps paths in the container to files of this machine. Returns None for an image that cannot be pulled."""
    repository = image.split("@")[0].split(":")[0]
    if image == f"{AUTHMESH_REPOSITORY}:previous":
        return {"/usr/local/bin/authmesh": Path(os.environ["AUTHMESH_PREVIOUS_BIN"])}
    if repository == AUTHMESH_REPOSITORY:
        return {"/usr/local/bin/authmesh": Path(os.environ["AUTHMESH_BIN"])}
    if repository == EXAMPLE_REPOSITORY:
        return {"/usr/local/bin/service": Path(os.environ["AUTHMESH_EXAMPLE_BIN"])}
    if repository == SERVICE_REPOSITORY:
        return {"/app/authmesh": PYTHON_PACKAGE, "/app/httptools": Path(httptools.__file__).parent}
    if repository.endswith("/valkey"):
        programs = {f"/usr/local/bin/{name}": conda.find(name).resolve() for name in PROGRAMS}
        # Programs from conda-forge look for their libraries in ../lib.
        return programs | {"/usr/local/lib": conda.find("valkey-server").resolve().parents[1] / "lib"}
    return {} if repository.endswith("/curl") else None
