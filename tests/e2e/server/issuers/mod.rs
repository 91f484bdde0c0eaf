//! Tests a node with the tokens of particular providers, and what operators are told when an issuer's tokens fail.

mod causes;
mod doctor;
mod recipes;
mod shapes;

use authmesh_test_support::authmesh::{ADMIN_TOKEN, Authmesh};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::process::{command, try_run};
use authmesh_test_support::tools;

use super::steps::{assert_has, log_line};

const KEYCLOAK: &str = "https://sso.example.com/realms/acme";
/// Settings of an issuer that uses introspection. [`start`] supplies the secret.
const INTROSPECTION: &str = "validate = \"introspection\"\nupstream.client_id = \"gateway\"\n";

/// Starts a node whose first issuer is the mock, with further settings of that issuer and further sections.
async fn start(idp: &MockProvider, issuer: &str, more: &str) -> Authmesh {
    start_at(&idp.issuer(), issuer, more).await
}

async fn start_at(url: &str, issuer: &str, more: &str) -> Authmesh {
    // Any text will do as a secret, and this file is in the node's folder.
    let issuer = match issuer.contains("upstream.client_id") {
        true => format!("{issuer}upstream.client_secret_file = \"admin-token\"\n"),
        false => issuer.to_owned(),
    };
    Authmesh::builder(url)
        .issuer(&issuer)
        .sections(more)
        .unready()
        .start()
        .await
}

/// A section for a Keycloak realm whose JWKS is that of the mock.
fn keycloak(idp: &MockProvider) -> String {
    format!(
        "[[issuers]]\naudience = \"orders-api\"\njwks_url = \"{}\"\n\
         preset = {{ name = \"keycloak\", server = \"sso.example.com\", realm = \"acme\" }}\n",
        idp.jwks_url()
    )
}

/// Runs a command in the node's folder. Returns the exit code, and both output streams.
fn run(node: &Authmesh, arguments: &[&str], stdin: &str) -> (i32, String) {
    let config = node.config_file();
    let mut run = command(tools::authmesh_binary());
    run.args(arguments).arg("--config").arg(&config);
    run.current_dir(config.parent().unwrap());
    run.env("AUTHMESH_ADMIN_TOKEN", ADMIN_TOKEN);
    tokio::task::block_in_place(|| try_run(&mut run, stdin))
}

pub(super) fn explain(node: &Authmesh, options: &[&str], token: &str) -> (i32, String) {
    run(node, &[&["token", "explain"], options].concat(), token)
}
