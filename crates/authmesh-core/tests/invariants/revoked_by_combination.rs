//! Invariant 1 for revocations by a claim, and of what two targets have in common: exactly the tokens that match are
//! refused, on every node, from the next request on.

use std::time::Duration;

use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{
    AuthMesh, Claim, Client, CommitState, Confirm, EndReason, JwtId, RevocationQuery, RevocationRequest, RevokeError,
    Session, Subject, Target, WholeIssuer,
};
use serde_json::{Value, json};

use crate::support::{Site, Testbed, accepted, builder, eventually, is_revoked, join, pass, until};

/// Alice's tokens for two apps, in two organizations, and one of bob.
fn tokens(testbed: &Testbed) -> [String; 4] {
    [
        json!({"client_id": "shop", "org": {"id": "acme"}, "groups": ["staff", "admin"], "sid": "s1"}),
        json!({"client_id": "shop", "org": {"id": 7}, "groups": ["staff"], "sid": "s2"}),
        json!({"client_id": "blog", "org": {"id": "acme"}, "groups": "admin", "sid": "s3"}),
        json!({"sub": "bob", "client_id": "shop", "org": {"id": "acme"}, "groups": [], "sid": "s4"}),
    ]
    .map(|claims| testbed.issuer.token_with(claims))
}

async fn sites(testbed: &Testbed) -> [Site; 3] {
    let sites = [
        testbed.site("a").await,
        testbed.site("b").await,
        testbed.site("c").await,
    ];
    Testbed::settled(&sites).await;
    sites
}

async fn revoked(mesh: &AuthMesh, tokens: &[String]) -> Vec<bool> {
    let mut revoked = Vec::new();
    for token in tokens {
        revoked.push(is_revoked(mesh, token).await);
    }
    revoked
}

type ToTarget = fn(&str) -> Target;

/// Each with which of the [`tokens`] it voids.
const CASES: [(ToTarget, [bool; 4]); 9] = [
    (
        |issuer| Subject::new(issuer, "alice").only(Client::new(issuer, "shop")),
        [true, true, false, false],
    ),
    (
        |issuer| Client::new(issuer, "shop").only(Claim::new(issuer, "/org/id", "acme")),
        [true, false, false, true],
    ),
    (
        |issuer| Claim::new(issuer, "/org/id", "acme").only(Subject::new(issuer, "alice")),
        [true, false, true, false],
    ),
    (
        |issuer| Claim::new(issuer, "/groups", "admin").only(Claim::new(issuer, "/groups", "staff")),
        [true, false, false, false],
    ),
    (
        |issuer| Session::new(issuer, "s1").only(Subject::new(issuer, "bob")),
        [false; 4],
    ),
    (
        |issuer| Claim::new(issuer, "/org/id", "acme").into(),
        [true, false, true, true],
    ),
    (
        |issuer| Claim::new(issuer, "/org/id", "7").into(),
        [false, true, false, false],
    ),
    (
        |issuer| Claim::new(issuer, "/groups", "admin").into(),
        [true, false, true, false],
    ),
    (|issuer| Claim::new(issuer, "/org", "acme").into(), [false; 4]),
];

#[tokio::test(start_paused = true)]
async fn exactly_the_matching_tokens_are_refused_on_every_node() {
    for (at, (target, expected)) in CASES.into_iter().enumerate() {
        let testbed = Testbed::new();
        let sites = sites(&testbed).await;
        let tokens = tokens(&testbed);
        for site in &sites {
            // From here on, memory answers.
            assert_eq!(revoked(&site.mesh, &tokens).await, [false; 4]);
        }
        let target = target(testbed.issuer.url());
        let verdicts = sites[0].mesh.preview(target.clone()).await.unwrap();
        assert_eq!(
            verdicts,
            expected.iter().filter(|revoked| **revoked).count() as u64,
            "case {at}"
        );
        let receipt = sites[0].mesh.revoke(target).confirm(Confirm::AllLive).await.unwrap();
        assert_eq!(
            (receipt.state, receipt.missing.len()),
            (CommitState::Committed, 0),
            "case {at}"
        );
        for site in &sites {
            assert_eq!(revoked(&site.mesh, &tokens).await, expected, "case {at}");
        }
        // A node that starts later reads the table, and verifies the tokens for the first time.
        let late = testbed.site("d").await;
        until("it is coherent", || late.is_coherent()).await;
        assert_eq!(revoked(&late.mesh, &tokens).await, expected, "case {at}");
    }
}

