//! Nodes of authmesh.

use std::sync::Arc;

use authmesh_core::{AuthMesh, KeyRing, Rules, Verifier};
use authmesh_oidc::{HttpClient, HttpKeySource};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::mock_provider::{AUDIENCE, MockProvider};

use crate::load::Node;

/// A node with its own HTTP client, like a separate process.
pub(crate) struct AuthmeshNode {
    verifier: Verifier,
    _mesh: AuthMesh,
}

/// Starts nodes that share a Redis, if there is one.
pub(crate) async fn start(count: usize, idp: &MockProvider, redis: Option<&str>) -> Vec<Arc<AuthmeshNode>> {
    let ring = KeyRing::new([1; 32], [[2; 32]]).expect("a key ring");
    let mut nodes = Vec::new();
    for index in 0..count {
        let http = HttpClient::builder().danger_allow_http(true).build().expect("a client");
        let source = HttpKeySource::discover(&idp.issuer(), &http).expect("a source");
        let mut builder = AuthMesh::builder()
            .name(format!("n{index:02}"))
            .cluster("bench")
            .key_ring(ring.clone())
            .issuer(idp.issuer(), Arc::new(source), Rules::for_audiences([AUDIENCE]));
        if let Some(url) = redis {
            let config = RedisConfig::new(url).expect("a URL").cluster("bench");
            builder = builder.join(Arc::new(RedisAdapter::lazy(config).expect("an adapter")));
        }
        let mesh = builder.start().await.expect("a node");
        nodes.push(Arc::new(AuthmeshNode {
            verifier: mesh.verifier(),
            _mesh: mesh,
        }));
    }
    // Load balancers also wait until nodes are ready.
    for node in &nodes {
        while !node._mesh.is_ready() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }
    nodes
}

impl Node for AuthmeshNode {
    async fn verify(&self, token: &str) -> Result<(), String> {
        self.verifier
            .verify(token)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    }
}
