//! Tests that everything that calls a listener follows the TLS values.

use serde_json::{Value, json};

use super::cases::{NAME, rendered};
use crate::rendering::Shape;

const SERVICE_HOST: &str = "orders-authmesh.prod.svc";

fn shape(name: &str) -> &'static Shape {
    &rendered().shapes[name]
}

/// Returns the entry of a list that has this name.
fn named<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list.as_array().unwrap().iter().find(|entry| entry["name"] == name)
}

fn variable<'a>(container: &'a Value, name: &str) -> Option<&'a str> {
    named(&container["env"], name)?["value"].as_str()
}

#[test]
fn probes_and_notes_use_the_scheme_of_the_server() {
    for (name, shape) in &rendered().shapes {
        let uses_tls = ["tls", "tls-sidecar"].contains(&name.as_str());
        let (_, node) = shape.node();
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let scheme = node[probe]["httpGet"]["scheme"].as_str();
            assert_eq!(scheme, uses_tls.then_some("HTTPS"), "{name}: {probe}");
        }
        assert_eq!(shape.notes.contains("https://"), uses_tls, "{name}: {}", shape.notes);
        assert_eq!(shape.notes.contains("http://"), !uses_tls, "{name}: {}", shape.notes);
    }
}

#[test]
fn services_name_the_protocol_of_their_listener() {
    let tls_ports = |name: &str| -> Vec<&str> {
        let services = shape(name).all("Service");
        let ports = services.flat_map(|service| service["spec"]["ports"].as_array().unwrap());
        let ports = ports.filter(|port| port["appProtocol"] == "https");
        let mut names: Vec<_> = ports.map(|port| port["name"].as_str().unwrap()).collect();
        names.sort_unstable();
        names
    };
    assert_eq!(
        tls_ports("tls"),
        ["admin", "cache", "https", "https", "logout", "tokens"]
    );
    assert_eq!(tls_ports("tls-logout"), ["logout"]);
    assert!(tls_ports("many-settings").is_empty());
}

#[test]
fn token_records_on_localhost_get_no_service() {
    assert!(shape("tls-logout").find("Service", &format!("{NAME}-tokens")).is_none());
}

/// The kubelet does not update a file that is mounted with `subPath`.
#[test]
fn certificate_is_mounted_so_that_renewals_arrive() {
    for name in ["tls", "tls-logout", "tls-sidecar"] {
        let (pod, node) = shape(name).node();
        let volume = named(&pod["volumes"], "authmesh-secrets").unwrap();
        let items = ["tls.crt", "tls.key"].map(|key| json!({"key": key, "path": key}));
        let source = json!({"secret": {"name": "authmesh-tls", "items": items}});
        let sources = volume["projected"]["sources"].as_array().unwrap();
        assert!(sources.contains(&source), "{name}: {volume}");
        let mount = named(&node["volumeMounts"], "authmesh-secrets").unwrap();
        assert!(mount["subPath"].is_null(), "{name}");
    }
}

/// During a rollout, pods without the certificate read the new ConfigMap, and so does the CLI in them.
#[test]
fn only_variables_enable_tls() {
    for (name, listeners) in [("tls", None), ("tls-logout", Some("logout"))] {
        let (_, node) = shape(name).node();
        let certificate = variable(node, "AUTHMESH_TLS_CERT_FILE");
        assert_eq!(certificate, Some("/run/secrets/authmesh/tls.crt"), "{name}");
        assert_eq!(variable(node, "AUTHMESH_TLS_LISTENERS"), listeners, "{name}");
    }
    assert!(shape("tls").config().contains("[tls]\nexpiry_warning = \"7d\"\n"));
    assert!(!shape("tls-logout").config().contains("[tls]"));
}

#[test]
fn prometheus_verifies_the_certificate() {
    let endpoint = &shape("tls").one("ServiceMonitor", NAME)["spec"]["endpoints"][0];
    assert_eq!([&endpoint["port"], &endpoint["scheme"]], ["https", "https"]);
    let ca = json!({"secret": {"name": "authmesh-tls", "key": "ca.crt"}});
    assert_eq!(endpoint["tlsConfig"], json!({"serverName": SERVICE_HOST, "ca": ca}));

    let endpoint = &shape("tls-sidecar").one("PodMonitor", NAME)["spec"]["podMetricsEndpoints"][0];
    assert_eq!([&endpoint["port"], &endpoint["scheme"]], ["authmesh", "https"]);
    assert_eq!(endpoint["tlsConfig"], json!({"serverName": "authmesh.example.com"}));

    let endpoint = &shape("tls-logout").one("ServiceMonitor", NAME)["spec"]["endpoints"][0];
    assert_eq!(endpoint["port"], "http");
    assert!(endpoint["scheme"].is_null());
    assert!(endpoint["tlsConfig"].is_null());
}

#[test]
fn helm_test_gets_the_ca_but_not_the_private_key() {
    let pod = |name: &str| &shape(name).one("Pod", &format!("{NAME}-test"))["spec"];
    let url = |name: &str| variable(&pod(name)["containers"][0], "AUTHMESH_URL").unwrap();
    assert_eq!(url("tls"), format!("https://{SERVICE_HOST}:8400"));
    assert_eq!(
        named(&pod("tls")["volumes"], "tls").unwrap()["secret"],
        json!({"secretName": "authmesh-tls", "optional": true, "items": [{"key": "ca.crt", "path": "ca.crt"}]})
    );
    assert_eq!(url("tls-logout"), format!("http://{SERVICE_HOST}:8400"));
    assert!(named(&pod("tls-logout")["volumes"], "tls").is_none());
}
