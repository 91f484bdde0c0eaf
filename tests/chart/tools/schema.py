"""Creates values.schema.json and files/settings.json from values.yaml and from the settings that `authmesh config settings`
describes.

    python3 schema.py path/to/authmesh path/to/helm/authmesh          writes both files
"""

import json
import subprocess
import sys
from pathlib import Path

import yaml

# Settings that the chart derives from other values.
OWNED = {
    "cluster.name", "cluster.node", "cluster.unique_names", "cluster.key_ring_file", "server.listen", "admin.listen", "admin.token_file", "logout.listen",
    "cache_api.listen", "cache_api.token_file", "tls.cert_file", "tls.key_file",
    "redis.url", "redis.username", "redis.password_file", "redis.ca_file", "redis.client_cert_file", "redis.client_key_file",
    "redis.sentinel_primary", "redis.sentinel_username", "redis.sentinel_password_file",
    "gossip.bind", "gossip.advertise", "gossip.seeds", "gossip.expect", "revocations.snapshot",
}

STRING = {"type": "string"}
PORT = {"type": "integer", "minimum": 1, "maximum": 65535}
WORDS = {"type": "object", "additionalProperties": STRING}
ANY_OBJECT = {"type": "object"}
OBJECTS = {"type": "array", "items": ANY_OBJECT}
QUANTITY = {"type": "string", "pattern": r"^[0-9]+(\.[0-9]+)?([EPTGMk]i?|m)?$"}
NAME = {"type": "string", "pattern": r"^([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?)?$"}
LABEL = {"type": "string", "pattern": "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"}
KEY = {"type": "string", "pattern": r"^[-._a-zA-Z0-9]+$"}
COUNT = {"type": "integer", "minimum": 0}
RATIO = {"type": "number", "minimum": 0, "maximum": 1}
PULL = {"enum": ["Always", "IfNotPresent", "Never"]}
DIGEST = {"type": "string", "pattern": r"^(sha256:[0-9a-f]{64})?$"}
ISSUER_REF = {
    "type": "object",
    "additionalProperties": False,
    "properties": {"name": STRING, "kind": {"enum": ["Issuer", "ClusterIssuer"]}, "group": STRING},
}


def one_of(*words):
    return {"enum": list(words)}


def at_least(least):
    return {"type": "integer", "minimum": least}


