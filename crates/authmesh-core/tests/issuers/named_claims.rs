//! A claim has one name, wherever an issuer puts it.

use authmesh_core::{AuthMesh, Rules, Session, Subject, claim_has};
use serde_json::json;

use crate::issuers::provider::{PATTERN, Provider, rules, url};
use crate::support::{TestIssuer, Testbed, accepted, is_revoked, policy};

#[tokio::test(start_paused = true)]
async fn configured_and_learned_issuers_have_their_own_claim_pointers() {
    let (provider, testbed) = Provider::with_testbed();
    let own = rules().named_claim("tenant", "/org/id").named_claim("roles", "/groups");
    let mesh = provider.builder(PATTERN.into());
    let mesh = mesh.issuer(testbed.issuer.url(), testbed.issuer.source(), own);
    let mesh = mesh.start().await.unwrap();

    let claims = json!({"org": {"id": "a,\n\"ü\""}, "groups": ["admin", 7], "tid": "other"});
    let read = accepted(&mesh, testbed.issuer.token_with(claims)).await.named_claims();
    assert_eq!(read.get("tenant"), Some(&json!("a,\n\"ü\"")));
    assert!(claim_has(read.get("roles").unwrap(), "admin"));
    assert_eq!((read.get("plan"), read.at("/groups/1")), (None, Some(&json!(7))));

    let acme = provider.tenant("acme");
    let read = accepted(&mesh, acme.token_with(json!({"tid": "acme", "org": {"id": "other"}}))).await;
    assert_eq!(read.named_claims().get("tenant"), Some(&json!("acme")));

    let of = |issuer: &str| mesh.claim_names(issuer).map(|names| names.iter().collect::<Vec<_>>());
    assert_eq!(
        of(testbed.issuer.url()),
        Some(vec![("roles", "/groups"), ("tenant", "/org/id")])
    );
    for issuer in [PATTERN, &url("acme"), &url("not-seen-yet")] {
        assert_eq!(of(issuer), Some(vec![("tenant", "/tid")]), "{issuer}");
    }
    assert_eq!(of("https://unknown.test"), None);
}

/// A node without a cluster that knows one issuer.
async fn node_with(issuer: &TestIssuer, rules: Rules) -> AuthMesh {
    let builder = AuthMesh::builder().clock(issuer.clock());
    let builder = builder.issuer(issuer.url(), issuer.source(), rules);
    builder.start().await.unwrap()
}

/// Otherwise a revocation by a claim could miss the tokens of one route.
#[tokio::test(start_paused = true)]
async fn the_names_of_an_issuer_are_the_same_in_every_policy() {
    let testbed = Testbed::new();
    let rules = || Rules::for_audiences(["api"]).named_claim("tenant", "/org");
    let mesh = node_with(&testbed.issuer, rules()).await;
    let under = |rules| mesh.verifier_for(policy(testbed.issuer.url(), rules));
    let token = testbed.issuer.token_with(json!({"org": "acme"}));
    for rules in [rules(), Rules::for_audiences(["api"])] {
        let verdict = under(rules).unwrap().verify(&token).await.unwrap();
        assert_eq!(verdict.named_claims().get("tenant"), Some(&json!("acme")));
    }
    assert_eq!(
        under(rules().named_claim("tenant", "/tid")).unwrap_err().setting,
        "named_claim"
    );
    let many = (0..33).fold(rules(), |rules, n| rules.named_claim(format!("c{n}"), "/c"));
    for rules in [
        many,
        rules().named_claim("Tenant", "/org"),
        rules().named_claim("tenant", "org"),
    ] {
        let builder = AuthMesh::builder().issuer(testbed.issuer.url(), testbed.issuer.source(), rules);
        assert_eq!(builder.start().await.unwrap_err().setting, "named_claim");
    }
}

/// The caller of `revoke` may know a session only by the claim that was used before another one was named.
#[tokio::test(start_paused = true)]
async fn a_named_session_can_be_revoked_by_either_claim() {
    let testbed = Testbed::new();
    let rules = Rules::for_audiences(["api"])
        .named_claim("session", "/ext/sid")
        .named_claim("subject", "/user");
    let mesh = node_with(&testbed.issuer, rules).await;
    let url = testbed.issuer.url();
    let token = |n: u32| {
        let claims =
            json!({"ext": {"sid": format!("s{n}")}, "sid": format!("old{n}"), "user": "alice", "sub": format!("t{n}")});
        testbed.issuer.token_with(claims)
    };
    let verdict = accepted(&mesh, token(1)).await;
    assert_eq!((verdict.session(), verdict.subject()), (Some("s1"), Some("alice")));
    accepted(&mesh, token(2)).await;
    mesh.revoke(Session::new(url, "s1")).await.unwrap();
    mesh.revoke(Session::new(url, "old2")).await.unwrap();
    accepted(&mesh, token(3)).await;
    mesh.revoke(Subject::new(url, "t3")).await.unwrap();
    accepted(&mesh, token(4)).await;
    mesh.revoke(Subject::new(url, "alice")).await.unwrap();
    for n in 1..=4 {
        assert!(is_revoked(&mesh, &token(n)).await, "{n}");
    }
    let odd = testbed.issuer.token_with(json!({"ext": {"sid": ["s"]}}));
    assert_eq!(mesh.verifier().verify(odd).await.unwrap_err().code(), "wrong_claim");
}

#[tokio::test(start_paused = true)]
async fn the_second_user_id_applies_under_every_policy() {
    let issuer = TestIssuer::new();
    let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules().also_subject("/oid"));
    let mesh = builder.start().await.unwrap();
    let verifier = mesh.verifier_for(policy(issuer.url(), issuer.rules())).unwrap();
    let token = issuer.token_with(json!({"oid": "ann"}));
    verifier.verify(&token).await.unwrap();
    mesh.revoke(Subject::new(issuer.url(), "ann")).await.unwrap();
    assert_eq!(verifier.verify(&token).await.unwrap_err().code(), "revoked");
}
