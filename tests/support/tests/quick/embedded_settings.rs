//! Tests that the chaos tests' own service can read the configuration that the harness writes. Nothing else starts it,
//! and the chaos tests run rarely.

use authmesh_test_support::authmesh::NodeSite;

#[path = "../../../../chaos/src/bin/embedded/settings.rs"]
#[expect(dead_code, reason = "only the service uses the settings")]
mod settings;

#[tokio::test]
async fn the_service_of_the_chaos_tests_reads_the_configuration() {
    let node_site = NodeSite::on_loopback(0);
    let cluster = "[cluster]\nnode = \"a\"\nkey_ring_file = \"keyring\"\n";
    let text = format!("{}\n{cluster}", node_site.base_config("http://127.0.0.1:1", "info"));
    let settings: settings::Settings = toml::from_str(&text).unwrap();
    assert_eq!(settings.issuers[0].audience, "orders-api");
}
