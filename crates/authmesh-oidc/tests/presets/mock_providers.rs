//! A mock server for all providers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use authmesh_oidc::HttpClient;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::provider::{read_head, tls};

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

/// A running server, which stops when it is dropped.
pub(crate) struct MockProviders {
    address: std::net::SocketAddr,
    requested_urls: Arc<Mutex<Vec<String>>>,
    accepting: JoinHandle<()>,
}

impl MockProviders {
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
        let pages = Arc::new(pages);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requested_urls = Arc::new(Mutex::new(Vec::new()));
        let requested = Arc::clone(&requested_urls);
        let accepting = tokio::spawn(async move {
            let certificate = include_bytes!("../recorded/tls/server.pem");
            let acceptor = tls(certificate, include_bytes!("../recorded/tls/server.key"));
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, pages, requested) = (acceptor.clone(), Arc::clone(&pages), Arc::clone(&requested));
                tokio::spawn(async move {
                    let mut stream = acceptor.accept(stream).await.ok()?;
                    while let Some(head) = read_head(&mut stream).await.ok()? {
                        let path = head.split(' ').nth(1).unwrap();
                        let host = head.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
                        let url = format!("https://{host}{path}");
                        requested.lock().unwrap().push(url.clone());
                        let (status, body) = match pages.get(&url) {
                            Some(body) => ("200 OK", body.as_str()),
                            None => ("404 Not Found", "{}"),
                        };
                        let answer = format!(
                            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
                            body.len()
                        );
                        stream.write_all(answer.as_bytes()).await.ok()?;
                    }
                    Some(())
                });
            }
        });
        Self {
            address,
            requested_urls,
            accepting,
        }
    }

    /// A client that connects to this server for all providers. With `lookup` it resolves names normally.
    pub(crate) fn client(&self, lookup: bool) -> HttpClient {
        let http = HttpClient::builder()
            .environment_proxy(false)
            .system_roots(false)
            .extra_roots_pem(include_str!("../recorded/tls/root.pem"));
        let hosts = HOSTS.iter().filter(|_| !lookup);
        hosts
            .fold(http, |http, host| http.resolve(*host, self.address))
            .build()
            .unwrap()
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requested_urls.lock().unwrap().clone()
    }
}

impl Drop for MockProviders {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}
