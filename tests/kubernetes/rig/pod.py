"""Runs the containers of one pod, and reports their status to the API server."""

import threading
import time

from rig.api import HOST, Api, Object, timestamp
from rig.container import Container
from rig.sandbox import Sandbox
from rig.volumes import MissingSourceError, Volumes

STEP_SECONDS = 0.5
VOLUME_REFRESH_SECONDS = 10


class Pod(threading.Thread):
    def __init__(self, api: Api, pod: Object) -> None:
        super().__init__()
        self.sandbox = Sandbox(pod)
        self._api, self._uid = api, pod["metadata"]["uid"]
        self._path = f"/api/v1/namespaces/{self.sandbox.namespace}/pods/{self.sandbox.name}"
        self._volumes = Volumes(api, pod, self.sandbox.directory)
        spec = pod["spec"]
        init_spec = spec | {"restartPolicy": "OnFailure"}
        self._init = [Container(container, init_spec, self.sandbox) for container in spec.get("initContainers", [])]
        self._main = [Container(container, spec, self.sandbox) for container in spec["containers"]]
        self.containers = {container.name: container for container in self._init + self._main}
        self._last_status: Object | None = None
        self._readiness: Object = {}
        # Set when the pod is deleted.
        self.grace_seconds: int | None = None

    def run(self) -> None:
        next_refresh = None
        while self.grace_seconds is None:
            try:
                if next_refresh is None:
                    self._report()
                    self._volumes.refresh()
                    next_refresh = time.monotonic() + VOLUME_REFRESH_SECONDS
                self._step()
                self._report()
                if time.monotonic() > next_refresh:
                    next_refresh = time.monotonic() + VOLUME_REFRESH_SECONDS
                    self._volumes.refresh()
            except (MissingSourceError, OSError) as error:
                print(f"{timestamp()} {self._path}: {error}")
                time.sleep(1)
            time.sleep(STEP_SECONDS)
        for container in self._main + self._init:
            container.stop(self.grace_seconds)
        self.sandbox.close()
        self._api.call("DELETE", self._path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self._uid}})

    def _step(self) -> None:
        for container in self.containers.values():
            container.step(self._volumes)
            if container in self._init and not container.is_initialized():
                break

    def _phase(self) -> str:
        if all("terminated" in container.state for container in self._main):
            return "Failed" if any(each.state["terminated"]["exitCode"] for each in self._main) else "Succeeded"
        return "Running" if all(container.start_count for container in self._main) else "Pending"

    def _report(self) -> None:
        is_ready = str(all(container.is_ready for container in self.containers.values()))
        if is_ready != self._readiness.get("status"):
            self._readiness = {"status": is_ready, "lastTransitionTime": timestamp()}
        status = {
            "phase": self._phase(),
            "hostIP": HOST,
            "podIP": self.sandbox.address,
            "podIPs": [{"ip": self.sandbox.address}],
            "conditions": [{"type": kind, **self._readiness} for kind in ("Ready", "ContainersReady")],
            "containerStatuses": [container.status() for container in self._main],
            "initContainerStatuses": [container.status() for container in self._init],
        }
        if status == self._last_status:
            return
        pod = self._api.call("GET", self._path)
        if pod and pod["metadata"]["uid"] == self._uid:
            if self._api.call("PUT", f"{self._path}/status", pod | {"status": pod["status"] | status}):
                self._last_status = status
