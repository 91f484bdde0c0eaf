//! The cache needs no workarounds in a service.

use std::error::Error;
use std::io;

use super::pair::{Transport, pair_of};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_node_without_issuers_caches_data_and_its_errors_convert() -> Result<(), Box<dyn Error + Send + Sync>> {
    let mesh = AuthMesh::builder().start().await?;
    let cache: Cache<u32> = mesh.cache(plain())?;
    cache.insert(KEY, 1).await?;
    assert!(cache.remove(KEY).await?.is_committed());
    assert_eq!(cache.increment(KEY, 2, SECOND).await?, 2);
    assert_eq!(*cache.get_or_load(KEY, || async { io::Result::Ok(3) }).await?, 3);

    let fail = || async { io::Result::<u32>::Err(io::ErrorKind::TimedOut.into()) };
    let error = cache.get_or_load("other", fail).await.unwrap_err();
    assert!(matches!(error, CacheError::Load(error) if error.kind() == io::ErrorKind::TimedOut));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_node_without_issuers_accepts_no_token_and_limits_no_other_node() {
    let (cluster, issuer) = paused_cluster();
    let token = issuer.token("alice");
    pass(100 * SECOND).await;
    let builder = builder_with(&issuer, TestIssuer::eager_keys(), issuer.rules());
    let without_issuers = AuthMesh::builder()
        .key_ring(authmesh_testkit::key_ring())
        .clock(issuer.clock());
    let first = without_issuers.join(faulty_wire(&cluster)).start().await.unwrap();
    assert!(first.verifier().verify(&token).await.is_err());

    pass(30 * SECOND).await;
    let second = builder.join(faulty_wire(&cluster)).start().await.unwrap();
    second.verifier().verify(&token).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_float_from_l2_has_all_its_digits() {
    let (_testbed, [a, b]) = pair_of::<Vec<f64>>(Transport::Redis, |builder| builder).await;
    let floats = Vec::from_iter((1..1000).map(|n| 1e9 / f64::from(n * 7)));
    a.cache.insert(KEY, floats.clone()).await.unwrap();
    assert_eq!(*b.cache.get(KEY).await.unwrap(), floats);
}