# Schemas that do not follow from the defaults in values.yaml.
EXPLICIT = {
    "commonLabels": WORDS,
    "nameOverride": NAME,
    "fullnameOverride": NAME,
    "imagePullSecrets": {"type": "array", "items": {"type": "object", "additionalProperties": False, "properties": {"name": NAME}, "required": ["name"]}},
    "services": {
        "type": "array",
        "items": {
            "type": "object",
            "additionalProperties": False,
            "required": ["name"],
            "properties": {
                "name": LABEL,
                "audience": {"type": ["string", "array"], "minLength": 1, "items": STRING, "minItems": 1, "uniqueItems": True},
                "maySignOut": {"type": "boolean"},
                "member": {"type": "boolean"},
                "container": LABEL,
                "namespace": LABEL,
                "podLabels": {**WORDS, "minProperties": 1},
            },
        },
    },
    "cluster.name": {"type": "string", "pattern": "^[a-z0-9-]{0,64}$"},
    "workload.kind": one_of("StatefulSet", "Deployment", "Sidecar"),
    "workload.replicas": at_least(1),
    "workload.annotations": WORDS,
    "workload.podAnnotations": WORDS,
    "workload.podLabels": WORDS,
    "workload.nodeSelector": WORDS,
    "workload.tolerations": OBJECTS,
    "workload.affinity": ANY_OBJECT,
    "workload.topologySpread.whenUnsatisfiable": one_of("ScheduleAnyway", "DoNotSchedule"),
    "workload.topologySpread.zones": one_of("ScheduleAnyway", "DoNotSchedule"),
    "openshift": one_of("auto", True, False),
    "workload.minReadySeconds": COUNT,
    "workload.preStopSeconds": COUNT,
    "workload.terminationGracePeriodSeconds": COUNT,
    "workload.extraEnv": OBJECTS,
    "workload.extraVolumes": OBJECTS,
    "workload.extraVolumeMounts": OBJECTS,
    "resources": ANY_OBJECT,
    "bindAddress": one_of("0.0.0.0", "[::]"),
    "service.type": one_of("ClusterIP", "NodePort", "LoadBalancer"),
    "service.port": PORT,
    "service.annotations": WORDS,
    "service.internalTrafficPolicy": one_of("Cluster", "Local"),
    "tls.caSecretKey": {"type": "string", "pattern": r"^[-._a-zA-Z0-9]*$"},
    "tls.serverName": NAME,
    "admin.port": PORT,
    "logout.port": PORT,
    "logout.annotations": WORDS,
    "cacheApi.port": PORT,
    "cacheApi.annotations": WORDS,
    "gossip.port": PORT,
    "gossip.expect": {"type": ["integer", "null"], "minimum": 1, "maximum": 1024},
    "gossip.extraSeeds": {"type": "array", "maxItems": 63, "items": {"type": "string", "pattern": ":[0-9]+$"}},
    "redis.url": {
        "oneOf": [
            {"type": "string", "pattern": "^(rediss?://.+)?$"},
            {"type": "array", "maxItems": 16, "items": {"type": "string", "pattern": "^rediss?://.+$"}},
        ]
    },
    "redis.tls.certManager.issuerRef": ISSUER_REF,
    "valkey.primaries": {"type": "integer", "minimum": 3, "maximum": 16},
    "valkey.replicasPerPrimary": {"type": "integer", "minimum": 0, "maximum": 3},
    "valkey.nodeTimeoutMilliseconds": at_least(500),
    "valkey.maxmemory": {"type": "string", "pattern": "^[0-9]+(kb|mb|gb)$"},
    "valkey.antiAffinity": one_of("preferred", "required"),
    "valkey.tls.mode": one_of("generated", "certManager", "existingSecret"),
    "valkey.tls.issuerRef": ISSUER_REF,
    "valkey.persistence.size": QUANTITY,
    "valkey.resources": ANY_OBJECT,
    "valkey.nodeSelector": WORDS,
    "valkey.tolerations": OBJECTS,
    "snapshot.volume": one_of("auto", "emptyDir", "persistentVolumeClaim"),
    "snapshot.size": QUANTITY,
    "secretFiles": {
        "type": "array",
        "items": {
            "type": "object",
            "additionalProperties": False,
            "required": ["name", "secretName"],
            "properties": {
                "name": {"type": "string", "pattern": "^[a-z0-9]([a-z0-9-]{0,40}[a-z0-9])?$", "not": {"const": "authmesh"}},
                "secretName": NAME,
            },
        },
    },
    "secretJobs.podAnnotations": WORDS,
    "serviceAccount.annotations": WORDS,
    "podDisruptionBudget.maxUnavailable": {"oneOf": [at_least(1), {"type": "string", "pattern": "^[1-9][0-9]?%$"}]},
    "autoscaling.minReplicas": at_least(1),
    "autoscaling.maxReplicas": at_least(1),
    "autoscaling.targetCPUUtilizationPercentage": {"type": "integer", "minimum": 1, "maximum": 100},
    "networkPolicy.askers": OBJECTS,
    "networkPolicy.scrapers": OBJECTS,
    "networkPolicy.logoutSenders": OBJECTS,
    "networkPolicy.cacheClients": OBJECTS,
    "networkPolicy.tokenClients": OBJECTS,
    "networkPolicy.operators": OBJECTS,
    "networkPolicy.issuerPeers": OBJECTS,
    "networkPolicy.redisPeers": OBJECTS,
    "networkPolicy.issuerPodPorts": {"type": "array", "items": PORT},
    "networkPolicy.redisPodPorts": {"type": "array", "items": PORT},
    "networkPolicy.members": OBJECTS,
    "networkPolicy.extraIngress": OBJECTS,
    "networkPolicy.extraEgress": OBJECTS,
    "metrics.serviceMonitor.labels": WORDS,
    "metrics.prometheusRule.labels": WORDS,
    "metrics.prometheusRule.disabled": {"type": "array", "items": {"type": "string", "pattern": "^Authmesh[A-Za-z]+$"}},
    "metrics.prometheusRule.thresholds.missRatio": RATIO,
    "metrics.prometheusRule.thresholds.couldNotAskRatio": RATIO,
    "metrics.dashboard.labels": WORDS,
    "metrics.dashboard.annotations": WORDS,
    "test.clientCredentials.authMethod": one_of("client_secret_basic", "client_secret_post"),
    "test.path": {"type": "string", "pattern": "^/"},
}


def described(program):
    """Returns the program's description of its settings."""
    return json.loads(subprocess.run([program, "config", "settings"], check=True, capture_output=True, text=True).stdout)


