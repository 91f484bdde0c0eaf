"""Mocks the part of the Kubernetes API that Helm and kubectl need: it keeps objects in memory, without validation.

A StatefulSet gets its pods at once, and they are ready. No program runs in them; `kubectl exec` runs its command here,
until the command ends or the pod is deleted.

    python cluster.py PORT KUBECONFIG

serves on this port of 127.0.0.1, and writes the file by which clients find it.
"""

import copy
import http.server
import json
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

import yaml

import protobuf
import remote

KINDS = {
    "cert-manager.io/v1": {"Certificate": "certificates"},
    "monitoring.coreos.com/v1": {"PodMonitor": "podmonitors", "ServiceMonitor": "servicemonitors", "PrometheusRule": "prometheusrules"},
    "v1": {
        "ConfigMap": "configmaps",
        "Namespace": "namespaces",
        "Node": "nodes",
        "Pod": "pods",
        "Secret": "secrets",
        "Service": "services",
        "ServiceAccount": "serviceaccounts",
    },
    "rbac.authorization.k8s.io/v1": {"Role": "roles", "RoleBinding": "rolebindings"},
    "batch/v1": {"Job": "jobs"},
    "apps/v1": {"StatefulSet": "statefulsets", "Deployment": "deployments"},
    "autoscaling/v2": {"HorizontalPodAutoscaler": "horizontalpodautoscalers"},
    "networking.k8s.io/v1": {"NetworkPolicy": "networkpolicies"},
    "policy/v1": {"PodDisruptionBudget": "poddisruptionbudgets"},
    "discovery.k8s.io/v1": {"EndpointSlice": "endpointslices"},
    "traefik.io/v1alpha1": {
        "IngressRoute": "ingressroutes",
        "IngressRouteTCP": "ingressroutetcps",
        "IngressRouteUDP": "ingressrouteudps",
        "Middleware": "middlewares",
        "MiddlewareTCP": "middlewaretcps",
        "ServersTransport": "serverstransports",
        "ServersTransportTCP": "serverstransporttcps",
        "TLSOption": "tlsoptions",
        "TLSStore": "tlsstores",
        "TraefikService": "traefikservices",
    },
}
PATH = re.compile(r"/apis?/(?P<version>v1|[^/]+/[^/]+)(/namespaces/(?P<namespace>[^/]+))?/(?P<plural>[a-z]+)(/(?P<name>[^/]+))?(/(?P<more>.+))?")


def discovery(path):
    """Returns the response to a discovery request, or None for other paths."""
    if path == "/version":
        return {"major": "1", "minor": "33", "gitVersion": "v1.33.0"}
    if path == "/api":
        return {"kind": "APIVersions", "versions": ["v1"]}
    if path == "/apis":
        groups = []
        for version in KINDS:
            if "/" in version:
                one = {"groupVersion": version, "version": version.split("/")[1]}
                groups.append({"name": version.split("/")[0], "versions": [one], "preferredVersion": one})
        return {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}
    version = path.removeprefix("/apis/").removeprefix("/api/")
    if version not in KINDS:
        return None
    verbs = ["create", "delete", "get", "list", "patch", "update", "watch"]
    resources = [
        {"name": name, "singularName": kind.lower(), "kind": kind, "namespaced": kind not in ("Namespace", "Node"), "verbs": verbs}
        for kind, name in KINDS[version].items()
    ]
    return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources}


def merged(old, new):
    """Applies a patch. Lists of named objects are merged by their names, and others replaced."""
    if isinstance(old, dict) and isinstance(new, dict):
        result = dict(old)
        for key, value in new.items():
            if value is None:
                result.pop(key, None)
            elif not key.startswith("$"):
                result[key] = merged(old.get(key), value)
        return result
    if isinstance(old, list) and isinstance(new, list) and all(isinstance(one, dict) for one in old + new):
        gone = [{key: one[key] for key in one if key != "$patch"} for one in new if one.get("$patch") == "delete"]
        old = [one for one in old if not any(one | marked == one for marked in gone)]
        new = [one for one in new if "$patch" not in one]
        if not all("name" in one for one in old + new):
            return old + new if gone else new
        names = {one["name"]: one for one in old}
        return list((names | {one["name"]: merged(names.get(one["name"]), one) for one in new}).values())
    return new


