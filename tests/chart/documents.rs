//! Tests that documents match the chart: its README and the snippets.

use authmesh_test_support::manual::block;
use authmesh_test_support::repository;

use super::cases::rendered;

/// Otherwise, services would trust forged headers of clients.
#[test]
fn snippets_contain_all_identity_headers() {
    let names = ["Subject", "Issuer", "Client", "Scopes", "Session", "Email", "Expires"];
    for snippet in ["nginx.conf", "Caddyfile", "authmesh.lua", "ingress-nginx.yaml"] {
        let text = repository::read(&format!("docs/snippets/{snippet}")).to_ascii_lowercase();
        for name in names {
            let header = format!("x-auth-{}", name.to_ascii_lowercase());
            assert!(text.contains(&header), "{header} is missing in {snippet}");
        }
    }
}

#[test]
fn example_of_the_readme_is_a_tested_shape() {
    let example = block("helm/authmesh/README.md", "secretFiles").text;
    let shape = repository::read("helm/authmesh/ci/token-records-values.yaml");
    assert!(shape.contains(&example), "{example}");
}

#[test]
fn examples_are_validated() {
    let names: Vec<_> = rendered().manifests.keys().collect();
    for name in [
        "traefik.yaml",
        "istio.yaml",
        "contour.yaml",
        "envoy-gateway.yaml",
        "gateway-api.yaml",
        "ingress-nginx.yaml",
        "redis.yaml",
        "network.yaml",
    ] {
        assert!(names.iter().any(|own| *own == name), "{name} is missing in {names:?}");
    }
}

#[test]
fn notes_contain_the_right_commands() {
    for (name, shape) in &rendered().shapes {
        let notes = &shape.notes;
        assert!(notes.contains("-- authmesh doctor"), "{name}: {notes}");
        assert!(!notes.contains("%!"), "{name}: {notes}");
        assert!(!notes.contains("<no value>"), "{name}: {notes}");
        let sidecar = shape.patch.is_some();
        let needs_patch = sidecar || name == "members";
        assert_eq!(notes.contains("--patch-file"), needs_patch, "{name}: {notes}");
        assert_eq!(notes.contains("rollout status"), !sidecar, "{name}: {notes}");
        assert_eq!(
            notes.contains("members forget"),
            !shape.config().contains("[redis]"),
            "{name}: {notes}"
        );
    }
}

/// The API server checks this with a rule that the schema of the resource does not express.
#[test]
fn external_auth_has_the_settings_of_its_protocol() {
    let route = &rendered().manifests["gateway-api.yaml"][0];
    let filter = &route["spec"]["rules"][0]["filters"][0]["externalAuth"];
    assert!(filter[filter["protocol"].as_str().unwrap().to_lowercase()].is_object());
}

/// Istio reports no error for a policy that matches no gateway.
#[test]
fn istio_policies_cover_each_kind_of_gateway() {
    let policies = rendered().manifests["istio.yaml"].iter();
    let targets: Vec<&str> = policies
        .filter(|object| object["kind"] == "AuthorizationPolicy" && object["spec"]["action"] == "CUSTOM")
        .filter_map(|policy| {
            let label = policy["spec"]["selector"]["matchLabels"]["istio"].as_str();
            label.or(policy["spec"]["targetRefs"][0]["kind"].as_str())
        })
        .collect();
    assert_eq!(targets, ["ingressgateway", "ingress", "Gateway"]);
}

#[test]
fn proxy_pages_ask_for_a_check() {
    assert!(repository::read("docs/proxies/forward-auth.md").contains("request must get 401"));
    for page in ["nginx", "others"] {
        let text = repository::read(&format!("docs/proxies/{page}.md"));
        assert!(text.contains("check the setup"), "{page}");
    }
}
