"""The release `authmesh` in a scenario's namespace.

Its issuer is the Kubernetes API server, and its users are service accounts, so `kubectl` can create their tokens.
"""

import json
import re
from functools import partial
from pathlib import Path

from harness import manifests
from harness.namespace import REPOSITORY, TIMEOUT_SECONDS, CommandError, Namespace, Object, is_ready, wait_for
from harness.probe import NODE_LABEL, Probe

ISSUER = "https://kubernetes.default.svc.cluster.local"
AUDIENCE = "orders-api"
WAIT = ("--wait", f"--timeout={TIMEOUT_SECONDS}s")


class Release:
    def __init__(self, namespace: Namespace, chart: Path, image_repository: str) -> None:
        self.namespace, self.chart, self.image_repository = namespace, chart, image_repository
        self.redis_url = f"redis://redis.{namespace.name}.svc:6379"
        self._probes: list[Probe] = []
        self.values: Object = {
            "image": {"repository": image_repository},
            "issuers": [{"preset": {"name": "kubernetes", "issuer": ISSUER}, "audience": AUDIENCE}],
            # Shorter than the defaults, to save time in each rollout.
            "workload": {"minReadySeconds": 0, "preStopSeconds": 2},
        }

    def start_redis(self) -> None:
        """Starts a Redis, and adds it to the values."""
        self.namespace.apply(*manifests.redis())
        self.namespace.wait_for_rollout("deployment/redis")
        self.values["redis"] = {"url": self.redis_url}

    def value_options(self, *settings: str) -> list[str]:
        """Writes values.yaml, and returns the options that pass it and the given `NAME=VALUE` settings to Helm."""
        (self.namespace.scratch / "values.yaml").write_text(json.dumps(self.values))
        return ["--values=values.yaml", *(f"--set={setting}" for setting in settings)]

    def install(self, *settings: str, wait: bool = True) -> str:
        options = [*self.value_options(*settings), *(WAIT if wait else ())]
        return self.namespace.helm("install", "authmesh", str(self.chart), *options)

    def upgrade(self, *settings: str, wait: bool = True) -> str:
        options = [*self.value_options(*settings), *(WAIT if wait else ())]
        return self.namespace.helm("upgrade", "--install", "authmesh", str(self.chart), *options)

    def rollback(self, *options: str) -> None:
        self.namespace.helm("rollback", "authmesh", *WAIT, *options)

    def follow_manual(self, page: str, marker: str, replacements: dict[str, str] | None = None) -> str:
        """Runs the shell block of a page that contains the marker, with this release in place of the example."""
        blocks = re.findall(r"```sh\n(.*?)```", (REPOSITORY / page).read_text(), re.DOTALL)
        [script] = [block for block in blocks if marker in block]
        script = re.sub(r"(-n|--namespace) auth\b", rf"\1 {self.namespace.name}", script)
        examples = {
            "./helm/authmesh": str(self.chart),
            "registry.example.com/authmesh": self.image_repository,
            "rediss://redis.example.com:6379": self.redis_url,
            "url=https://login.example.com": f"preset.name=kubernetes,issuers[0].preset.issuer={ISSUER}",
        }
        for example, replacement in (examples | (replacements or {})).items():
            script = script.replace(example, replacement)
        self.value_options()
        return self.namespace.run("bash", "-euo", "pipefail", "-c", script)

    def nodes(self) -> list[Object]:
        return self.namespace.find_all("pods", "=".join(NODE_LABEL))

    def node_processes(self) -> set[tuple[str, int]]:
        """Identifies the running processes of the nodes, by the UID of the pod and its number of restarts."""
        return {(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in self.nodes()}

    def wait_for_nodes(self, count: int) -> list[str]:
        """Waits until there are exactly this many nodes, all ready and coherent. Returns their names."""

        def find_ready_nodes() -> list[str]:
            pods = self.nodes()
            return [pod["metadata"]["name"] for pod in pods] if len(pods) == count and all(map(is_ready, pods)) else []

        names = wait_for(f"{count} nodes are ready", find_ready_nodes)
        for name in names:
            wait_for(f"{name} is coherent", partial(self._is_coherent, name))
        return names

    def authmesh(self, pod: str, *arguments: str) -> str:
        return self.namespace.kubectl("exec", pod, "--container=authmesh", "--", "authmesh", *arguments)

    def secrets(self) -> dict[str, dict[str, str]]:
        """Returns the data of all secrets by name, except for Helm's records of the release."""
        secrets = self.namespace.find_all("secrets", "owner!=helm")
        return {secret["metadata"]["name"]: secret["data"] for secret in secrets}

    def revoke(self, user: str, node_count: int = 3) -> None:
        """Revokes a new user's token. From now on, `check` expects every node to reject it."""
        valid_token, revoked_token = self.create_token(f"not-{user}"), self.create_token(user)
        subject = f"system:serviceaccount:{self.namespace.name}:{user}"
        self.authmesh(self.wait_for_nodes(node_count)[0], "revoke", "--subject", subject, "--why", "test")
        self._probes.append(Probe(self.namespace, f"probe-{user}", valid_token, revoked_token))

    def check(self, node_count: int = 3, outage: bool = False) -> None:
        """Waits for the nodes, and checks all their responses since the previous check."""
        assert self._probes, "nothing is revoked"
        self.wait_for_nodes(node_count)
        for probe in self._probes:
            probe.check(outage)

    def create_token(self, user: str, *audiences: str) -> str:
        self.namespace.kubectl("create", "serviceaccount", user)
        options = [f"--audience={audience}" for audience in audiences or [AUDIENCE]]
        return self.namespace.kubectl("create", "token", user, *options, "--duration=1h").strip()

    def _is_coherent(self, pod: str) -> bool:
        try:
            self.authmesh(pod, "status")
        except CommandError:
            return False
        return True
