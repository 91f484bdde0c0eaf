//! Configures Envoy like the gateways and sidecars for Kubernetes that are built on it, for [`gateway`](crate::gateway).
//!
//! The settings come from `internal/envoy/v3/listener.go` (Contour 1.33), `internal/xds/translator/extauth.go` and
//! `listener.go` (Envoy Gateway 1.9), `pilot/pkg/security/authz/builder/extauthz.go` and
//! `pilot/pkg/networking/core/listener_builder.go` (Istio 1.32), and `buildHTTPInspector` in Istio's
//! `listener_inbound.go`.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::certificates::{Authority, CertifiedKey};

const TYPE_URL_PREFIX: &str = "type.googleapis.com/envoy.extensions";

/// The settings in which gateways differ.
#[derive(Debug, Clone)]
pub struct Setup {
    /// Settings of Envoy's HTTP connection manager.
    pub manager: Value,
    /// Filters before the router.
    pub filters: Vec<Value>,
    /// The TLS settings for clients, if any.
    pub tls: Option<Value>,
}

/// An HTTP filter with its configuration, whose type URL ends in `filters.http.NAME.v3.KIND`.
fn filter(name: &str, kind: &str, mut config: Value) -> Value {
    config["@type"] = json!(format!("{TYPE_URL_PREFIX}.filters.http.{name}.v3.{kind}"));
    json!({"name": format!("envoy.filters.http.{name}"), "typed_config": config})
}

fn grpc_service(authority: &str, timeout: &Value) -> Value {
    json!({"envoy_grpc": {"cluster_name": "authmesh", "authority": authority}, "timeout": timeout})
}

fn address(socket: SocketAddr) -> Value {
    json!({"socket_address": {"address": socket.ip(), "port_value": socket.port()}})
}

fn cluster(name: &str, socket: SocketAddr) -> Value {
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": "1s",
        "load_assignment": {
            "cluster_name": name,
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address(socket)}}]}],
        },
    })
}

/// Istio's sidecar for one port of a pod. It detects the protocol unless the Service's port declares plain TCP.
pub(crate) fn sidecar_config(service_port: &Value, listen: SocketAddr, pod: SocketAddr) -> Value {
    let extension = |name: &str, mut config: Value| {
        config["@type"] = json!(format!("{TYPE_URL_PREFIX}.filters.{name}"));
        json!({"name": name, "typed_config": config})
    };
    let to_pod = json!({"stat_prefix": "inbound", "cluster": "pod"});
    let proxy = extension("network.tcp_proxy.v3.TcpProxy", to_pod);

    let mut tcp = json!({"name": "tcp", "address": address(listen), "filter_chains": [{"filters": [proxy]}]});
    let name_prefix = service_port["name"].as_str().and_then(|name| name.split('-').next());
    if service_port["appProtocol"].as_str().or(name_prefix) != Some("tcp") {
        tcp["listener_filters"] = json!([extension("listener.http_inspector.v3.HttpInspector", json!({}))]);
        tcp["listener_filters_timeout"] = json!("0s");
    }
    json!({"static_resources": {"listeners": [tcp], "clusters": [cluster("pod", pod)]}})
}

impl Setup {
    /// Contour with this `HTTPProxy`.
    pub fn contour(proxy: &Value) -> Self {
        let authorization = &proxy["spec"]["virtualhost"]["authorization"];
        Self {
            manager: json!({
                "http_protocol_options": {"accept_http_10": true},
                "use_remote_address": true,
                "normalize_path": true,
                "merge_slashes": true,
                "preserve_external_request_id": true,
            }),
            filters: vec![filter(
                "ext_authz",
                "ExtAuthz",
                json!({
                    "transport_api_version": "V3",
                    "clear_route_cache": true,
                    "failure_mode_allow": authorization["failOpen"],
                    "status_on_error": {"code": "Forbidden"},
                    "include_peer_certificate": true,
                    "grpc_service": grpc_service("extension.auth.authmesh", &authorization["responseTimeout"]),
                }),
            )],
            tls: None,
        }
    }

