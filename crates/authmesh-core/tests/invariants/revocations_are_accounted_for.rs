//! Who revoked what, why, and how far it reaches. A batch is applied completely or not at all, and an exception spares
//! only what it names.

use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{
    AuthMesh, Client, CommitState, JwtId, RevocationInfo, RevocationQuery, RevocationRequest, RevokeError, Session,
    SigningKey, Subject, Target, Token, VerifyError, WholeIssuer,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;

use crate::support::{
    TestIssuer, accepted, builder, es256, eventually, is_revoked, join, one_node, two_nodes, with_malleated_signature,
};

fn list(mesh: &AuthMesh, query: RevocationQuery) -> Vec<RevocationInfo> {
    let mut query = query;
    let mut all = Vec::new();
    loop {
        let page = mesh.revocations(query);
        all.extend_from_slice(page.revocations());
        match page.next {
            Some(next) => query.after = Some(next),
            None => return all,
        }
    }
}

#[tokio::test]
async fn a_batch_returns_a_receipt_for_each_in_order() {
    let (_, issuer, a, b) = two_nodes().await;
    let claims = [json!({}), json!({"sub": "bob", "jti": "j1"}), json!({"sid": "s1"})];
    let [alice, bob, kept] = claims.map(|claims| issuer.token_with(claims));
    let receipts = a
        .revoke_all([
            RevocationRequest::new(Subject::new(issuer.url(), "alice"))
                .except_session("s1")
                .why("lost phone")
                .by("jo"),
            RevocationRequest::new(JwtId::new(issuer.url(), "j1")),
        ])
        .why("leak")
        .by("security")
        .await
        .unwrap();
    let scopes: Vec<_> = receipts.iter().map(|receipt| receipt.scope).collect();
    assert_eq!(scopes, ["subject", "jti"]);
    for receipt in &receipts {
        assert_eq!(receipt.state, CommitState::Committed);
        assert_eq!(receipt.not_before.is_some(), receipt.scope == "subject");
    }
    for mesh in [&a, &b] {
        eventually("both revocations are known", || async {
            is_revoked(mesh, &alice).await && is_revoked(mesh, &bob).await
        })
        .await;
        mesh.verifier().verify(&kept).await.unwrap();
        let notes: Vec<_> = list(mesh, RevocationQuery::default())
            .into_iter()
            .map(|revocation| {
                (
                    revocation.kind,
                    revocation.by,
                    revocation.why,
                    revocation.except.is_some(),
                )
            })
            .collect();
        let of_alice = ("subject", "jo".into(), "lost phone".into(), true);
        let of_bob = ("jti", "security".into(), "leak".into(), false);
        assert!(notes.contains(&of_alice), "{notes:?}");
        assert!(notes.contains(&of_bob), "{notes:?}");
    }
}

/// There has to be room for the whole batch, not only for its first revocation.
#[tokio::test]
async fn a_batch_is_applied_completely_or_not_at_all() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let mesh = join(builder("a", &issuer).max_revocations(3), &cluster).await;
    let users = |n: usize| (0..n).map(|n| Subject::new(issuer.url(), format!("user-{n}")));
    let token = issuer.token("user-0");

    let full = mesh.revoke_all(users(4)).await.unwrap_err();
    assert_eq!((full.at, full.error), (None, RevokeError::Full { cap: 3 }));
    let orders = [
        RevocationRequest::new(Subject::new(issuer.url(), "user-0")),
        RevocationRequest::new(Subject::new("https://elsewhere.test", "user-1")),
    ];
    let unknown = mesh.revoke_all(orders).await.unwrap_err();
    let text = unknown.to_string();
    assert!(text.starts_with("revocation 2 of the batch: "), "{text}");
    assert_eq!((unknown.at, unknown.error), (Some(1), RevokeError::UnknownIssuer));
    let long = mesh.revoke_all(users(1001)).await.unwrap_err();
    assert!(matches!((long.at, long.error), (None, RevokeError::BadValue(_))));
    assert_eq!(
        (mesh.stats().revocations(), mesh.stats().counts.statements_made),
        (0, 0)
    );
    mesh.verifier().verify(&token).await.unwrap();
    assert_eq!(mesh.stats().outbox, 0, "a refused batch takes no room");

    assert_eq!(mesh.revoke_all(users(3)).await.unwrap().len(), 3);
    assert!(is_revoked(&mesh, &token).await);
    // Existing revocations can be repeated at the cap.
    assert_eq!(mesh.revoke_all(users(3)).await.unwrap().len(), 3);
    assert_eq!(mesh.revoke_all(users(0)).await.unwrap(), []);
}

