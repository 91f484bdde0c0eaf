//! Tests the packages for Python, Node.js and Go, with the libraries and frameworks of real services.

mod cache;
mod comparison;
mod decision_vectors;
mod leases;
mod manual;
mod nginx;
mod services;
mod setups;
mod sign_out_vectors;
mod slow_link;
mod sources;
mod unit_tests;
mod vectors;
mod watcher;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::{Cluster, NoRedis, Provider};
use authmesh_test_support::manual::blocks;
use authmesh_test_support::packages::{Packages, source};
use authmesh_test_support::servers::NAME;

const SETTINGS: &str = "followers = [\"orders-api\"]\n";

/// The programs on the page of a package.
fn examples(language: &str) -> Vec<String> {
    let blocks = blocks(&format!("docs/services/{language}.md")).into_iter();
    let programs = blocks.filter(|block| ["js", "python", "go"].contains(&&*block.language));
    programs.map(|block| block.text).collect()
}

/// Starts a node with a follower, and returns its secret.
async fn node(cluster: &Cluster<impl Provider, NoRedis>) -> (Authmesh, String) {
    let node = cluster.node("a").server(SETTINGS).start().await;
    let secret = secret(&node);
    (node, secret)
}

fn secret(node: &Authmesh) -> String {
    let (code, secret, errors) = node.command(&["client-secret", NAME, "--follower"]);
    assert_eq!((code, &*errors), (0, ""));
    secret.trim().to_owned()
}
