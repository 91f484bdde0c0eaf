"""A namespace for one scenario, and the commands that act on it."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import conda

REPOSITORY = Path(__file__).resolve().parents[3]
# Every wait ends as soon as its condition holds, so only a failure takes this long.
TIMEOUT_SECONDS = 600
POLL_SECONDS = 2

Object = dict[str, Any]
T = TypeVar("T")


class CommandError(AssertionError):
    """A command failed. The message has the command and its output."""


def wait_for(description: str, condition: Callable[[], T | None]) -> T:
    """Returns the first result of the condition that is true."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(POLL_SECONDS)
    return result


class Namespace:
    def __init__(self, name: str, helm_version: int, scratch: Path) -> None:
        self.name, self.helm_version, self.scratch = name, helm_version, scratch
        # The commands of the manual find the chosen Helm on PATH.
        programs = scratch / "bin"
        programs.mkdir()
        (programs / "helm").symlink_to(conda.find(f"helm{helm_version}"))
        (programs / "kubectl").symlink_to(conda.find("kubectl"))
        self._environment = os.environ | {
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
            "KUBECACHEDIR": str(scratch / "cache"),
        }

    def create(self) -> None:
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": labels}})
        wait_for("the default service account exists", lambda: self.find("serviceaccount", "default"))

    def delete(self) -> None:
        self.kubectl("delete", "namespace", self.name, "--wait=false", "--ignore-not-found")

    def run(self, *command: str, stdin: str = "") -> str:
        result = subprocess.run(
            command,
            input=stdin,
            cwd=self.scratch,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=4 * TIMEOUT_SECONDS,
            check=False,
        )
        if result.returncode != 0:
            raise CommandError(f"`{' '.join(command)}` failed:\n{result.stdout}{result.stderr}")
        return result.stdout

    def helm(self, *arguments: str) -> str:
        return self.run("helm", "--namespace", self.name, *arguments)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.run("kubectl", "--namespace", self.name, *arguments, stdin=stdin)

    def apply(self, *objects: Object) -> None:
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def find(self, kind: str, name: str) -> Object:
        """Returns the object, or an empty one if it does not exist."""
        found: Object = json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "-o", "json") or "{}")
        return found

    def find_all(self, kind: str, selector: str = "") -> list[Object]:
        items: list[Object] = json.loads(self.kubectl("get", kind, f"--selector={selector}", "-o", "json"))["items"]
        return items

    def delete_pods(self, *names: str) -> None:
        """Waits until the pods are gone. kubectl's own wait can hang if a StatefulSet replaces one of them."""
        uids = {self.find("pod", name)["metadata"]["uid"] for name in names}
        self.kubectl("delete", "pod", "--wait=false", *names)
        wait_for("the pods are gone", lambda: uids.isdisjoint(pod["metadata"]["uid"] for pod in self.find_all("pods")))

    def wait_for_rollout(self, workload: str) -> None:
        self.kubectl("rollout", "status", workload, f"--timeout={TIMEOUT_SECONDS}s")


def is_ready(pod: Object) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
