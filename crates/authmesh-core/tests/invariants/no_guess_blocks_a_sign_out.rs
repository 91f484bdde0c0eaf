//! An ID is revoked as it was given, and in the spellings that the caller may have meant.

use authmesh_core::{Client, RevokeError, Session, Subject};
use serde_json::json;

use crate::support::{is_revoked, one_node};

#[tokio::test]
async fn an_id_is_revoked_as_given_cleaned_and_decoded() {
    let (_, issuer, mesh) = one_node().await;
    for (given, also) in [
        ("zo%C3%AB", &["zoë"][..]),
        ("\"ann\"\r\n", &["ann"]),
        ("'auth0%7C7'", &["auth0%7C7", "auth0|7", "'auth0|7'"]),
        ("HarveyJones", &[]),
        ("100%", &[]),
    ] {
        let before = mesh.stats().revocations();
        let receipts = mesh.revoke_all([Subject::new(issuer.url(), given)]).await.unwrap();
        assert_eq!(
            (receipts.len(), mesh.stats().revocations() - before),
            (1, 1 + also.len())
        );
        for subject in also.iter().chain([&given]) {
            assert!(is_revoked(&mesh, &issuer.token(subject)).await, "{subject:?}");
        }
    }
}

#[tokio::test]
async fn every_way_to_revoke_covers_all_spellings() {
    let (_, issuer, mesh) = one_node().await;
    let url = issuer.url();
    let subjects = ["a%7C1", "a%7C2"].map(|subject| Subject::new(url, subject));
    assert_eq!(mesh.revoke_bulk(subjects).await.unwrap().committed, 2);
    mesh.revoke(Session::new(url, "s%201")).await.unwrap();
    let of_app = Subject::new(url, " bob").only(Client::new(url, "\"app\""));
    mesh.revoke(of_app).await.unwrap();
    for claims in [
        json!({ "sub": "a|1" }),
        json!({ "sub": "a|2" }),
        json!({ "sid": "s 1" }),
        json!({ "sub": "bob", "client_id": "app" }),
    ] {
        assert!(is_revoked(&mesh, &issuer.token_with(claims.clone())).await, "{claims}");
    }
    assert_eq!(mesh.revocations_for(Subject::new(url, "a%7C1")).await.unwrap().len(), 2);
}

#[tokio::test]
async fn only_an_empty_id_or_a_whole_token_is_rejected() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token("alice");
    for id in ["", " \"\" ", &token, &format!("Bearer {token}\n")] {
        let error = mesh.revoke(Subject::new(issuer.url(), id)).await.unwrap_err();
        assert!(matches!(error, RevokeError::BadValue(_)), "{id:?}: {error}");
    }
    assert_eq!(mesh.stats().revocations(), 0);
}

#[tokio::test]
async fn an_exact_id_has_no_other_spelling() {
    let (_, issuer, mesh) = one_node().await;
    mesh.revoke(Subject::exact(issuer.url(), "%61nn")).await.unwrap();
    assert!(is_revoked(&mesh, &issuer.token("%61nn")).await);
    assert!(!is_revoked(&mesh, &issuer.token("ann")).await);
}

/// A portion of 512 such IDs would need more room than bulk revocations may take.
#[tokio::test(start_paused = true)]
async fn a_long_list_of_ids_with_four_spellings_is_revoked() {
    let (_, issuer, mesh) = one_node().await;
    let subjects = (0..1_000).map(|n| Subject::new(issuer.url(), format!("'a%7C{n}'")));
    assert_eq!(mesh.revoke_bulk(subjects).await.unwrap().committed, 1_000);
    assert_eq!(mesh.stats().revocations(), 4_000);
}
