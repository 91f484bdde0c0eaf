"""Deployment by a tool that renders the chart without access to Kubernetes."""

from harness.namespace import TIMEOUT_SECONDS
from harness.release import Release


def render(release: Release, *settings: str) -> str:
    options = ["--kube-version=1.30.0", "--skip-tests", *release.value_options(*settings)]
    return release.namespace.helm("template", "authmesh", str(release.chart), *options)


def sync(release: Release, *settings: str) -> None:
    namespace = release.namespace
    # Without --namespace, because the Roles of services may be in other namespaces.
    namespace.run("kubectl", "apply", "-f", "-", stdin=render(release, *settings))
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
