//! Whole nodes on a real Redis, and checks of their answers.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, VerifyError};
use authmesh_redis::RedisAdapter;
use authmesh_testkit::{TestIssuer, key_ring};

pub(crate) async fn node(name: &str, adapter: RedisAdapter, issuer: &TestIssuer) -> AuthMesh {
    // Polls Redis and recreates a lost log sooner than by default, but keeps the default lease.
    let log_reader = LogReaderConfig {
        watermark_period: Duration::from_millis(100),
        mint_period: Duration::from_millis(500),
        ..LogReaderConfig::default()
    };
    AuthMesh::builder()
        .name(name)
        .key_ring(key_ring())
        .log_reader(log_reader)
        .issuer(issuer.url(), issuer.source(), issuer.rules())
        .join(Arc::new(adapter))
        .start()
        .await
        .unwrap()
}

pub(crate) async fn accepts(mesh: &AuthMesh, token: &str) -> bool {
    mesh.verifier().sensitive().verify(token).await.is_ok()
}

pub(crate) async fn refuses(mesh: &AuthMesh, token: &str) -> bool {
    let verdict = mesh.verifier().verify(token).await;
    matches!(verdict, Err(VerifyError::Revoked(_)))
}
