//! Serves the recorded documents of a provider at that provider's own addresses.

use std::collections::BTreeMap;

use authmesh_oidc::HttpClient;
use authmesh_test_support::mock_provider::{MockProvider, Request, answer, json};
use serde_json::Value;

const HOSTS: [&str; 11] = [
    "login.example.com",
    "acme.eu.auth0.com",
    "acme.okta.com",
    "sso.example.com",
    "login.microsoftonline.com",
    "accounts.google.com",
    "www.googleapis.com",
    "cognito-idp.eu-central-1.amazonaws.com",
    "clerk.example.com",
    "acme.frontegg.com",
    "acme.projects.oryapis.com",
];

/// A file from the folder `tests/recorded/NAME`.
pub(crate) fn recorded(name: &str, file: &str) -> Option<String> {
    std::fs::read_to_string(format!("{}/tests/recorded/{name}/{file}", env!("CARGO_MANIFEST_DIR"))).ok()
}

/// Stops when it is dropped.
pub(crate) struct RecordedDocuments(MockProvider);

impl RecordedDocuments {
    /// Serves the recorded documents of `name` at the provider's own addresses.
    pub(crate) async fn start(name: &str) -> Self {
        let mut pages = BTreeMap::new();
        let keys = recorded(name, "jwks.json").unwrap();
        match recorded(name, "discovery.json") {
            Some(document) => {
                let parsed: Value = serde_json::from_str(&document).unwrap();
                pages.insert(parsed["jwks_uri"].as_str().unwrap().to_owned(), keys);
                let issuer = parsed["issuer"].as_str().unwrap();
                // For version 1.0, Entra serves the metadata at another host than the issuer.
                let base = issuer.replace("https://sts.windows.net/", "https://login.microsoftonline.com/");
                pages.insert(
                    format!("{}/.well-known/openid-configuration", base.trim_end_matches('/')),
                    document,
                );
            }
            None => {
                let host = HOSTS.iter().find(|host| host.contains(name)).unwrap();
                pages.insert(format!("https://{host}/.well-known/jwks.json"), keys);
            }
        }
        let script = move |request: &Request| match pages.get(&url(request)) {
            Some(body) => json(body),
            None => answer("404 Not Found", "application/json", "", "{}"),
        };
        let certificate = include_bytes!("../recorded/tls/server.pem");
        Self(MockProvider::scripted_with_tls(certificate, include_bytes!("../recorded/tls/server.key"), script).await)
    }

    /// A client that connects to this server for all providers. With `lookup` it resolves names normally.
    pub(crate) fn client(&self, lookup: bool) -> HttpClient {
        let http = HttpClient::builder()
            .environment_proxy(false)
            .system_roots(false)
            .extra_roots_pem(include_str!("../recorded/tls/root.pem"));
        let hosts = HOSTS.iter().filter(|_| !lookup);
        hosts
            .fold(http, |http, host| http.resolve(*host, self.0.address()))
            .build()
            .unwrap()
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.0.requests().iter().map(url).collect()
    }
}

fn url(request: &Request) -> String {
    format!("https://{}{}", request.header("host").unwrap(), request.path)
}
