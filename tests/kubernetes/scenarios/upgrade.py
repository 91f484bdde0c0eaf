"""Upgrades that change more than a setting."""

import os
from collections.abc import Callable
from pathlib import Path

from harness import manifests
from harness.namespace import REPOSITORY, CommandError, Object
from harness.release import WAIT, Release
from scenarios.gitops import sync

# The last release.
PREVIOUS_COMMIT = "0cc8cc2f"


def extract_previous_chart(release: Release) -> Path:
    archive = release.namespace.scratch / "previous.tar"
    git = ("git", "-c", f"safe.directory={REPOSITORY}", "-C", str(REPOSITORY))
    release.namespace.run(*git, "archive", f"--output={archive}", PREVIOUS_COMMIT, "helm/authmesh")
    release.namespace.run("tar", "-xf", str(archive))
    return release.namespace.scratch / "helm/authmesh"


def read_stable_state(release: Release) -> Object:
    """Returns what an upgrade must not change: secrets, network policies and selectors."""
    state: Object = {"secrets": release.secrets()}
    for found in release.namespace.find_all("networkpolicy,service,statefulset,pdb", "app.kubernetes.io/instance"):
        kind, metadata, spec = found["kind"], found["metadata"], found["spec"]
        state[f"{kind}/{metadata['name']}"] = (metadata["uid"], spec if kind == "NetworkPolicy" else spec["selector"])
    return state


def check_upgrade_from_previous_chart(release: Release, deploy: Callable[[], object]) -> None:
    namespace, current_chart = release.namespace, release.chart
    release.values |= {
        "commonLabels": {"team": "identity", "app.kubernetes.io/part-of": "shop"},
        "services": [{"name": "orders-api"}],
        "config": {"telemetry": {"endpoint": "http://127.0.0.1:4318"}},
    }
    release.start_redis()
    release.chart = extract_previous_chart(release)
    if os.environ.get("AUTHMESH_PREVIOUS_BIN"):
        release.values["image"]["tag"] = "previous"
    deploy()
    release.values["image"].pop("tag", None)
    release.revoke("bob")
    before = read_stable_state(release)
    assert "NetworkPolicy/authmesh" in before, list(before)

    release.chart = current_chart
    # This replaces the pods even if the image stays.
    release.values["config"]["log"] = {"format": "text"}
    # A later patch could repair the ports, or damage them.
    for _ in range(2):
        deploy()
        ports = namespace.find("service", "authmesh-gossip")["spec"]["ports"]
        by_protocol = {port["protocol"]: (port["targetPort"], port.get("appProtocol")) for port in ports}
        assert by_protocol == {"TCP": (7946, "tcp"), "UDP": (7946, None)}, ports
        assert read_stable_state(release) == before
        namespace.wait_for_rollout("statefulset/authmesh")
        release.check()


def previous_chart_with_helm(release: Release) -> None:
    """An upgrade declares gossip's TCP port, and changes no selector, secret or policy. A rollback works too."""
    check_upgrade_from_previous_chart(release, release.upgrade)
    release.rollback("1")
    release.check()

    # The previous image runs with the current chart, which gets none of its own default values here.
    release.namespace.helm("upgrade", "authmesh", str(release.chart), "--reuse-values", *WAIT)
    release.check()


def previous_chart_with_gitops(release: Release) -> None:
    """`kubectl apply` declares gossip's TCP port, and changes no selector, secret or policy."""
    check_upgrade_from_previous_chart(release, lambda: sync(release))


def own_pod_ip_variable(release: Release) -> None:
    """workload.extraEnv may define POD_IP, and an upgrade does not lose it."""
    pod_ip = {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
    # A node does not start unless Kubernetes can expand this.
    release.values["workload"]["extraEnv"] = [pod_ip, {"name": "AUTHMESH_SERVER_LISTEN", "value": "$(POD_IP):8400"}]
    release.install()
    release.revoke("bob")
    release.upgrade("config.log.format=text")
    release.check()


def resize_snapshot_volumes(release: Release) -> None:
    """The README's commands enlarge the existing claims, and the chart accepts the new size."""
    release.install()
    release.revoke("bob")
    release.follow_manual("helm/authmesh/README.md", "snapshot.size")
    claims = release.namespace.find_all("pvc")
    claims += release.namespace.find("statefulset", "authmesh")["spec"]["volumeClaimTemplates"]
    assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["2Gi"] * 4
    release.check()


def change_of_kind(release: Release) -> None:
    """Changing workload.kind is refused, and the nodes keep serving."""
    release.start_redis()
    release.install()
    release.revoke("bob")
    for kind in ("Deployment", "Sidecar"):
        try:
            release.upgrade(f"workload.kind={kind}", wait=False)
        except CommandError as error:
            assert "this release runs as a StatefulSet" in str(error), error
        else:
            raise AssertionError(f"the change to {kind} was accepted")
    release.check()


def second_sidecar_patch(release: Release) -> None:
    """A new patch removes what only the previous patch contained."""
    namespace = release.namespace

    def apply_patch() -> list[str]:
        patch = namespace.find("configmap", "authmesh-sidecar")["data"]["patch.yaml"]
        namespace.kubectl("patch", "deployment", "orders", "--patch", patch)
        [sidecar] = namespace.find("deployment", "orders")["spec"]["template"]["spec"]["initContainers"]
        return [variable["name"] for variable in sidecar["env"]]

    release.start_redis()
    release.values["workload"]["kind"] = "Sidecar"
    release.install()
    spec = manifests.pod_spec(manifests.CURL_IMAGE, ["sleep", "3600"]) | {"terminationGracePeriodSeconds": 5}
    namespace.apply(manifests.deployment("orders", spec))
    assert "AUTHMESH_GOSSIP_ADVERTISE" in apply_patch()
    release.revoke("bob", node_count=1)

    release.upgrade("gossip.enabled=false")
    assert "AUTHMESH_GOSSIP_ADVERTISE" not in apply_patch()
    namespace.wait_for_rollout("deployment/orders")
    release.check(node_count=1)