class Objects:
    """All objects by (version, plural, namespace, name)."""

    def __init__(self):
        self.lock, self.all, self.version = threading.RLock(), {}, 0
        self.processes = {}

    def put(self, key, value):
        version, plural, namespace, name = key
        value = copy.deepcopy(value)
        kind = next(kind for kind, known in KINDS[version].items() if known == plural)
        value.update(apiVersion=version, kind=kind)
        self.version += 1
        number = str(self.version)
        old = self.all.get(key, {"metadata": {"uid": f"uid-{number}"}})
        value["metadata"].update(name=name, uid=old["metadata"]["uid"], resourceVersion=number)
        if namespace:
            value["metadata"]["namespace"] = namespace
        for field, text in value.pop("stringData", {}).items():
            value.setdefault("data", {})[field] = remote.encoded(text.encode())
        if plural == "services":
            # `helm install --wait` waits for an address.
            value["spec"].setdefault("clusterIP", "10.0.0.2")
        if plural == "pods":
            ready = {"type": "Ready", "status": "True"}
            # A pod without an owner is the one of `helm test`.
            phase = "Running" if value["metadata"].get("ownerReferences") else "Succeeded"
            value["status"] = {"phase": phase, "conditions": [ready]}
        self.all[key] = value
        if plural == "statefulsets":
            count = value["spec"].get("replicas", 1)
            value["metadata"]["generation"] = 1
            value["status"] = {"observedGeneration": 1, "replicas": count, "readyReplicas": count, "updatedReplicas": count}
            for index in range(count):
                self.start(key, f"{name}-{index}")
        return value

    def start(self, owner, name):
        """Creates a pod of a StatefulSet, unless it exists."""
        key = ("v1", "pods", owner[2], name)
        if key not in self.all:
            pod = copy.deepcopy(self.all[owner]["spec"].get("template", {}))
            reference = {"apiVersion": owner[0], "kind": "StatefulSet", "name": owner[3], "uid": "-", "controller": True}
            pod.setdefault("metadata", {})["ownerReferences"] = [reference]
            self.put(key, pod)

    def delete(self, key, orphan):
        gone = self.all.pop(key, None)
        if gone and key[1] == "pods":
            for process in self.processes.pop(key, []):
                process.terminate()
                process.wait()
            for reference in gone["metadata"].get("ownerReferences", []):
                owner = (reference["apiVersion"], "statefulsets", key[2], reference["name"])
                if owner in self.all:
                    self.start(owner, key[3])
        if gone and key[1] == "statefulsets" and not orphan:
            for pod in [pod for pod in self.all if pod[1] == "pods" and pod[2] == key[2] and pod[3].startswith(f"{key[3]}-")]:
                del self.all[pod]
        return gone

    def select(self, version, plural, namespace, query):
        found = [
            value for key, value in self.all.items() if key[:2] == (version, plural) and (namespace is None or key[2] == namespace)
        ]
        for condition in filter(None, query.get("labelSelector", [""])[0].split(",")):
            name, _, wanted = condition.partition("=")
            found = [value for value in found if value["metadata"].get("labels", {}).get(name) == wanted.lstrip("=")]
        for condition in filter(None, query.get("fieldSelector", [""])[0].split(",")):
            found = [value for value in found if condition == f"metadata.name={value['metadata']['name']}"]
        return found


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    # Headers and body are written apart, so each response would wait 40 ms for a delayed ACK.
    disable_nagle_algorithm = True

    def answer(self, status, body, kind="application/json"):
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def fail(self, code, reason, message="refused by the mock"):
        status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}
        self.answer(code, status | {"reason": reason, "message": message, "code": code})

    def handle_request(self):
        length = int(self.headers.get("Content-Length") or 0)
        # YAML contains JSON.
        decode = protobuf.decode_secret if self.headers.get("Content-Type") == protobuf.MEDIA_TYPE else yaml.safe_load
        body = decode(self.rfile.read(length)) if length else None
        path, _, query = self.path.partition("?")
        query = urllib.parse.parse_qs(query)
        found = discovery(path)
        if found is not None:
            return self.answer(200, found)
        if path == "/openapi/v2":
            return self.answer(200, b"", "application/octet-stream")
        at = PATH.fullmatch(path)
        if not at or at["plural"] not in KINDS.get(at["version"], {}).values():
            return self.fail(404, "NotFound", f"there is no {path}")
        objects = self.server.objects
        kind = next(kind for kind, plural in KINDS[at["version"]].items() if plural == at["plural"])
        key = (at["version"], at["plural"], at["namespace"], at["name"] or (body or {}).get("metadata", {}).get("name"))
        if "watch" in query:
            return self.watch(key, query, {"kind": kind, "apiVersion": at["version"]})
        with objects.lock:
            old = objects.all.get(key)
            if self.command == "GET" and not at["name"]:
                metadata, items = {"resourceVersion": str(objects.version)}, objects.select(*key[:3], query)
                return self.answer(200, {"kind": f"{kind}List", "apiVersion": at["version"], "metadata": metadata, "items": items})
            if self.command == "POST" and not at["more"]:
                return self.fail(409, "AlreadyExists") if old else self.answer(201, objects.put(key, body))
            applied = self.headers.get("Content-Type", "") == "application/apply-patch+yaml"
            if old is None and not applied:
                return self.fail(404, "NotFound", f'{at["plural"]} "{at["name"]}" not found')
            if self.command == "DELETE":
                orphan = (body or {}).get("propagationPolicy") == "Orphan"
                return self.answer(200, objects.delete(key, orphan))
            if self.command in ("PUT", "PATCH"):
                return self.answer(200, objects.put(key, merged(old, body) if self.command == "PATCH" else body))
        if at["more"] == "exec":
            return remote.execute(self, query["command"], remote.variables(old), objects.processes.setdefault(key, []))
        if at["more"]:
            return self.fail(400, "BadRequest", f"the mock has no {at['more']}")
        self.answer(200, old)

    def handle(self):
        try:
            super().handle()
        except ConnectionError:
            """The client has left."""

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = handle_request

    def watch(self, key, query, kind):
        """Reports changes until the client leaves."""
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

        def send(change, item):
            line = json.dumps({"type": change, "object": item}).encode() + b"\n"
            self.wfile.write(b"%x\r\n%b\r\n" % (len(line), line))

        objects, from_start = self.server.objects, "sendInitialEvents" in query
        since = 0 if from_start else int(query.get("resourceVersion", ["0"])[0])
        seen = None
        while True:
            with objects.lock:
                items = {item["metadata"]["uid"]: item for item in objects.select(*key[:3], query)}
            if seen is None:
                seen = {uid: item for uid, item in items.items() if int(item["metadata"]["resourceVersion"]) <= since}
            for uid, item in items.items():
                if seen.get(uid) is not item:
                    send("MODIFIED" if uid in seen else "ADDED", item)
            for uid in seen.keys() - items.keys():
                send("DELETED", seen[uid])
            if from_start:
                end = {"resourceVersion": str(objects.version), "annotations": {"k8s.io/initial-events-end": "true"}}
                send("BOOKMARK", kind | {"metadata": end})
            seen, from_start = items, False
            time.sleep(0.05)

    def log_message(self, *arguments):
        pass


