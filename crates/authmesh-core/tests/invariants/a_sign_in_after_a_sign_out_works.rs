//! A user's sign-out returns only when the provider's next token is valid. The wait never delays the revocation.

use std::time::Duration;

use authmesh_core::Subject;
use authmesh_testkit::TestMesh;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::support::{accepted, is_revoked};

/// Far less than the wait of a sign-out that begins with its second.
const AT_ONCE: Duration = Duration::from_millis(500);

async fn start_of_a_second(mesh: &TestMesh) -> Instant {
    let second = mesh.clock().unix();
    while mesh.clock().unix() == second {
        sleep(Duration::from_millis(1)).await;
    }
    Instant::now()
}

#[tokio::test(start_paused = true)]
async fn a_token_from_after_the_sign_out_is_accepted() {
    let mesh = TestMesh::of(2).await;
    for user in ["by claims", "by ID"] {
        let began = start_of_a_second(&mesh).await;
        let old = mesh.issuer().token(user);
        let caller = accepted(&mesh[0], &old).await;
        let sign_out = match user {
            "by claims" => mesh[0].sign_out_user(&caller),
            _ => mesh[0].sign_out_subject(user),
        };
        let is_revoked_meanwhile = async {
            sleep(AT_ONCE).await;
            is_revoked(&mesh[1], &old).await
        };
        let (receipt, is_revoked_meanwhile) = tokio::join!(sign_out.into_future(), is_revoked_meanwhile);
        assert!(is_revoked_meanwhile, "{user}");
        assert_eq!(json!(receipt.unwrap())["sign_in_blocked_until"], json!(null), "{user}");
        assert!(began.elapsed() < Duration::from_millis(1100), "{user}");
        accepted(&mesh[1], mesh.issuer().token(user)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_sign_out_of_a_user_waits() {
    let mesh = TestMesh::of(1).await;
    let caller = accepted(&mesh[0], mesh.issuer().token_with(json!({"sub": "ann", "sid": "s1"}))).await;
    let began = start_of_a_second(&mesh).await;
    mesh[0].sign_out_session(&caller).await.unwrap();
    mesh[0].sign_out_token(&caller).await.unwrap();
    mesh[0].revoke(Subject::new(mesh.issuer().url(), "ann")).await.unwrap();
    mesh[0]
        .sign_out_user(&caller)
        .wait_for_next_second(false)
        .await
        .unwrap();
    assert!(began.elapsed() < AT_ONCE);
}
