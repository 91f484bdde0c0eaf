"""Rollbacks after something other than Helm has changed the release's objects."""

import base64
import json
import secrets
import tomllib

from harness.namespace import wait_for
from harness.release import Release

BROKEN_IMAGE = "image.repository=registry.example.com/missing"


def apply_key_ring(release: Release, naming_key: str, sealing_keys: list[str]) -> None:
    """Applies a key ring as the manual says, and waits until every node has reloaded it."""

    def count_reloads() -> list[int]:
        pods = [pod["metadata"]["name"] for pod in release.nodes()]
        return [release.namespace.kubectl("logs", pod).count("the key ring was reloaded") for pod in pods]

    before = count_reloads()
    (release.namespace.scratch / "ring").write_text(f'naming = "{naming_key}"\nsealing = {json.dumps(sealing_keys)}\n')
    release.follow_manual("docs/run/procedures.md", "create secret generic authmesh-key-ring")
    wait_for("every node has the key ring", lambda: all(map(int.__lt__, before, count_reloads())))


def rotate_key_ring(release: Release) -> None:
    ring = tomllib.loads(base64.b64decode(release.secrets()["authmesh-key-ring"]["key-ring"]).decode())
    [old_key], new_key = ring["sealing"], base64.b64encode(secrets.token_bytes(32)).decode()
    for sealing_keys in ([old_key, new_key], [new_key, old_key], [new_key]):
        apply_key_ring(release, ring["naming"], sealing_keys)


def rollback_after_key_rotation(release: Release) -> None:
    """A rollback restores neither a removed key nor a replaced admin credential. A service keeps its secret."""
    release.values["services"] = [{"name": "orders-api"}]
    release.start_redis()
    release.install()
    release.revoke("bob")

    rotate_key_ring(release)
    credential = json.dumps({"stringData": {"token": secrets.token_hex(16)}})
    release.namespace.kubectl("patch", "secret", "authmesh-admin", "--patch", credential)
    rotated = release.secrets()

    release.upgrade("config.log.format=text")
    release.check()
    release.rollback()
    assert release.secrets() == rotated, "the rollback changed a secret"
    release.check()


def scale_by_autoscaler(release: Release) -> None:
    """Makes the autoscaler set the count to 4. It needs no metrics to enforce its maximum."""
    release.namespace.kubectl("scale", "statefulset/authmesh", "--replicas=5")
    wait_for("the autoscaler has scaled", lambda: count_replicas(release) == 4)
    release.check(node_count=4)


def count_replicas(release: Release) -> int:
    return int(release.namespace.find("statefulset", "authmesh")["spec"]["replicas"])


def upgrade_to_broken_image(release: Release) -> None:
    release.upgrade(BROKEN_IMAGE, wait=False)
    wait_for("a pod has the broken image", lambda: "/missing:" in json.dumps(release.nodes()))


def rollback_with_autoscaler(release: Release) -> None:
    """A rollback removes a broken image, and keeps the autoscaler's count."""
    release.start_redis()
    release.values["autoscaling"] = {"enabled": True, "minReplicas": 3, "maxReplicas": 4}
    release.install()
    release.revoke("bob")
    scale_by_autoscaler(release)

    upgrade_to_broken_image(release)
    release.rollback()
    assert count_replicas(release) == 4
    release.check(node_count=4)


def rollback_after_enabling_autoscaler(release: Release) -> None:
    """Enabling the autoscaler as the README says removes no node, and a later rollback works."""
    release.start_redis()
    release.install()
    release.revoke("bob")
    pods = {pod["metadata"]["uid"] for pod in release.nodes()}

    release.values["autoscaling"] = {"enabled": True, "minReplicas": 2, "maxReplicas": 4}
    release.follow_manual("helm/authmesh/README.md", "--field-manager")
    for _ in range(2):
        release.upgrade()
        assert count_replicas(release) == 3
    assert {pod["metadata"]["uid"] for pod in release.nodes()} == pods
    scale_by_autoscaler(release)

    upgrade_to_broken_image(release)
    release.rollback()
    # Helm 3 restores the count of that revision.
    release.check(node_count=4 if release.namespace.helm_version == 4 else 3)
