"""TLS on the listeners."""

import contextlib

from harness.namespace import TIMEOUT_SECONDS, CommandError, Namespace, wait_for
from harness.release import Release
from harness.service import start_client

# Unlike the Service's name, this one does not resolve.
SERVER_NAME = "authmesh.example.com"


def issue_certificate(namespace: Namespace) -> str:
    """Writes the Secret `authmesh-tls` as cert-manager does, each time with a new CA. Returns the CA's certificate."""
    new_certificate = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30"
    for arguments in (
        f"{new_certificate} -subj /CN=ca -keyout ca.key -out ca.crt",
        f"{new_certificate} -subj /CN=node -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key"
        f" -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{SERVER_NAME}",
    ):
        namespace.run("openssl", *arguments.split())
    files = {name: (namespace.scratch / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "authmesh-tls"}, "type": "kubernetes.io/tls"}
    namespace.apply(secret | {"stringData": files})
    return files["ca.crt"]


def verify(namespace: Namespace, token: str, ca: str) -> str | None:
    """Returns the status of /verify, or None if there is no response from a node that this CA has signed."""
    script = (
        'echo "$CA" | curl --silent --max-time 30 --output /dev/null --write-out "%{http_code}" --cacert /dev/stdin'
        f' --connect-to ::authmesh: --header "Authorization: Bearer $TOKEN" https://{SERVER_NAME}:8400/verify'
    )
    with contextlib.suppress(CommandError):
        return namespace.kubectl("exec", "client", "--", "env", f"CA={ca}", f"TOKEN={token}", "sh", "-c", script)
    return None


def tls_and_renewal(release: Release) -> None:
    """An upgrade enables TLS. Probes, `helm test` and the CLI work, and a renewed Secret needs no restart."""
    namespace = release.namespace
    token, first_ca = release.create_token("bob"), issue_certificate(namespace)
    namespace.kubectl("create", "secret", "generic", "test-token", f"--from-literal=token={token}")
    start_client(namespace)
    release.values["workload"]["replicas"] = 1
    # On a busy machine, the TLS handshake of `doctor` takes longer than the default allows.
    release.values["issuers"][0]["http"] = {"connect_timeout": "20s", "total_timeout": "30s"}
    release.install()
    release.upgrade("tls.existingSecret=authmesh-tls", f"tls.serverName={SERVER_NAME}", "test.tokenSecret=test-token")
    namespace.wait_for_rollout("statefulset/authmesh")
    [name] = release.wait_for_nodes(1)
    [before] = release.nodes()
    namespace.helm("test", "authmesh", f"--timeout={TIMEOUT_SECONDS}s")
    assert wait_for("the node responds", lambda: verify(namespace, token, first_ca)) == "200"
    assert "the certificate matches its key" in release.authmesh(name, "doctor")

    second_ca = issue_certificate(namespace)
    assert wait_for("the node serves the new certificate", lambda: verify(namespace, token, second_ca)) == "200"
    assert verify(namespace, token, first_ca) is None
    release.authmesh(name, "revoke", "--subject", f"system:serviceaccount:{namespace.name}:bob", "--why", "test")
    assert verify(namespace, token, second_ca) == "401"
    [after] = release.nodes()
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    assert after["status"]["containerStatuses"][0]["restartCount"] == 0
