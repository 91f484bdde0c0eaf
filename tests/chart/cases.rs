//! Inputs of the chart's tests: example values, values that must be refused, and invalid manifests.

use serde_json::{Value, json};

use crate::rendering::{self, RenderInputs, RenderResults};

/// Name of the installed objects.
pub(crate) const NAME: &str = "orders-authmesh";

/// Returns the results of rendering the chart once.
pub(crate) fn rendered() -> &'static RenderResults {
    rendering::rendered(&RenderInputs {
        variants: super::platform::variants(),
        refused: refused().into_iter().map(|(values, _)| values).collect(),
        settings: super::settings::cases().into_iter().map(|(values, _)| values).collect(),
        running: super::upgrades::cases(),
        broken: broken(),
    })
}

/// Merges values into valid ones.
pub(crate) fn with(more: Value) -> Value {
    let mut values = json!({
        "image": {"repository": "registry.example.com/authmesh"},
        "issuers": [{"url": "https://login.example.com", "audience": "orders-api"}],
        "redis": {"url": "rediss://redis.example.com:6379"},
    });
    merge(&mut values, more);
    values
}

pub(crate) fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

/// Values that must be refused, each with texts that the errors of both Helms must contain.
pub(crate) fn refused() -> Vec<(Value, &'static [&'static str])> {
    let cases: Vec<(Value, &'static [&'static str])> = vec![
        // Services.
        (
            json!({"services": [{"name": "users", "member": true, "namespace": "shop"}]}),
            &["services[0].namespace", "rotation"],
        ),
        (
            json!({"services": [{"name": "users", "member": true, "maySignOut": false}]}),
            &["services[0].maySignOut", "any token"],
        ),
        (
            json!({"services": [{"name": "users", "member": true}],
                   "redis": {"url": []}, "gossip": {"enabled": false}, "workload": {"replicas": 1}}),
            &["services[0]", "neither Redis nor gossip"],
        ),
        (
            json!({"services": [{"name": "users", "member": true}],
                   "workload": {"extraEnv": [{"name": "AUTHMESH_REDIS_PREFIX", "value": "a"}]}}),
            &["AUTHMESH_REDIS_PREFIX", "services[0]"],
        ),
        (
            json!({"services": [{"name": "users", "member": true}], "redis": {"url": []}}),
            &["gossip.expect is missing", "services[0]"],
        ),
        (
            json!({"services": [{"name": "users", "member": true}],
                   "workload": {"extraEnv": [{"name": "AUTHMESH_CLUSTER_UNIQUE_NAMES",
                                              "valueFrom": {"configMapKeyRef": {"name": "a", "key": "b"}}}]}}),
            &["services[0]", "use value instead"],
        ),
        (json!({"services": [{"name": "Orders"}]}), &["services", "name"]),
        (
            json!({"services": [{"name": "billing"}]}),
            &["services[0]", "issuers[].audience"],
        ),
        (
            json!({"services": [{"name": "orders-api"}], "config": {"server": {"followers": "orders-api"}}}),
            &["services[0].name", "once"],
        ),
        (
            json!({"services": [{"name": "orders-api", "namespace": "shop"}], "workload": {"kind": "Sidecar"}}),
            &["services[0].namespace"],
        ),
        (
            json!({"services": [{"name": "orders-api"}],
                   "workload": {"extraEnv": [{"name": "AUTHMESH_CLUSTER_NAME", "value": "a"}]}}),
            &["set cluster.name instead"],
        ),
        // Errors of the schema.
        (json!({"unknwon": 1}), &["unknwon"]),
        (json!({"workload": {"replica": 3}}), &["workload", "replica"]),
        (json!({"workload": {"kind": "DaemonSet"}}), &["workload", "kind"]),
        (json!({"workload": {"replicas": 0}}), &["workload", "replicas"]),
        (
            json!({"config": {"server": {"listen": "0.0.0.0:1"}}}),
            &["server", "listen"],
        ),
        (json!({"config": {"servers": {}}}), &["config", "servers"]),
        (
            json!({"config": {"cache": {"max_verdict_age": "5 minutes"}}}),
            &["max_verdict_age"],
        ),
        (
            json!({"config": {"redis": {"log_entries": 1}}}),
            &["log_entries", "128"],
        ),
        (
            json!({"redis": {"url": "rediss://r"}, "config": {"redis": {"response_timeout": "100ms"}}}),
            &["response_timeout", "200ms"],
        ),
        (json!({"issuers": [{"url": "https://x", "adience": "y"}]}), &["adience"]),
        (json!({"routes": [{"scopes": ["admin"]}]}), &["routes", "path"]),
        (json!({"redis": {"url": "http://redis.example.com"}}), &["redis"]),
        (json!({"redis": {"password": "s3cret"}}), &["redis", "password"]),
        (json!({"admin": {"port": 70000}}), &["admin", "port"]),
        (json!({"image": {"digest": "sha256:1"}}), &["digest"]),
        (json!({"bindAddress": "127.0.0.1"}), &["bindAddress"]),
        (
            json!({"secretFiles": [{"name": "authmesh", "secretName": "x"}]}),
            &["secretFiles"],
        ),
        (json!({"snapshot": {"volume": "hostPath"}}), &["snapshot", "volume"]),
        // Errors of the templates, which say what to do.
        (
            json!({"image": {"repository": ""}}),
            &[
                "image.repository is empty",
                "cargo xtask dist --image",
                "--set image.repository=",
            ],
        ),
        (
            json!({"image": {"repository": "registry.example.com:5000/authmesh:0.1.0"}}),
            &["image.tag"],
        ),
        (json!({"enabled": false}), &["condition: authmesh.enabled"]),
        (json!({"issuers": []}), &["issuers is empty", "issuers[0].url"]),
        (
            json!({"issuers": [{"audience": "a"}]}),
            &["issuers[0] has neither a url nor a preset"],
        ),
        (
            json!({"issuers": [{"url": "https://x"}]}),
            &["issuers[0].audience is empty", "any_audience"],
        ),
        (json!({"fullnameOverride": "orders.prod"}), &["set fullnameOverride"]),
        (json!({"valkey": {"enabled": true}}), &["mutually exclusive"]),
        (
            json!({"redis": {"url": "rediss://jo:s3cret@r:6379"}}),
            &["user name or password", "redis.existingSecret"],
        ),
        (
            json!({"redis": {"sentinel": {"existingSecret": "a"}}}),
            &["set redis.sentinel.primary"],
        ),
        (
            json!({"redis": {"url": [], "username": "jo"}}),
            &["redis.url is empty", "set redis.url"],
        ),
        (
            json!({"redis": {"url": []}, "gossip": {"enabled": false}}),
            &["neither Redis nor gossip", "gossip.enabled=true"],
        ),
        (
            json!({"redis": {"url": []}, "workload": {"kind": "Sidecar"}}),
            &["gossip.expect is missing"],
        ),
        (
            json!({"redis": {"url": []}, "gossip": {"expect": 1}}),
            &["gossip.expect is 1 of 3 nodes", "more than half"],
        ),
        (
            json!({"workload": {"kind": "Sidecar"}, "autoscaling": {"enabled": true}}),
            &["nothing to scale"],
        ),
        (
            json!({"autoscaling": {"enabled": true, "minReplicas": 9, "maxReplicas": 3}}),
            &["minReplicas is greater than"],
        ),
        (
            json!({"workload": {"kind": "Deployment"}, "snapshot": {"volume": "persistentVolumeClaim"}}),
            &["needs workload.kind=StatefulSet"],
        ),
        (
            json!({"workload": {"preStopSeconds": 40}}),
            &["terminationGracePeriodSeconds", "preStopSeconds + 10"],
        ),
        (json!({"logout": {"enabled": true}}), &["logout.client_ids"]),
        (
            json!({"issuers": [{"url": "https://a.example", "audience": "a", "logout": {"client_ids": ["web"]}}]}),
            &["logout.enabled=true"],
        ),
        (
            json!({"redis": {"url": []}, "valkey": {"enabled": true, "tls": {"mode": "existingSecret"}}}),
            &["valkey.tls.existingSecret is empty"],
        ),
        (
            json!({"redis": {"url": []}, "valkey": {"enabled": true, "tls": {"mode": "certManager"}}}),
            &["valkey.tls.issuerRef is empty"],
        ),
        (
            json!({"redis": {"tls": {"certManager": {"enabled": true}}}}),
            &["issuerRef is empty"],
        ),
        (
            json!({"test": {"tokenSecret": "a", "clientCredentials": {"tokenUrl": "https://x", "existingSecret": "b"}}}),
            &["mutually exclusive"],
        ),
        (
            json!({"test": {"clientCredentials": {"tokenUrl": "https://x"}}}),
            &["client-id and client-secret"],
        ),
        (json!({"gossip": {"port": 8400}}), &["same port"]),
        (
            json!({"config": {"audit": {"file": "/var/log/authmesh/audit.jsonl"}}}),
            &["config.audit.file", "workload.extraVolumes"],
        ),
        (
            json!({"config": {"audit": {"file": "audit.jsonl"}}}),
            &["config.audit.file is relative", "absolute path"],
        ),
        (json!({"config": {"tls": {"cert_file": "/a"}}}), &["tls", "cert_file"]),
        (
            json!({"config": {"tls": {"listeners": ["admin"]}}}),
            &["config.tls is set", "tls.existingSecret is empty"],
        ),
        (
            json!({"tls": {"serverName": "authmesh.example.com"}}),
            &["tls.serverName is set", "tls.existingSecret is empty"],
        ),
        (
            json!({"tls": {"existingSecret": "a"}, "config": {"tls": {"listeners": ["cacheApi"]}}}),
            &["config.tls.listeners[0] is not one of", "cache_api"],
        ),
        (
            json!({"tls": {"existingSecret": "a"}, "config": {"tls": {"listeners": ["logout", "tokens"]}}}),
            &["only disabled listeners"],
        ),
        (
            json!({"workload": {"extraEnv": [{"name": "AUTHMESH_TLS_CERT_FILE", "value": "/a"}]}}),
            &["AUTHMESH_TLS_CERT_FILE", "set tls.existingSecret instead"],
        ),
        (json!({"networkPolicy": {"restrictEgress": null}}), &["restrictEgress"]),
        (json!({"autoscaling": {"setReplicas": null}}), &["setReplicas"]),
        // The chart sets the snapshot itself.
        (
            json!({"config": {"revocations": {"snapshot": "/a"}}}),
            &["config", "revocations"],
        ),
        (
            json!({"workload": {"extraEnv": [{"name": "AUTHMESH_REVOCATIONS_SNAPSHOTS", "value": "/a"}]}}),
            &["extraEnv[0].name is not an authmesh variable"],
        ),
    ];
    cases.into_iter().map(|(more, texts)| (with(more), texts)).collect()
}

/// Manifests with one error each, to test the validation.
fn broken() -> Vec<Value> {
    let meta = json!({"name": "x"});
    vec![
        json!({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": {"prots": []}}),
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": meta, "spec": {"replicas": "three"}}),
        json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": meta, "spec": {"maxUnavailabel": 1}}),
        json!({"apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor", "metadata": meta,
               "spec": {"selector": {}, "endpoints": [{"prot": "http"}]}}),
        json!({"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": meta, "spec": {"issuerRef": {"name": "x"}}}),
        json!({"apiVersion": "traefik.io/v1alpha1", "kind": "Middleware", "metadata": meta, "spec": {"forwardAuth": {"adress": "x"}}}),
        json!({"apiVersion": "chaos-mesh.org/v1alpha1", "kind": "PodChaos", "metadata": meta, "spec": {"action": "pod-hug"}}),
    ]
}