#[tokio::test]
async fn a_batch_of_a_thousand_is_listed_page_by_page() {
    let (_, issuer, mesh) = one_node().await;
    let users = (0..1000).map(|n| Subject::new(issuer.url(), format!("user-{n}")));
    let receipts = mesh.revoke_all(users).await.unwrap();
    assert_eq!(receipts.len(), 1000);
    mesh.revoke(Session::new(issuer.url(), "s1")).await.unwrap();
    mesh.clear().await.unwrap();
    let all = RevocationQuery::default;
    for limit in [0, 1, 7, 1000, usize::MAX] {
        let revocations = list(&mesh, RevocationQuery { limit, ..all() });
        assert_eq!(revocations.len(), 1001, "{limit}: the tag of `clear` is not listed");
        let ids: BTreeSet<_> = revocations.iter().map(|revocation| &revocation.id).collect();
        assert_eq!(ids.len(), 1001, "each of them once");
    }
    for (kind, count) in [(ScopeKind::Session, 1), (ScopeKind::Tag, 1), (ScopeKind::Client, 0)] {
        let kind = Some(kind);
        assert_eq!(list(&mesh, RevocationQuery { kind, ..all() }).len(), count, "{kind:?}");
    }
    assert_eq!(mesh.revocations(all()).revocations().len(), 100);
}

#[tokio::test]
async fn explain_marks_lists_every_revocation_of_a_value() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token_with(json!({"sid": "s1"}));
    let subject = |name: &str| Subject::new(issuer.url(), name);
    let whole_issuer = WholeIssuer::new(issuer.url());
    let revocation = mesh.revoke(subject("alice")).except_session("s1");
    revocation.by("jo").await.unwrap();
    let revocation = mesh.revoke(subject("alice"));
    revocation.not_before(issuer.now() - 3600).await.unwrap();
    mesh.revoke(Client::new(issuer.url(), "app")).await.unwrap();
    let revocation = mesh.revoke(whole_issuer.clone()).why("incident");
    revocation.not_before(issuer.now() - 7200).await.unwrap();
    mesh.revoke(Token::new(&*token)).await.unwrap();

    let alice = mesh.revocations_for(subject("alice")).await.unwrap();
    assert_eq!((&*alice[0].by, &alice[0].except, &*alice[1].by), ("", &None, "jo"));
    assert_eq!((&alice[0].scope, &*alice[2].why), (&alice[1].scope, "incident"));
    for (target, kinds) in [
        (Target::from(subject("alice")), &["subject", "subject", "issuer"][..]),
        (subject("bob").into(), &["issuer"]),
        (whole_issuer.into(), &["issuer"]),
        (Token::new(&*token).into(), &["token", "issuer"]),
    ] {
        let revocations = mesh.revocations_for(target).await.unwrap();
        assert_eq!(
            revocations.iter().map(|revocation| revocation.kind).collect::<Vec<_>>(),
            kinds
        );
    }
    let elsewhere = mesh
        .revocations_for(Subject::new("https://elsewhere.test", "alice"))
        .await;
    assert_eq!(elsewhere.unwrap_err(), RevokeError::UnknownIssuer);
    let garbage = mesh.revocations_for(Token::new("garbage")).await.unwrap_err();
    assert!(matches!(garbage, RevokeError::Token(VerifyError::Malformed(_))));
}

#[tokio::test]
async fn a_preview_counts_verdicts_and_changes_nothing() {
    let (_, issuer, mesh) = one_node().await;
    for n in 0..30 {
        let client = if n % 3 == 0 { "app" } else { "other" };
        let token = issuer.token_with(json!({"sub": format!("user-{n}"), "azp": client}));
        mesh.verifier().verify(&token).await.unwrap();
    }
    assert_eq!(mesh.preview(Client::new(issuer.url(), "app")).await.unwrap(), 10);
    assert_eq!(mesh.preview(WholeIssuer::new(issuer.url())).await.unwrap(), 30);
    assert_eq!(mesh.preview(Subject::new(issuer.url(), "user-1")).await.unwrap(), 1);
    assert_eq!(mesh.preview(Subject::new(issuer.url(), "user-99")).await.unwrap(), 0);
    assert_eq!(
        (mesh.stats().revocations(), mesh.stats().counts.statements_made),
        (0, 0)
    );
}