def schema_of(about):
    kind = about["type"]
    if kind == "bool":
        return {"type": "boolean"}
    if kind == "count":
        return {"type": "integer", "minimum": about["min"], "maximum": about["max"]}
    if kind == "texts":
        several = {"type": "array", "items": {"type": "string"}, "uniqueItems": True, "minItems": about["min"], "maxItems": about["max"]}
        return {"oneOf": [{"type": "string"}, several]}
    if kind == "choice":
        return {"enum": about["words"]}
    if kind == "share":
        return {"anyOf": [{"type": "number", "minimum": 0, "maximum": 1}, {"type": "string", "pattern": about["pattern"]}]}
    if kind == "duration":
        return {"type": "string", "pattern": r"^([0-9]+(\.[0-9]+)?(ms|s|m|h|d) ?)+$"}
    if kind == "size":
        return {"type": "string", "pattern": r"^[0-9]+(\.[0-9]+)? ?([KMG]i|[kKMG])?B$"}
    # The templates check texts, because their errors are easier to understand and contain no secrets.
    return {"type": "string"}


def closed():
    return {"type": "object", "additionalProperties": False, "properties": {}}


def program_part(program):
    """Returns the schemas of `issuers`, `routes` and `config`, which have the same keys as authmesh.toml."""
    lists = {name: closed() for name in ("issuers", "routes")}
    sections = closed()
    for path, about in program["settings"].items():
        if path in OWNED or about["type"] == "secret":
            continue
        first, *rest, key = path.replace("[]", "").split(".")
        place = lists[first] if first in lists else sections["properties"].setdefault(first, closed())
        for name in rest:
            place = place["properties"].setdefault(name, closed())
        place["properties"][key] = schema_of(about)
    lists["routes"]["required"] = ["path"]
    both = {name: {"type": "array", "maxItems": program["repeated"][name]["max"], "items": items} for name, items in lists.items()}
    return {**both, "config": sections}


def chart_part(value, path=""):
    if path in EXPLICIT:
        return EXPLICIT[path]
    if isinstance(value, dict):
        schema = closed()
        for key, below in value.items():
            schema["properties"][key] = chart_part(below, f"{path}.{key}" if path else key)
        return schema
    last = path.rsplit(".", 1)[-1]
    if isinstance(value, bool):
        return {"type": "boolean"}
    if isinstance(value, (int, float)):
        return {"type": "number", "minimum": 0}
    if last == "pullPolicy":
        return PULL
    if last == "digest":
        return DIGEST
    if last.endswith("SecretKey"):
        return KEY
    if last.endswith(("Secret", "storageClassName")):
        return NAME
    if isinstance(value, str):
        return STRING
    raise SystemExit(f"{path}: the type is unclear from values.yaml, add a schema to EXPLICIT")


def schema(program, chart):
    """Creates values.schema.json from the result of `described`."""
    values = yaml.safe_load((Path(chart) / "values.yaml").read_text())
    complete = chart_part({key: value for key, value in values.items() if key not in ("issuers", "routes", "config")})
    complete["properties"].update(program_part(program))
    # A missing value would count as false, which lifts the egress rules or scales the release down to one pod.
    complete["properties"]["networkPolicy"]["required"] = ["restrictEgress"]
    complete["properties"]["autoscaling"]["required"] = ["setReplicas"]
    # Helm adds global values.
    complete["properties"]["global"] = ANY_OBJECT
    # The condition of a parent chart. A default in values.yaml would override the parent's tags.
    complete["properties"]["enabled"] = {"type": "boolean"}
    complete = {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Values of the chart authmesh", **complete}
    return json.dumps(complete, indent=2) + "\n"


def settings(program):
    """Creates files/settings.json with the parts of the description that the templates need, one line per setting."""
    wanted = ("type", "variable", "takes", "default", "min", "max", "max_bytes", "spaced", "checks")
    lines = []
    for path, about in program["settings"].items():
        result = {key: about[key] for key in wanted if key in about}
        if "checks" in result:
            # The texts of the checks are more precise.
            del result["takes"]
        lines.append(f"    {json.dumps(path)}: {json.dumps(result, ensure_ascii=False)}")
    rest = "".join(f",\n  {json.dumps(key)}: {json.dumps(program[key], ensure_ascii=False)}" for key in ("order", "presets", "other_variables"))
    return '{\n  "settings": {\n' + ",\n".join(lines) + "\n  }" + rest + "\n}\n"


if __name__ == "__main__":
    PROGRAM = described(sys.argv[1])
    Path(sys.argv[2], "values.schema.json").write_text(schema(PROGRAM, sys.argv[2]))
    Path(sys.argv[2], "files/settings.json").write_text(settings(PROGRAM))
