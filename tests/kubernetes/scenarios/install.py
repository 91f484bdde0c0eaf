"""Installation and removal."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

from harness.namespace import wait_for
from harness.release import Release

GUIDE = "docs/run/kubernetes.md"
SLOW_START = timedelta(seconds=20)


def install_and_upgrade(release: Release) -> None:
    """The guide's commands install the chart with its defaults, and an upgrade replaces every pod."""
    release.start_redis()
    assert re.search(r"Phase:\s+Succeeded", release.follow_manual(GUIDE, "helm install"))
    release.revoke("bob")
    secrets, old_pods = release.secrets(), {pod["metadata"]["uid"] for pod in release.nodes()}

    del release.values["workload"]
    release.upgrade("config.log.format=text")
    release.check()
    assert old_pods.isdisjoint(pod["metadata"]["uid"] for pod in release.nodes())
    assert release.secrets() == secrets


def uninstall_and_reinstall(release: Release) -> None:
    """Without Redis, only the kept key ring and volumes carry the revocation over."""
    release.install()
    release.revoke("bob")
    secrets = release.secrets()

    release.namespace.helm("uninstall", "authmesh", "--wait")
    wait_for("all nodes are gone", lambda: not release.nodes())
    release.install()
    release.check(outage=True)
    assert release.secrets()["authmesh-key-ring"] == secrets["authmesh-key-ring"]


def dual_stack_listeners(release: Release) -> None:
    """Nodes that listen on [::] form a cluster by gossip alone, although their pods have IPv4 addresses."""
    release.values["bindAddress"] = "[::]"
    release.install()
    release.revoke("bob")
    release.check()


def pending_pods(release: Release) -> None:
    """The advice in the chart's notes helps if no volume can be provisioned."""
    namespace = release.namespace
    notes = release.install("snapshot.storageClassName=missing", wait=False)
    wait_for("the claims exist", lambda: len(namespace.find_all("pvc")) == 3)

    advice = notes[notes.index("If pods stay Pending") :]
    namespace.run("bash", "-euc", "\n".join(re.findall(r"^ +((?:helm|kubectl) .*)", advice, re.MULTILINE)))
    assert not namespace.find_all("pvc"), "a new installation would reuse the pending claims"
    release.install()
    release.revoke("bob")
    release.check()


def helm_test_waits(release: Release) -> None:
    """`helm test` passes although the nodes start late. They wait for a secret until the test has run for a while."""
    namespace = release.namespace
    release.install("admin.existingSecret=late", wait=False)

    def has_test_waited() -> bool:
        statuses = namespace.find("pod", "authmesh-test").get("status", {}).get("containerStatuses", [])
        starts = [status["state"]["running"]["startedAt"] for status in statuses if "running" in status["state"]]
        return any(datetime.now(UTC) - datetime.fromisoformat(start) > SLOW_START for start in starts)

    with ThreadPoolExecutor() as pool:
        test = pool.submit(namespace.helm, "test", "authmesh")
        wait_for("the test has waited", lambda: test.done() or has_test_waited())
        namespace.kubectl("create", "secret", "generic", "late", "--from-literal=token=only-for-this-scenario")
        test.result()
    hooks = json.loads(namespace.helm("status", "authmesh", "--output=json"))["hooks"]
    assert [hook["last_run"]["phase"] for hook in hooks if hook["kind"] == "Pod"] == ["Succeeded"]
    release.revoke("bob")
    release.check()
