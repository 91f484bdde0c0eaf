"""Deployment by a tool that renders the chart without access to Kubernetes."""

from harness.namespace import TIMEOUT_SECONDS, wait_for
from harness.release import Release
from scenarios.rollback import count_replicas, scale_by_autoscaler

# The default of Argo CD, and the options with which it applies on the server.
CLIENT_SIDE: tuple[str, ...] = ()
SERVER_SIDE = ("--server-side", "--force-conflicts", "--field-manager=argocd-controller")
AUTOSCALING = {"enabled": True, "minReplicas": 3, "maxReplicas": 4, "setReplicas": False}


def render(release: Release, *settings: str) -> str:
    options = ["--kube-version=1.30.0", "--skip-tests", *release.value_options(*settings)]
    return release.namespace.helm("template", "authmesh", str(release.chart), *options)


def sync(release: Release, *settings: str, mode: tuple[str, ...] = CLIENT_SIDE) -> None:
    namespace = release.namespace
    # Without --namespace, because the Roles of services may be in other namespaces.
    namespace.run("kubectl", "apply", *mode, "-f", "-", stdin=render(release, *settings))
    namespace.kubectl("wait", "--for=condition=Complete", "jobs", "--all", f"--timeout={TIMEOUT_SECONDS}s")


def two_gitops_syncs(release: Release) -> None:
    """The second sync replaces no secret, so the new pods can use the same Valkey and its revocations."""
    release.values |= {"valkey": {"enabled": True, "replicasPerPrimary": 0}, "cacheApi": {"enabled": True}}
    sync(release)
    release.revoke("bob")
    secrets = release.secrets()

    sync(release, "config.log.format=text")
    assert release.secrets() == secrets, "the second sync changed a secret"
    release.namespace.wait_for_rollout("statefulset/authmesh")
    release.check()
    assert render(release, "valkey.enabled=false") == render(release, "valkey.enabled=false")


def autoscaler_from_first_sync(release: Release) -> None:
    """With setReplicas=false from the start, the autoscaler starts the nodes, and a sync keeps its count."""
    release.values["autoscaling"] = AUTOSCALING
    sync(release)
    wait_for("the autoscaler has reached its minimum", lambda: count_replicas(release) == 3)
    release.revoke("bob")
    scale_by_autoscaler(release)

    sync(release)
    assert count_replicas(release) == 4
    release.check(node_count=4)


def check_handover(release: Release, mode: tuple[str, ...]) -> None:
    release.values["workload"]["replicas"] = 4
    release.start_redis()
    sync(release, mode=mode)
    release.revoke("bob", node_count=4)
    processes = release.node_processes()

    release.follow_manual("helm/authmesh/README.md", "--field-manager")
    release.values["autoscaling"] = AUTOSCALING
    for _ in range(2):
        sync(release, mode=mode)
        assert count_replicas(release) == 4
    release.check(node_count=4)
    assert release.node_processes() == processes


def handover_with_client_side_apply(release: Release) -> None:
    """After the README's handover, a sync with setReplicas=false removes no node of a running release."""
    check_handover(release, CLIENT_SIDE)


def handover_with_server_side_apply(release: Release) -> None:
    """The same handover works if the GitOps tool uses server-side apply."""
    check_handover(release, SERVER_SIDE)
