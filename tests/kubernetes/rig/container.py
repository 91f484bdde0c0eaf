"""The life cycle of a container: start, probes, restarts and termination."""

import contextlib
import http.client
import os
import signal
import socket
import ssl
import subprocess
import time

from rig import images
from rig.api import Object, timestamp
from rig.sandbox import Sandbox
from rig.volumes import Volumes

MAX_RESTART_DELAY_SECONDS = 300


class Container:
    def __init__(self, spec: Object, pod_spec: Object, sandbox: Sandbox) -> None:
        self.name: str = spec["name"]
        self._spec, self._sandbox = spec, sandbox
        self._restart_policy: str = spec.get("restartPolicy") or pod_spec["restartPolicy"]
        self._grace_seconds: int = pod_spec["terminationGracePeriodSeconds"]
        self._process: subprocess.Popen[bytes] | None = None
        self._pid = 0
        # With the values that its variables had at the last start.
        self._running_spec = spec
        self._next_start = 0.0
        self._last_state: Object = {}
        # By kind of probe: when it is due, and how often it has failed in a row.
        self._next_probe: dict[str, float] = {}
        self._failures: dict[str, int] = {}
        self.state: Object = {"waiting": {"reason": "ContainerCreating"}}
        self.start_count = 0
        # Whether the container runs and has passed its startup probe.
        self.has_started = False
        self.is_ready = False

    def step(self, volumes: Volumes) -> None:
        if not self._process:
            if "waiting" in self.state and time.monotonic() >= self._next_start:
                self._start(volumes)
        elif self._process.poll() is not None:
            self._record_exit(self._process.returncode)
        else:
            is_alive = self._probe("livenessProbe" if self.has_started else "startupProbe")
            self.has_started = self.has_started or bool(is_alive)
            if is_alive is False:
                self.stop(self._grace_seconds)
            elif self.has_started and (is_ready := self._probe("readinessProbe")) is not None:
                self.is_ready = is_ready

    def is_initialized(self) -> bool:
        """Whether the containers after this init container may start."""
        if self._restart_policy == "Always":
            return self.has_started
        return bool(self.state.get("terminated", {}).get("exitCode") == 0)

    def stop(self, grace_seconds: int) -> None:
        if not self._process:
            return
        pre_stop = min(
            grace_seconds, self._spec.get("lifecycle", {}).get("preStop", {}).get("sleep", {}).get("seconds", 0)
        )
        steps = ((pre_stop, signal.SIGTERM), (max(2, grace_seconds - pre_stop), signal.SIGKILL))
        for timeout, next_signal in steps if grace_seconds else ((0, signal.SIGKILL),):
            try:
                self._process.wait(timeout)
            except subprocess.TimeoutExpired:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(self._pid, next_signal)
        self._record_exit(self._process.wait())

    def execute(self, command: list[str], timeout: float | None = None) -> subprocess.CompletedProcess[bytes]:
        prefix = self._sandbox.exec_prefix(self._running_spec, self._pid)
        return subprocess.run(
            prefix + command, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout, check=False
        )

    def status(self) -> Object:
        return {
            "name": self.name,
            "image": self._spec["image"],
            "imageID": "",
            "ready": self.is_ready,
            "started": self.has_started,
            "state": self.state,
            "lastState": self._last_state,
            "restartCount": max(0, self.start_count - 1),
        }

    def _start(self, volumes: Volumes) -> None:
        image_files = images.find_files(self._spec["image"])
        if image_files is None:
            self.state = {"waiting": {"reason": "ErrImagePull"}}
            return
        self._running_spec = self._spec | {"env": volumes.read_variables(self._spec)}
        self._process, self._pid = self._sandbox.spawn(self._running_spec, image_files, volumes.folders)
        self._next_probe, self._failures = {}, {}
        self.start_count += 1
        self.state = {"running": {"startedAt": timestamp()}}

    def _record_exit(self, code: int) -> None:
        self._process, self.has_started, self.is_ready = None, False, False
        reason = "Error" if code else "Completed"
        self.state = {"terminated": {"exitCode": code, "reason": reason, "finishedAt": timestamp()}}
        if self._restart_policy == "Always" or (self._restart_policy == "OnFailure" and code):
            self.state, self._last_state = {"waiting": {"reason": "CrashLoopBackOff"}}, self.state
            delay = min(MAX_RESTART_DELAY_SECONDS, 5 * 2 ** (self.start_count - 1)) if self.start_count > 1 else 0
            self._next_start = time.monotonic() + delay

    def _probe(self, kind: str) -> bool | None:
        """Returns True if the probe passed or does not exist, False at its failure threshold, and otherwise None."""
        probe = self._spec.get(kind)
        if not probe:
            return True
        if time.monotonic() < self._next_probe.get(kind, 0):
            return None
        self._next_probe[kind] = time.monotonic() + probe["periodSeconds"]
        if self._passes(probe):
            self._failures[kind] = 0
            return True
        self._failures[kind] = self._failures.get(kind, 0) + 1
        return False if self._failures[kind] >= probe["failureThreshold"] else None

    def _passes(self, probe: Object) -> bool:
        timeout = probe["timeoutSeconds"]
        try:
            if "exec" in probe:
                return self.execute(probe["exec"]["command"], timeout).returncode == 0
            port = (probe.get("httpGet") or probe["tcpSocket"])["port"]
            port = {entry.get("name"): entry["containerPort"] for entry in self._spec.get("ports", [])}.get(port, port)
            if "tcpSocket" in probe:
                socket.create_connection((self._sandbox.address, port), timeout).close()
                return True
            connection = http.client.HTTPConnection(self._sandbox.address, port, timeout)
            if probe["httpGet"]["scheme"] == "HTTPS":
                # The kubelet does not verify the certificate either.
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                connection = http.client.HTTPSConnection(self._sandbox.address, port, timeout=timeout, context=context)
            with contextlib.closing(connection):
                connection.request("GET", probe["httpGet"]["path"])
                return connection.getresponse().status < 400
        except (OSError, http.client.HTTPException, subprocess.TimeoutExpired):
            return False
