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
