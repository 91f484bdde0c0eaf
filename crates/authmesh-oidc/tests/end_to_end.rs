//! A provider that validates tokens, with the SDK: from the request to the verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use crate::fixture::{OPENID, basic, local};
use authmesh_core::{AuthMesh, Fault, Subject, UpstreamRules};
use authmesh_oidc::Introspection;
use authmesh_test_support::mock_provider::{MockProvider, json, status};

#[tokio::test]
async fn an_opaque_token_is_cached_until_it_is_revoked() {
    let down = Arc::new(AtomicBool::new(false));
    let is_down = Arc::clone(&down);
    let provider = MockProvider::scripted(move |request| {
        if is_down.load(Ordering::SeqCst) {
            return status("401 Unauthorized", "");
        }
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        match (request.path.as_str(), request.field("token").as_deref()) {
            (OPENID, _) => json(r#"{"issuer":"{base}","introspection_endpoint":"{base}/introspect"}"#),
            (_, Some("good")) => json(&format!(
                r#"{{"active":true,"iss":"{{base}}","sub":"alice","aud":"orders","client_id":"app","scope":"read","iat":{now},"exp":{},"sid":null}}"#,
                now + 600
            )),
            (_, Some("other")) => json(&format!(
                r#"{{"active":true,"sub":"alice","aud":"billing","iat":{now},"exp":{}}}"#,
                now + 600
            )),
            _ => json(r#"{"active":false}"#),
        }
    })
    .await;
    let source = Introspection::discover(&provider.issuer(), basic(), &local().build().unwrap()).unwrap();
    let mesh = AuthMesh::builder()
        .upstream(
            &*provider.issuer(),
            Arc::new(source),
            UpstreamRules::for_audiences(["orders"]),
        )
        .start()
        .await
        .unwrap();
    let verifier = mesh.verifier();
    for _ in 0..3 {
        let verdict = verifier.verify("good").await.unwrap();
        assert_eq!(verdict.subject(), Some("alice"));
    }
    // The node also tests its credentials, with a random token.
    let mut calls = provider.requests();
    calls.retain(|call| call.field("token").as_deref() == Some("good"));
    assert_eq!(calls.len(), 1);
    assert_eq!(verifier.verify("other").await.unwrap_err().code(), "wrong_audience");
    let unknown = verifier.verify("unknown").await.unwrap_err();
    assert_eq!(unknown.fault(), Fault::Token, "{unknown}");

    mesh.revoke(Subject::new(&*provider.issuer(), "alice"))
        .why("test")
        .await
        .unwrap();
    assert_eq!(verifier.verify("good").await.unwrap_err().code(), "revoked");

    // The provider now refuses this service's credentials, which says nothing about the token.
    down.store(true, Ordering::SeqCst);
    let outage = verifier.verify("never-seen").await.unwrap_err();
    assert_eq!(outage.fault(), Fault::Service, "{outage}");
    mesh.shutdown().await;
}
