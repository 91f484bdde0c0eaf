//! Runs nodes of another crate in one process, controlled by standard input.
//!
//! ```text
//! authmesh-keys WHICH NODES ISSUER AUDIENCE
//! ```
//!
//! Each input line is a JSON array of a number and a load, and each output line one of the number and the results.
//! Loads run in parallel. Each node has its own verifier, like separate processes. The setup follows the example of the
//! crate, except that `jwt-authorizer-1s` refreshes keys every second.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "../../keys/load.rs"]
mod load;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use jwt_authorizer::{Authorizer, JwtAuthorizer, Refresh, RegisteredClaims, Validation};
use load::{Node, Work, execute};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tower::util::BoxCloneSyncService;
use tower::{Layer as _, ServiceExt as _};
use tower_oauth2_resource_server::server::OAuth2ResourceServer;
use tower_oauth2_resource_server::tenant::TenantConfiguration;

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [which, nodes, issuer, audience] = &arguments[..] else {
        panic!("usage: authmesh-keys WHICH NODES ISSUER AUDIENCE")
    };
    let nodes: usize = nodes.parse().expect("a number of nodes");
    match which.as_str() {
        "jwt-authorizer" => drive(started(nodes, || JwtAuthorizerNode::start(issuer, audience, None)).await).await,
        "jwt-authorizer-1s" => {
            let interval = Some(Duration::from_secs(1));
            drive(started(nodes, || JwtAuthorizerNode::start(issuer, audience, interval)).await).await;
        }
        "tower-oauth2-resource-server" => drive(started(nodes, || TowerNode::start(issuer, audience)).await).await,
        other => panic!("unknown crate {other}"),
    }
}

async fn started<N: Node, F: Future<Output = N>>(nodes: usize, start: impl Fn() -> F) -> Vec<Arc<N>> {
    let mut all = Vec::new();
    for _ in 0..nodes {
        all.push(Arc::new(start().await));
    }
    all
}

async fn drive<N: Node>(nodes: Vec<Arc<N>>) {
    println!("ready");
    let nodes: Arc<[Arc<N>]> = nodes.into();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await.expect("standard input can be read") {
        let (number, work): (u64, Work) = serde_json::from_str(&line).expect("a number and a load");
        let nodes = Arc::clone(&nodes);
        tokio::spawn(async move {
            let outcome = execute(&nodes, &work).await;
            println!("{}", serde_json::to_string(&(number, outcome)).expect("JSON"));
        });
    }
}

struct JwtAuthorizerNode(Authorizer<RegisteredClaims>);

impl JwtAuthorizerNode {
    async fn start(issuer: &str, audience: &str, refresh_interval: Option<Duration>) -> Self {
        let validation = Validation::new().iss(&[issuer]).aud(&[audience]);
        let mut builder: JwtAuthorizer = JwtAuthorizer::from_oidc(issuer).validation(validation);
        if let Some(refresh_interval) = refresh_interval {
            builder = builder.refresh(Refresh {
                refresh_interval,
                ..Refresh::default()
            });
        }
        Self(builder.build().await.expect("the provider is up"))
    }
}

impl Node for JwtAuthorizerNode {
    async fn verify(&self, token: &str) -> Result<(), String> {
        self.0
            .check_auth(token)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

type TowerService = BoxCloneSyncService<Request<String>, Response<String>, Infallible>;

struct TowerNode(TowerService);

impl TowerNode {
    async fn start(issuer: &str, audience: &str) -> Self {
        let tenant = TenantConfiguration::builder(issuer).audiences(&[audience]);
        let tenant = tenant.build().await.expect("the provider is up");
        let server = <OAuth2ResourceServer>::builder().add_tenant(tenant).build().await;
        let layer = server.expect("a configuration").into_layer();
        let service = tower::service_fn(async |_: Request<String>| Ok(Response::new(String::new())));
        Self(BoxCloneSyncService::new(layer.layer(service)))
    }
}

impl Node for TowerNode {
    async fn verify(&self, token: &str) -> Result<(), String> {
        let request = Request::builder().header("Authorization", format!("Bearer {token}"));
        let request = request.body(String::new()).expect("a request");
        match self.0.clone().oneshot(request).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(response.status().to_string()),
        }
    }
}