#[tokio::test]
async fn a_signing_key_is_revoked_by_kid_or_thumbprint() {
    let (_, issuer, mesh) = one_node().await;
    let old = issuer.token_with(json!({}));
    issuer.rotate();
    let new = issuer.token_with(json!({}));
    let later = issuer.token_with(json!({"iat": issuer.now() + 20}));
    for token in [&old, &new, &later] {
        mesh.verifier().verify(token).await.unwrap();
    }
    let receipt = mesh.revoke(SigningKey::kid(issuer.url(), "k1")).await.unwrap();
    assert_eq!((receipt.scope, receipt.not_before.is_some()), ("key", true));
    assert!(is_revoked(&mesh, &old).await);
    assert!(!is_revoked(&mesh, &new).await);

    let thumbprint = accepted(&mesh, &new).await.key().unwrap().thumbprint;
    let thumbprint = URL_SAFE_NO_PAD.encode(thumbprint);
    let by_thumbprint = |thumbprint: &str| mesh.revoke(SigningKey::thumbprint(issuer.url(), thumbprint));
    let revocation = by_thumbprint(&thumbprint);
    revocation.not_before(issuer.now()).await.unwrap();
    assert!(is_revoked(&mesh, &new).await);
    // It compares times, like the revocation of a subject.
    assert!(!is_revoked(&mesh, &later).await);

    for bad in [&thumbprint[1..], &format!("{thumbprint}="), "", "not base64url!"] {
        let refused = by_thumbprint(bad).await.unwrap_err();
        assert!(matches!(refused, RevokeError::BadValue(_)), "{bad}: {refused}");
    }
    for kid in ["k9", ""] {
        let refused = mesh.revoke(SigningKey::kid(issuer.url(), kid)).await.unwrap_err();
        assert!(matches!(refused, RevokeError::UnknownKey(_)), "{kid}: {refused}");
    }
    let elsewhere = mesh.revoke(SigningKey::kid("https://elsewhere.test", "k1")).await;
    assert_eq!(elsewhere.unwrap_err(), RevokeError::UnknownIssuer);
}

/// The spared token is verified first and has to belong to the same issuer.
#[tokio::test]
async fn an_exception_spares_one_token_in_both_signature_forms() {
    let cluster = Cluster::new();
    let issuer = es256();
    let other = issuer.other();
    let mesh = builder("a", &issuer).issuer(other.url(), other.source(), other.rules());
    let mesh = join(mesh, &cluster).await;
    let token = |jti: &str| issuer.token_with(json!({"jti": jti}));
    let kept = token("kept");
    let lost = token("lost");
    for token in [&kept, &lost] {
        mesh.verifier().verify(token).await.unwrap();
    }
    let alice = || mesh.revoke(Subject::new(issuer.url(), "alice"));
    alice().except_token(&*kept).await.unwrap();
    assert!(is_revoked(&mesh, &lost).await);
    mesh.verifier().verify(&kept).await.unwrap();
    mesh.verifier().verify(with_malleated_signature(&kept)).await.unwrap();
    let fresh = mesh.verifier().max_age(Duration::ZERO);
    fresh.verify(&kept).await.unwrap();

    let revocations = mesh.stats().revocations();
    let input = kept.rsplit_once('.').unwrap().0;
    let signature = lost.rsplit_once('.').unwrap().1;
    let forged = alice().except_token(format!("{input}.{signature}")).await.unwrap_err();
    assert_eq!(forged, RevokeError::Token(VerifyError::BadSignature));
    let foreign = alice().except_token(other.token_with(json!({}))).await.unwrap_err();
    assert!(matches!(foreign, RevokeError::BadValue(_)), "{foreign}");
    let both = alice().except_token(&*kept).except_session("s1").await.unwrap_err();
    assert!(matches!(both, RevokeError::BadValue(_)), "{both}");
    assert_eq!(
        mesh.stats().revocations(),
        revocations,
        "a refused call revokes nothing"
    );

    alice().await.unwrap();
    // A revocation without the exception counts as well.
    assert!(is_revoked(&mesh, &kept).await);
}