def serve(port, config):
    """Starts the API, and writes the file by which clients find it."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
    server.objects = Objects()
    described = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test"}}],
        "current-context": "test",
    }
    Path(config).write_text(json.dumps(described))
    Path(config).chmod(0o600)
    return server


def install(helm, chart, release, namespace, values, running):
    """Installs the chart while the objects of `running` exist, for instance a StatefulSet. Returns (what Helm says of the release, None) or
    (None, error)."""
    with tempfile.TemporaryDirectory() as home:
        server = serve(0, f"{home}/config")
        for one in running:
            owner = {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace}
            one["metadata"].update(
                labels={"app.kubernetes.io/managed-by": "Helm"},
                annotations=one["metadata"].get("annotations", {}) | owner,
            )
            version = one["apiVersion"]
            server.objects.put((version, KINDS[version][one["kind"]], namespace, one["metadata"]["name"]), one)
        # `shutdown` waits for the next poll.
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        Path(home, "values").write_text(json.dumps(values))
        arguments = ["install", release, chart, "--namespace", namespace, "--values", f"{home}/values", "--disable-openapi-validation"]
        environment = {"PATH": "/usr/bin:/bin", "HOME": home, "KUBECONFIG": f"{home}/config", "GOGC": "off"}
        done = subprocess.run([helm, *arguments, "--output", "json"], capture_output=True, text=True, env=environment)
        server.shutdown()
        server.server_close()
    return (json.loads(done.stdout), None) if done.returncode == 0 else (None, done.stderr)


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2]).serve_forever()
