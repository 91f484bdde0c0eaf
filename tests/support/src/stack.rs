//! A complete setup like in production: a proxy, authmesh, an identity provider and a service.

use std::time::Duration;

use reqwest::{Client, RequestBuilder};

use crate::authmesh::Authmesh;
use crate::client::{Answer, http, send};
use crate::gateway::{Gateway, Kind};
use crate::idp::Idp;
use crate::raw;
use crate::upstream::Upstream;

const RAW_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The complete setup. Each test has a separate one, so they do not share tokens, keys or revocations.
#[derive(Debug)]
pub struct Stack {
    /// The proxy. Dropped first, so that it sends no requests while the others stop.
    pub gateway: Gateway,
    /// The binary under test.
    pub authmesh: Authmesh,
    /// The identity provider.
    pub idp: Idp,
    /// The service.
    pub upstream: Upstream,
    http: Client,
}

impl Stack {
    /// Starts everything behind nginx.
    pub async fn start() -> Self {
        // Check this first, to report a missing program immediately.
        crate::tools::require("nginx");
        Self::behind(Kind::Nginx).await
    }

    /// Starts everything behind this proxy.
    pub async fn behind(proxy: Kind) -> Self {
        let idp = Idp::start().await;
        let authmesh = Authmesh::start(&idp.issuer()).await;
        let upstream = Upstream::start().await;
        let gateway = Gateway::start(proxy, authmesh.address(), upstream.address()).await;
        Self {
            gateway,
            authmesh,
            idp,
            upstream,
            http: http(),
        }
    }

    /// Creates a GET through the proxy. Add headers and use [`send`].
    pub fn request(&self, path: &str) -> RequestBuilder {
        self.http.get(self.gateway.url(path))
    }

    /// Sends a GET of `/orders` through the proxy with a bearer token.
    pub async fn get(&self, token: &str) -> Answer {
        self.get_path("/orders", token).await
    }

    /// Sends a GET of any path through the proxy with a bearer token.
    pub async fn get_path(&self, path: &str, token: &str) -> Answer {
        send(self.request(path).bearer_auth(token)).await
    }

    /// Sends a GET with exactly these header lines through the proxy.
    pub async fn raw(&self, path: &str, lines: &[impl AsRef<[u8]>]) -> Answer {
        let lines: Vec<&[u8]> = lines.iter().map(AsRef::as_ref).collect();
        let response = raw::exchange(self.gateway.address(), &raw::get(path, &lines), RAW_REQUEST_TIMEOUT).await;
        response.expect("the proxy responds")
    }
}