    /// Envoy Gateway with this `SecurityPolicy`.
    pub fn envoy_gateway(policy: &Value) -> Self {
        let ext_auth = &policy["spec"]["extAuth"];
        let mut config = json!({
            "transport_api_version": "V3",
            "failure_mode_allow": ext_auth["failOpen"],
        });
        if let Some(service) = ext_auth["http"].as_object() {
            let exact = |name: &Value| json!({"exact": name, "ignore_case": true});
            let headers =
                |list: &Value| json!({"patterns": list.as_array().unwrap().iter().map(exact).collect::<Vec<_>>()});
            config["allowed_headers"] = headers(&ext_auth["headersToExtAuth"]);
            config["http_service"] = json!({
                "path_prefix": service["path"],
                "server_uri": {"uri": "http://authmesh.auth:8400/verify", "cluster": "authmesh", "timeout": "10s"},
                "authorization_response": {"allowed_upstream_headers": headers(&service["headersToBackend"])},
            });
        } else {
            config["grpc_service"] = grpc_service("authmesh.auth:8400", &json!("10s"));
        }
        Self {
            manager: json!({
                "use_remote_address": true,
                "normalize_path": true,
                "merge_slashes": true,
                "path_with_escaped_slashes_action": "UNESCAPE_AND_REDIRECT",
                "common_http_protocol_options": {"headers_with_underscores_action": "REJECT_REQUEST"},
            }),
            filters: vec![filter("ext_authz", "ExtAuthz", config)],
            tls: None,
        }
    }

    /// Istio with a policy for all requests and this extension provider of the type `envoyExtAuthzGrpc`.
    pub fn istio(provider: &Value) -> Self {
        let status: u16 = provider["statusOnError"].as_str().unwrap().parse().unwrap();
        let mut config = json!({
            "transport_api_version": "V3",
            "failure_mode_allow": provider["failOpen"],
            "status_on_error": {"code": status},
            "grpc_service": grpc_service("outbound_.8400_._.authmesh.auth.svc.cluster.local", &provider["timeout"]),
            "filter_enabled_metadata": {
                "filter": "envoy.filters.http.rbac",
                "path": [{"key": "istio_ext_authz_shadow_effective_policy_id"}],
                "value": {"string_match": {"prefix": "istio-ext-authz"}},
            },
        });
        if let Some(body) = provider["includeRequestBodyInCheck"].as_object() {
            config["with_request_body"] = json!({
                "max_request_bytes": body["maxRequestBytes"],
                "allow_partial_message": body["allowPartialMessage"],
            });
        }
        let all = json!({"permissions": [{"any": true}], "principals": [{"any": true}]});
        let rbac_selector = filter(
            "rbac",
            "RBAC",
            json!({
                "shadow_rules": {"action": "DENY", "policies": {"istio-ext-authz-ns[istio-system]-policy[authmesh]-rule[0]": all}},
                "shadow_rules_stat_prefix": "istio_ext_authz_",
            }),
        );
        Self {
            manager: json!({"use_remote_address": true, "normalize_path": true}),
            filters: vec![rbac_selector, filter("ext_authz", "ExtAuthz", config)],
            tls: None,
        }
    }

    /// Accepts only TLS, with client certificates of this authority.
    #[must_use]
    pub fn with_client_certificates(mut self, authority: &Authority, server: &CertifiedKey) -> Self {
        self.tls = Some(json!({
            "name": "envoy.transport_sockets.tls",
            "typed_config": {
                "@type": format!("{TYPE_URL_PREFIX}.transport_sockets.tls.v3.DownstreamTlsContext"),
                "common_tls_context": {
                    "tls_certificates": [{
                        "certificate_chain": {"filename": server.certificate},
                        "private_key": {"filename": server.key},
                    }],
                    "validation_context": {"trusted_ca": {"filename": authority.certificate()}},
                },
            },
        }));
        self
    }

    pub(crate) fn config(&self, listen: SocketAddr, authmesh: SocketAddr, upstream: SocketAddr) -> Value {
        let mut authmesh_cluster = cluster("authmesh", authmesh);
        if self
            .filters
            .iter()
            .any(|filter| !filter["typed_config"]["grpc_service"].is_null())
        {
            authmesh_cluster["typed_extension_protocol_options"] = json!({"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
                "@type": format!("{TYPE_URL_PREFIX}.upstreams.http.v3.HttpProtocolOptions"),
                "explicit_http_config": {"http2_protocol_options": {}},
            }});
        }
        let mut manager = self.manager.clone();
        manager["@type"] = json!(format!(
            "{TYPE_URL_PREFIX}.filters.network.http_connection_manager.v3.HttpConnectionManager"
        ));
        manager["stat_prefix"] = json!("clients");
        manager["route_config"] = json!({"virtual_hosts": [{
            "name": "service",
            "domains": ["*"],
            "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "service"}}],
        }]});
        manager["http_filters"] = json!([&self.filters[..], &[filter("router", "Router", json!({}))]].concat());
        let mut chain = json!({"filters": [{
            "name": "envoy.filters.network.http_connection_manager",
            "typed_config": manager,
        }]});
        if let Some(tls) = &self.tls {
            chain["transport_socket"] = tls.clone();
        }
        json!({"static_resources": {
            "listeners": [{"name": "clients", "address": address(listen), "filter_chains": [chain]}],
            "clusters": [authmesh_cluster, cluster("service", upstream)],
        }})
    }
}
