"""Procedures during and after an outage."""

from harness.release import Release

PROCEDURES = "docs/run/procedures.md"


def restart_all_and_scale_up(release: Release) -> None:
    """Without Redis, new nodes get the revocations that the restarted nodes have only from their snapshots."""
    release.install()
    release.revoke("bob")

    release.namespace.delete_pods("authmesh-0", "authmesh-1", "authmesh-2")
    release.check(outage=True)
    release.namespace.kubectl("scale", "statefulset/authmesh", "--replicas=5")
    release.check(node_count=5)


def check_loss_of_all_pods(release: Release, kind: str) -> None:
    namespace = release.namespace
    release.start_redis()
    release.install(f"workload.kind={kind}")
    release.revoke("bob")

    namespace.kubectl("delete", "pod", "--force", "--grace-period=0", *release.wait_for_nodes(3))
    release.check(outage=True)
    logs = [namespace.kubectl("logs", pod, "--container=authmesh") for pod in release.wait_for_nodes(3)]
    assert any("stopped waiting for members" in log for log in logs), "the earlier nodes have left cleanly"
    release.revoke("carol")
    release.check()


def lose_all_pods_of_statefulset(release: Release) -> None:
    """The new pods have the old names at new addresses, and become coherent without an operator."""
    check_loss_of_all_pods(release, "StatefulSet")


def lose_all_pods_of_deployment(release: Release) -> None:
    """Only DNS shows the new pods that the old ones have stopped."""
    check_loss_of_all_pods(release, "Deployment")


def emergency_and_return(release: Release) -> None:
    """No node accepts a token that was revoked while a single node ran on its own."""
    release.start_redis()
    release.install()
    release.revoke("bob")

    release.follow_manual(PROCEDURES, "gossip.enabled=false")
    release.namespace.wait_for_rollout("statefulset/authmesh")
    release.check(node_count=1, outage=True)
    release.revoke("carol", node_count=1)

    release.follow_manual(PROCEDURES, "rollout status")
    release.namespace.wait_for_rollout("statefulset/authmesh")
    release.check(outage=True)