#[tokio::test(start_paused = true)]
async fn extended_revocations_spread_without_redis_and_to_later_nodes() {
    let testbed = Testbed::new();
    let sites = sites(&testbed).await;
    let tokens = tokens(&testbed);
    testbed.cluster.set_available(false);
    let issuer = testbed.issuer.url();
    let target = Subject::new(issuer, "alice").only(Claim::new(issuer, "/org/id", "acme"));
    let receipt = sites[0].mesh.revoke(target).await.unwrap();
    assert_eq!(receipt.state, CommitState::Committed, "every member has it");
    for site in &sites {
        assert_eq!(revoked(&site.mesh, &tokens).await, [true, false, true, false]);
    }
    let late = testbed.site("d").await;
    until("it has compared everything with a member", || late.is_coherent()).await;
    assert_eq!(revoked(&late.mesh, &tokens).await, [true, false, true, false]);
    testbed.cluster.set_available(true);
    pass(Duration::from_secs(10)).await;
    for site in &sites {
        site.mesh.shutdown().await;
    }
    late.mesh.shutdown().await;
    let from_redis = join(builder("e", &testbed.issuer), &testbed.cluster).await;
    assert_eq!(revoked(&from_redis, &tokens).await, [true, false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn extended_revocations_are_restored_from_disk_with_their_claims() {
    let folder = tempfile::tempdir().unwrap();
    let testbed = Testbed::new();
    let tokens = tokens(&testbed);
    let keeping = || builder("a", &testbed.issuer).snapshot(folder.path().join("marks"));
    let a = join(keeping(), &testbed.cluster).await;
    let issuer = testbed.issuer.url();
    a.revoke(Claim::new(issuer, "/groups", "admin")).await.unwrap();
    a.revoke(Subject::new(issuer, "bob")).await.unwrap();
    a.shutdown().await;
    let emptied =
        authmesh_core::memory::Cluster::with(authmesh_core::memory::Limits::default(), testbed.issuer.clock());
    let a = join(keeping(), &emptied).await;
    assert_eq!(revoked(&a, &tokens).await, [true, false, true, true]);
    // It commits them again, and others read them from there.
    let b = join(builder("b", &testbed.issuer), &emptied).await;
    eventually("another node has them too", || async {
        revoked(&b, &tokens).await == [true, false, true, true]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn waiters_are_woken_by_a_revocation_of_a_claim() {
    let testbed = Testbed::new();
    let [a, b, _] = sites(&testbed).await;
    let token = testbed.issuer.token_with(json!({"org": "acme"}));
    let verdict = accepted(&b.mesh, &token).await;
    let waiting = tokio::spawn(async move { verdict.revoked().await });
    pass(Duration::from_millis(10)).await;
    let began = tokio::time::Instant::now();
    a.mesh
        .revoke(Claim::new(testbed.issuer.url(), "/org", "acme"))
        .await
        .unwrap();
    assert_eq!(waiting.await.unwrap(), EndReason::Revoked(ScopeKind::Claim));
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "it did not wait for the next look"
    );
}

#[tokio::test(start_paused = true)]
async fn equal_combinations_merge_whichever_value_comes_first() {
    let testbed = Testbed::new();
    let [a, b, _] = sites(&testbed).await;
    let issuer = testbed.issuer.url();
    let alice = || Subject::new(issuer, "alice");
    let shop = || Client::new(issuer, "shop");
    a.mesh
        .revoke(alice().only(shop()))
        .why("first")
        .confirm(Confirm::AllLive)
        .await
        .unwrap();
    b.mesh.revoke(shop().only(alice())).await.unwrap();
    let revocations = b.mesh.revocations(RevocationQuery::default()).revocations().to_vec();
    assert_eq!(revocations.len(), 1);
    assert_eq!(
        (revocations[0].kind, revocations[0].only_kind),
        ("subject", Some("client"))
    );
    assert_eq!(revocations[0].id.to_string().parse(), Ok(revocations[0].id));
    let found = b.mesh.revocations_for(alice()).await.unwrap();
    assert_eq!(found, revocations);
}

#[tokio::test(start_paused = true)]
async fn senseless_combinations_are_refused() {
    let testbed = Testbed::new();
    let [a, ..] = sites(&testbed).await;
    let issuer = testbed.issuer.url();
    let alice = || Subject::new(issuer, "alice");
    let shop = || Client::new(issuer, "shop");
    let senseless: [RevocationRequest; 9] = [
        alice().only(alice()).into(),
        alice().only(Subject::new(issuer, "bob")).into(),
        alice().only(JwtId::new(issuer, "j")).into(),
        alice().only(WholeIssuer::new(issuer)).into(),
        alice().only(shop()).only(Claim::new(issuer, "/org", "acme")).into(),
        RevocationRequest::new(alice().only(shop())).except_session("s1"),
        Claim::new(issuer, "tenant", "acme").into(),
        Claim::new(issuer, "/org", "").into(),
        Claim::new(issuer, format!("/{}", "x".repeat(256)), "acme").into(),
    ];
    for order in senseless {
        let shown = format!("{order:?}");
        let refused = a.mesh.revoke_all([order]).await.unwrap_err().error;
        assert!(matches!(refused, RevokeError::BadValue(_)), "{shown}: {refused:?}");
    }
    for n in 0..32 {
        a.mesh
            .revoke(Claim::new(issuer, format!("/claim-{n}"), "x"))
            .await
            .unwrap();
    }
    let further = a.mesh.revoke(Claim::new(issuer, "/claim-32", "x")).await;
    assert!(
        matches!(further, Err(RevokeError::BadValue(_))),
        "each costs every token time"
    );
    a.mesh.revoke(Claim::new(issuer, "/claim-0", "y")).await.unwrap();
    assert_eq!(a.mesh.stats().revocations(), 33, "nothing else was revoked");
}

#[tokio::test(start_paused = true)]
async fn revocations_that_are_made_together_share_the_limit_of_claims() {
    let testbed = Testbed::new();
    let [a, ..] = sites(&testbed).await;
    let claim = |n: usize| Claim::new(testbed.issuer.url(), format!("/claim-{n}"), "x");
    let error = a.mesh.revoke_all((0..40).map(claim)).await.unwrap_err();
    assert_eq!((error.at, a.mesh.stats().revocations()), (Some(32), 0));
    a.mesh.revoke_all((0..31).chain(0..31).map(claim)).await.unwrap();
    let two_new = a.mesh.revoke(claim(31).only(claim(32))).await;
    assert!(matches!(two_new, Err(RevokeError::BadValue(_))), "{two_new:?}");
    a.mesh.revoke(claim(31).only(claim(0))).await.unwrap();
}

/// The claims of a token are data: whatever they contain matches only itself.
#[tokio::test(start_paused = true)]
async fn values_match_only_themselves() {
    let testbed = Testbed::new();
    let [a, ..] = sites(&testbed).await;
    let issuer = testbed.issuer.url();
    let values = ["a,b", "a", "\u{e9}\u{1f4f1}\n\"", "true", "{\"a\":1}"];
    let of = |value: Value| testbed.issuer.token_with(json!({ "org": value }));
    for value in values {
        let own = of(json!(value));
        let list = of(json!(["other", value]));
        let others = [
            of(json!(format!("{value} "))),
            of(json!([[value]])),
            of(json!({ "key": value })),
            of(json!({ value: false })),
            of(Value::Null),
        ];
        a.mesh.revoke(Claim::new(issuer, "/org", value)).await.unwrap();
        assert!(is_revoked(&a.mesh, &own).await, "{value}");
        assert!(is_revoked(&a.mesh, &list).await, "{value}");
        assert!(is_revoked(&a.mesh, &of(json!({ value: {} }))).await, "{value} as a key");
        for other in others {
            assert!(!is_revoked(&a.mesh, &other).await, "{value}");
        }
    }
    assert!(
        is_revoked(&a.mesh, &of(json!(true))).await,
        "a boolean counts as it looks in JSON"
    );
    accepted(&a.mesh, of(json!("b"))).await;
}
