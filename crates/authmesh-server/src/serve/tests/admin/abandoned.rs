//! Tests what the audit trail says about changes whose callers have given up.

use std::future::pending;

use authmesh_core::internal::client_address::with_client_address;
use authmesh_core::{RevokeError, Subject};
use authmesh_testkit::{SignOutStep, TestMesh};
use tokio::time::{Instant, timeout};

use crate::serve::tests::logs::CapturedLog;
use crate::serve::tests::*;

const FAILED: &str = "could not complete an abandoned change";

/// Drops a call at its first wait.
async fn abandon(call: impl IntoFuture) {
    tokio::select! {
        biased;
        _ = call.into_future() => panic!("the call has not waited"),
        () = async {} => {}
    }
}

async fn endless_change(mesh: &AuthMesh) -> Result<Result<(), String>, RevokeError> {
    mesh.run_to_end("endless", None, Box::pin(pending())).await
}

#[tokio::test(start_paused = true)]
async fn the_outcome_of_an_abandoned_sign_out_is_recorded() {
    let (log, _guard) = CapturedLog::begin();
    let cluster = TestMesh::of(1).await;
    cluster[0].sign_out_subject("ann").await.unwrap();
    assert_eq!(log.with("abandoned change"), [""; 0]);

    let sign_out = cluster[0].sign_out_subject("ben").into_future();
    abandon(with_client_address(Some("10.0.0.9".into()), sign_out)).await;
    let line = log.line("completed an abandoned change").await;
    assert!(line.contains(r#"whom="ben" from="10.0.0.9""#), "{line}");

    cluster.fail_sign_outs(SignOutStep::Records);
    let admin = admin_router(
        SignOutService {
            steps: cluster[0].sign_outs().clone(),
            ..service_for(&cluster[0])
        },
        admin_access(CREDENTIAL),
        WatchedFiles::default(),
    );
    abandon(send(
        &admin,
        "POST",
        "/v1/revocations",
        json!({"subject": "cy"}).to_string(),
    ))
    .await;
    let line = log.line(FAILED).await;
    assert!(line.contains(r#"whom="cy" error="records: "#), "{line}");
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_list_is_recorded() {
    let (log, _guard) = CapturedLog::begin();
    let cluster = TestMesh::of(1).await;
    let users = (0..10).map(|user| Subject::new(cluster.issuer().url(), user.to_string()));
    cluster[0].revoke_bulk(users.clone()).await.unwrap();
    assert_eq!(log.with(FAILED), [""; 0]);

    timeout(Duration::from_secs(3), cluster[0].revoke_bulk(users).rate(1))
        .await
        .unwrap_err();
    assert!(log.line(FAILED).await.contains("bulk revocation"));
}

#[tokio::test(start_paused = true)]
async fn abandoned_changes_are_bounded_in_number_and_delay_a_stop_only_briefly() {
    let (log, _guard) = CapturedLog::begin();
    let cluster = TestMesh::of(1).await;
    for _ in 0..10_001 {
        abandon(endless_change(&cluster[0])).await;
    }
    assert_eq!(log.with(FAILED).len(), 1, "the last one has ended with its caller");

    let token = cluster.issuer().token("ann");
    cluster[0].sign_out_subject("ann").await.unwrap();
    cluster.wait_until_revoked(0, &token).await;

    let start = Instant::now();
    cluster[0].leave().await;
    assert!((15..20).contains(&start.elapsed().as_secs()));
    assert_eq!(log.with(FAILED).len(), 10_001);
}
