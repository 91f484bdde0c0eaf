//! Tests followers with the previous release, behind nginx, and after a key was stolen.

use std::time::Duration;

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::cluster::{Cluster, Provider};
use authmesh_test_support::fleet::{Fleet, Program};
use authmesh_test_support::ports::Port;
use authmesh_test_support::tools;
use serde_json::json;

use super::nginx::{self, layer};
use super::watcher::Watchers;
use super::{Packages, SETTINGS, secret};

pub(super) const COMMIT_OF_LAST_RELEASE: &str = "0cc8cc2f0eb451bfc9c449b264ecd4ef8ecb98d3";
const READY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn start_nodes(cluster: &Cluster<impl Provider>, count: usize, program: &Program) -> Fleet {
    let config = |site: &NodeSite| {
        let node = cluster.node(&format!("n{}", site.index));
        node.log_level("info").server(SETTINGS).config(site)
    };
    let mut fleet = Fleet::start_programs(count, |_| program.clone(), config).await;
    fleet.ready(READY_TIMEOUT).await;
    fleet
}

async fn crash_and_restart(fleet: &mut Fleet, index: usize) {
    fleet.kill(index);
    fleet.restart(index).await;
    fleet.ready(READY_TIMEOUT).await;
}

/// The followers reconnect after a restart of the node, and then get a revocation.
async fn assert_compatible(packages: &Packages, program: &Program) {
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let mut fleet = start_nodes(&cluster, 1, program).await;
    let url = format!("http://{}", fleet.node(0).address());
    let (secret, token) = (secret(fleet.node(0)), idp.token("alice"));
    let watchers = Watchers::start(packages, &[&url, &secret, &token]);
    watchers.until("accepted").await;
    crash_and_restart(&mut fleet, 0).await;
    fleet.node(0).revoke(&json!({ "subject": "alice" })).await;
    watchers.until("revoked").await;
}

pub(super) fn previous_packages() -> Packages {
    Packages::install_from(COMMIT_OF_LAST_RELEASE)
        .unwrap_or_else(|| tools::missing(&format!("this clone does not have the commit {COMMIT_OF_LAST_RELEASE}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_packages_of_the_previous_release_follow_a_new_node() {
    assert_compatible(&previous_packages(), &Program::authmesh()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: cargo xtask release-check compatibility"]
async fn new_packages_follow_the_previous_release() {
    match Program::previous() {
        Some(program) => assert_compatible(&Packages::install(), &program).await,
        None => tools::missing("AUTHMESH_PREVIOUS_BIN is not set"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_follower_of_a_restarted_node_rejects_the_tokens_of_a_withdrawn_key() {
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let packages = Packages::install();
    let mut fleet = start_nodes(&cluster, 1, &Program::authmesh()).await;
    let url = format!("http://{}", fleet.node(0).address());
    let secret = secret(fleet.node(0));
    let kid = idp.kid();
    let token = idp.token("alice");
    fleet.node(0).verify(&token).await.expect(200, "before");
    // The token is newer than the revocation, as the token of a thief would be.
    let an_hour_ago = authmesh_test_support::forge::claims(&token)["iat"].as_u64().unwrap() - 3600;
    let revocation = json!({ "kid": kid, "confirm": kid, "not_before": an_hour_ago });
    fleet.node(0).revoke(&revocation).await;
    let early = Watchers::start(&packages, &[&url, &secret, &token]);
    early.until("accepted").await;

    idp.rotate(false);
    let (code, output, errors) = fleet.node(0).command(&["warm"]);
    assert_eq!(code, 0, "{output}{errors}");
    early.until("revoked").await;
    crash_and_restart(&mut fleet, 0).await;
    Watchers::start(&packages, &[&url, &secret, &token])
        .until("revoked")
        .await;
    let new_token = idp.token("alice");
    Watchers::start(&packages, &[&url, &secret, &new_token])
        .until("accepted")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_layers_of_nginx_with_tls_pass_the_stream_on_during_a_rolling_restart() {
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let packages = Packages::install();
    let mut fleet = start_nodes(&cluster, 2, &Program::authmesh()).await;
    let authority = Authority::new();
    let inner = Port::reserve();
    let outer = Port::reserve();
    let identity = authority.sign("nginx");
    let certificate = &identity.certificate;
    let key = &identity.key;
    let tls = format!(
        "{} ssl; ssl_certificate {certificate:?}; ssl_certificate_key {key:?}",
        outer.address()
    );
    let nodes = [0, 1].map(|index| fleet.node(index).address());
    let layers = layer("inner", &inner.address().to_string(), nodes) + &layer("outer", &tls, [inner.address(); 2]);
    let _nginx = nginx::start(cluster.folder(), &layers, outer.address()).await;

    let url = format!("https://{}", outer.address());
    let secret = secret(fleet.node(0));
    let token = idp.token("alice");
    let distrustful = Watchers::start(&packages, &[&url, &secret, &token]);
    let watchers = Watchers::start(
        &packages,
        &[&url, &secret, &token, authority.certificate().to_str().unwrap()],
    );
    watchers.until("accepted").await;
    distrustful.until_logged("TLS failed").await;
    for index in 0..2 {
        crash_and_restart(&mut fleet, index).await;
    }
    fleet.node(0).revoke(&json!({ "subject": "alice" })).await;
    watchers.until("revoked").await;
}
