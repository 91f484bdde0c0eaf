"""The Rust service of docs/examples/service.rs as an embedded member."""

import json
import secrets
import time

from harness import manifests
from harness.issuer import Issuer
from harness.namespace import CommandError, Object, wait_for
from harness.release import AUDIENCE, Release
from harness.service import request, start_client
from scenarios.rollback import rotate_key_ring
from scenarios.services import SIGN_OUT_SECONDS

PORT = 8080
RECOVERY_SECONDS = 60
# A release that dies after it has registered, and never becomes ready because it listens on another port.
CRASHING_COMMAND = ["sh", "-c", f"LISTEN=127.0.0.1:{PORT + 1} service & sleep 3; kill -KILL $!; exit 1"]


def deploy_member(release: Release, issuer: Issuer) -> None:
    """Deploys the service with only its own settings, and then applies the chart's patch."""
    variables = {"ISSUER": issuer.url, "AUDIENCE": AUDIENCE, "ALLOW_HTTP": "1"}
    spec = manifests.pod_spec(f"{release.image_repository}-example", ["service"], variables)
    spec["terminationGracePeriodSeconds"] = 30
    probe = {"httpGet": {"path": "/ready", "port": PORT}, "periodSeconds": 1, "timeoutSeconds": 5}
    spec["containers"][0] |= {"name": "users", "readinessProbe": probe}
    release.namespace.apply(manifests.deployment("users", spec))
    release.follow_manual("helm/authmesh/README.md", "authmesh-member-users")
    release.namespace.wait_for_rollout("deployment/users")


def find_member(release: Release) -> Object:
    [member] = [pod for pod in release.nodes() if pod["metadata"]["labels"].get("app") == "users"]
    return member


def check_sign_outs(release: Release, issuer: Issuer, has_redis: bool = True) -> None:
    """Signs one user out at the member and one at a server, after every node has cached the token."""
    namespace = release.namespace
    member = f"http://{find_member(release)['status']['podIP']}:{PORT}"
    servers = namespace.find_all("pods", "app.kubernetes.io/component=node")
    urls = [f"{member}/me", *(f"http://{pod['status']['podIP']}:8400/verify" for pod in servers)]

    def statuses(token: str) -> set[int]:
        return {request(namespace, url, token) for url in urls}

    def at_the_member(user: str) -> None:
        status = request(namespace, f"{member}/logout", issuer.token(user), "--request", "POST")
        # Without Redis, a sign-out spreads by gossip, but may be reported as not committed.
        assert status == 204 or (status == 503 and not has_redis), status

    def at_a_server(user: str) -> None:
        try:
            release.authmesh("authmesh-0", "revoke", "--subject", user, "--why", "test")
        except CommandError:
            if has_redis:
                raise

    for sign_out in (at_the_member, at_a_server):
        user = secrets.token_hex(4)
        token = issuer.token(user)
        assert (seen := statuses(token)) == {200}, seen
        sign_out(user)
        deadline = time.monotonic() + SIGN_OUT_SECONDS
        while (seen := statuses(token)) != {401}:
            assert time.monotonic() < deadline, f"{sign_out.__name__}: the nodes respond with {seen}"


def embedded_member(release: Release) -> None:
    """Sign-outs cross between a Rust service and the servers, also after a key ring rotation and without Redis."""
    namespace = release.namespace
    start_client(namespace)
    issuer = Issuer(release)
    release.start_redis()
    release.values["services"] = [{"name": "users", "member": True}]
    release.install("workload.replicas=2", "config.redis.prefix=shop", "cluster.name=shop")
    deploy_member(release, issuer)
    processes = release.node_processes()
    name = find_member(release)["metadata"]["name"]
    wait_for("the member is listed", lambda: name in release.authmesh("authmesh-0", "members", "list"))
    check_sign_outs(release, issuer)

    rotate_key_ring(release)
    check_sign_outs(release, issuer)

    namespace.kubectl("scale", "deployment/redis", "--replicas=0")
    wait_for("Redis has stopped", lambda: not namespace.find_all("pods", "app=redis"))
    check_sign_outs(release, issuer, has_redis=False)
    assert release.node_processes() == processes


def find_crash_loop(release: Release) -> str | None:
    """Returns the name of the member's pod once its process has crashed twice."""
    for pod in release.namespace.find_all("pods", "app=users"):
        statuses = pod["status"].get("containerStatuses", [])
        if any(status["restartCount"] > 0 and "running" not in status["state"] for status in statuses):
            return str(pod["metadata"]["name"])
    return None


def has_recovered(release: Release) -> bool:
    """Whether every server is coherent, and a sign-out at each one is confirmed by all members."""
    try:
        for pod in ("authmesh-0", "authmesh-1"):
            release.authmesh(pod, "status")
            output = release.authmesh(pod, "revoke", "--subject", secrets.token_hex(4), "--why", "test", "--json")
            if json.loads(output)["receipts"][0]["missing"]:
                return False
    except CommandError:
        return False
    return True


def crashing_member(release: Release) -> None:
    """A Rust service gets a release that crashes, and is rolled back while the servers restart."""
    namespace = release.namespace
    start_client(namespace)
    issuer = Issuer(release)
    release.start_redis()
    release.values["services"] = [{"name": "users", "member": True}]
    release.install("workload.replicas=2")
    deploy_member(release, issuer)
    revoked_token = issuer.token("earlier")
    release.authmesh("authmesh-0", "revoke", "--subject", "earlier", "--why", "test")

    # With `Recreate`, no process of the working release survives.
    patch = [
        {"op": "replace", "path": "/spec/strategy", "value": {"type": "Recreate"}},
        {"op": "replace", "path": "/spec/template/spec/containers/0/command", "value": CRASHING_COMMAND},
    ]
    namespace.kubectl("patch", "deployment/users", "--type=json", f"--patch={json.dumps(patch)}")
    crashed = wait_for("the release has crashed twice", lambda: find_crash_loop(release))
    assert crashed in release.authmesh("authmesh-0", "members", "list")

    namespace.kubectl("rollout", "undo", "deployment/users")
    namespace.delete_pods("authmesh-0", "authmesh-1")
    deadline = time.monotonic() + RECOVERY_SECONDS
    while not has_recovered(release):
        assert time.monotonic() < deadline, "the servers have not recovered"
        time.sleep(1)
    namespace.wait_for_rollout("deployment/users")
    member = f"http://{find_member(release)['status']['podIP']}:{PORT}"
    while request(namespace, f"{member}/logout", issuer.token(secrets.token_hex(4)), "--request", "POST") != 204:
        assert time.monotonic() < deadline, "the member has not recovered"
    assert time.monotonic() < deadline, "the cluster has recovered too late"

    assert request(namespace, f"{member}/me", revoked_token) == 401
    check_sign_outs(release, issuer)
