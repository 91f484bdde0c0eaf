"""The authmesh nodes under test."""

import json
import os
import secrets
import subprocess
from dataclasses import dataclass
from pathlib import Path

import requests
import tomlkit

from harness import programs
from harness.manual import Config, merge, read_config
from harness.processes import Process, Sandbox, is_listening, pick_port
from harness.waiting import assert_eventually
from harness.web import Client, bearer

# The folder in which the manual keeps secrets. It is replaced with the sandbox.
SECRETS_FOLDER = "/etc/authmesh"


@dataclass(frozen=True)
class Revocation:
    """The result of `authmesh revoke`."""

    exit_code: int
    # What the receipt says about the sessions at the provider, such as "ended".
    provider_state: str


class Node:
    """One node. Its addresses and files are replaced in `config`, and its responses have debugging headers."""

    def __init__(self, sandbox: Sandbox, config: Config) -> None:
        self._sandbox = sandbox
        self._program = Path(os.environ["AUTHMESH_BIN"]).resolve()
        self.port, self._admin_port = pick_port(), pick_port()
        self.address = f"127.0.0.1:{self.port}"
        self._name = f"node-{self.port}"
        self.process: Process
        if not (sandbox.folder / "key-ring.toml").exists():
            sandbox.run([self._program, "keyring", "generate", "key-ring.toml"])
            sandbox.write("admin-token", secrets.token_hex(32))
        self.configure(config)

    def configure(self, config: Config) -> None:
        """Takes effect at the next start."""
        local = {
            "server": {"listen": self.address, "explain": True},
            "admin": {"listen": f"127.0.0.1:{self._admin_port}", "token_file": f"{SECRETS_FOLDER}/admin-token"},
            "cluster": {"key_ring_file": f"{SECRETS_FOLDER}/key-ring.toml"},
            "revocations": {"snapshot": f"{SECRETS_FOLDER}/{self._name}.snapshot"},
        }
        text = tomlkit.dumps(merge(config, local)).replace(SECRETS_FOLDER, str(self._sandbox.folder))
        self._config_file = self._sandbox.write(f"{self._name}.toml", text)

    def launch(self) -> None:
        """Returns once the node listens, which may be before it is ready."""
        self.process = self._sandbox.start(self._name, [self._program, "serve", "--config", self._config_file])
        self.process.wait_until(lambda: is_listening(self.port))

    def wait_until_ready(self) -> None:
        self.process.wait_until(lambda: Client().get(f"http://{self.address}/readyz").ok)

    def start(self) -> "Node":
        self.launch()
        self.wait_until_ready()
        return self

    def verify(self, token: str, path: str = "/", headers: dict[str, str] | None = None) -> requests.Response:
        """Calls /verify as a proxy does for a GET of https://api.example.com/PATH."""
        original = {"Method": "GET", "Proto": "https", "Host": "api.example.com", "Uri": path}
        forwarded = {f"X-Forwarded-{name}": value for name, value in original.items()}
        return Client().get(f"http://{self.address}/verify", headers=forwarded | bearer(token) | (headers or {}))

    def verdict(self, token: str, path: str = "/", headers: dict[str, str] | None = None) -> str:
        """Returns "200", or the status and the problem type, as in "401 revoked"."""
        return describe(self.verify(token, path, headers))

    def fresh_verdict(self, token: str) -> str:
        """Returns the first verdict that the node does not mark as possibly outdated, as it may on a busy machine."""
        responses = []

        def is_fresh() -> bool:
            responses.append(self.verify(token))
            return responses[-1].headers.get("X-Authmesh-Outcome") not in ("stale", "blind")

        assert_eventually(is_fresh, True)
        return describe(responses[-1])

    def run(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command of the CLI with this node's configuration."""
        return self._sandbox.run([self._program, *arguments, "--config", self._config_file], stdin, check=False)

    def revoke(self, *arguments: str) -> Revocation:
        result = self.run("revoke", "--yes", "--json", *arguments)
        assert "{" in result.stdout, result.stdout
        output, _ = json.JSONDecoder().raw_decode(result.stdout[result.stdout.index("{") :])
        (receipt,) = output["receipts"]
        return Revocation(result.returncode, receipt["provider"]["state"])

    def read_log(self) -> str:
        return self.process.log.read_text()


class Cluster:
    """Two running nodes with Redis and gossip, as in docs/run/cluster.md.

    Only the first node gets logout tokens and CLI commands, so the second one has to learn from it.
    """

    def __init__(self, sandbox: Sandbox, config: Config) -> None:
        redis_port = pick_port()
        command = [programs.find("redis-server"), "--bind", "127.0.0.1", "--port", str(redis_port), "--save", ""]
        sandbox.start("redis", command).wait_until(lambda: is_listening(redis_port))
        documented = read_config("run/cluster.md", "[gossip]")
        config = merge(config, {section: documented[section] for section in ("cluster", "gossip")})
        gossip = [f"127.0.0.1:{pick_port()}" for _ in range(2)]
        config = merge(config, {"redis": {"url": f"redis://127.0.0.1:{redis_port}"}, "gossip": {"seeds": gossip}})
        self.first = Node(sandbox, merge(config, {"gossip": {"bind": gossip[0]}}))
        if "logout" in config:
            config = merge(config, {"logout": {"listen": f"127.0.0.1:{pick_port()}"}})
        self.second = Node(sandbox, merge(config, {"gossip": {"bind": gossip[1]}}))
        for node in (self.first, self.second):
            node.launch()
        for node in (self.first, self.second):
            node.wait_until_ready()

    def verdicts(self, *tokens: str) -> list[str]:
        """Returns the fresh verdict for each token. If the nodes disagree, it reads like "401 revoked / 200"."""
        pairs = [(self.first.fresh_verdict(token), self.second.fresh_verdict(token)) for token in tokens]
        return [first if first == second else f"{first} / {second}" for first, second in pairs]

    def wait_for(self, tokens: list[str], verdicts: list[str]) -> None:
        assert_eventually(lambda: self.verdicts(*tokens), verdicts)


def describe(response: requests.Response) -> str:
    if response.status_code == 200:
        return "200"
    return f"{response.status_code} {response.json()['type'].rsplit('/', 1)[-1]}"
