//! What a watch does to a stream. The core tests when a token becomes invalid.

use std::time::Duration;

use authmesh_core::{AuthMesh, EndReason, Token};
use authmesh_testkit::TestIssuer;
use authmesh_tower::watch::StreamError;
use authmesh_tower::{Guard, RequestHead, TokenSource, Watch};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;

async fn watch(mesh: &AuthMesh, method: &str, cookies: &str) -> Watch {
    let guard = Guard::new(mesh.verifier()).token_source(TokenSource::header().or_cookie("id"));
    let request = http::Request::builder().method(method).header("cookie", cookies);
    let mut request = request.body(()).unwrap();
    let admission = guard.admit(&RequestHead::of(&request)).await.unwrap();
    request.extensions_mut().insert(admission.scope);
    Watch::require(&RequestHead::of(&request)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_an_answer_gets_a_grace_period() {
    let issuer = TestIssuer::new();
    let mesh = issuer.add_to(AuthMesh::builder()).start().await.unwrap();
    let cookie = format!("id={}", issuer.token("alice"));
    let period = Duration::from_secs(7);
    let watches = [
        (watch(&mesh, "GET", &cookie).await.grace(period), 0),
        (watch(&mesh, "POST", &cookie).await.grace(period), 7),
        (watch(&mesh, "POST", &cookie).await, 300),
    ];
    mesh.begin_shutdown();
    for (watch, seconds) in watches {
        let began = Instant::now();
        let last = watch.stream(tokio_stream::pending::<Result<(), ()>>()).next().await;
        assert_eq!(last, Some(Err(StreamError::Ended(EndReason::ShutDown))));
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn no_item_follows_the_revocation_of_the_admitted_token() {
    let issuer = TestIssuer::new();
    let mesh = issuer.add_to(AuthMesh::builder()).start().await.unwrap();
    let token = issuer.token("alice");
    let watch = watch(&mesh, "POST", &format!("id=other; id={token}; id=third")).await;
    let items = || tokio_stream::iter([Ok(1), Err("own"), Ok(2)]);
    let whole: Vec<_> = watch.clone().stream(items()).collect().await;
    assert_eq!(whole, [Ok(1), Err(StreamError::Inner("own")), Ok(2)]);

    let mut cut = watch.stream(items());
    assert_eq!(cut.next().await, Some(Ok(1)));
    mesh.revoke(Token::new(token)).await.unwrap();
    assert!(matches!(
        cut.next().await,
        Some(Err(StreamError::Ended(EndReason::Revoked(_))))
    ));
    assert_eq!(cut.next().await, None);
}
