"""A Deployment of service_app.py that gets its settings only from the chart's Secret."""

from pathlib import Path

from harness import manifests
from harness.namespace import TIMEOUT_SECONDS, Namespace, Object, wait_for
from harness.release import Release

PORT = 8000


class Service:
    def __init__(self, release: Release, name: str, namespace: Namespace | None = None) -> None:
        self._release = release
        self._name = name
        self._namespace = namespace or release.namespace
        self._secret = f"authmesh-service-{name}"

    def manifests(self) -> list[Object]:
        command = ["python3", "-c", Path(__file__).with_name("service_app.py").read_text()]
        spec = manifests.pod_spec(f"{self._release.image_repository}-python", command, {"PYTHONPATH": "/app"})
        spec["containers"][0] |= {
            "envFrom": [{"secretRef": {"name": self._secret}}],
            "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 1},
        }
        return [
            manifests.deployment(self._name, spec),
            manifests.headless_service(self._name, {"app": self._name}, PORT),
        ]

    def deploy(self) -> None:
        self._namespace.apply(*self.manifests())

    def secret(self) -> Object:
        return self._namespace.find("secret", self._secret)

    def call(self, token: str, method: str = "GET") -> int:
        url = f"http://{self._name}.{self._namespace.name}.svc:{PORT}"
        return request(self._release.namespace, url, token, "--request", method)

    def wait_for_status(self, token: str, status: int) -> None:
        wait_for(f"{self._name} responds with {status}", lambda: self.call(token) == status)


def start_client(namespace: Namespace) -> None:
    """Starts the pod from which `request` sends."""
    namespace.apply(manifests.pod("client", manifests.pod_spec(manifests.CURL_IMAGE, ["sleep", "3600"])))
    namespace.kubectl("wait", "--for=condition=Ready", "pod/client", f"--timeout={TIMEOUT_SECONDS}s")


def request(namespace: Namespace, url: str, token: str, *options: str) -> int:
    """Returns the status of the response, or 0 if there is none."""
    script = 'curl --silent --max-time 60 --output /dev/null --write-out "%{http_code}" "$@" || true'
    arguments = ["--header", f"Authorization: Bearer {token}", *options, url]
    return int(namespace.kubectl("exec", "client", "--", "sh", "-c", script, "curl", *arguments))
