//! A learned issuer works like any other, under the rules of its template.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{UpstreamError, UpstreamFault};
use authmesh_core::{
    AuthMesh, Decision, IssuerTemplate, KeyPolicy, LogoutRules, Outcome, RevokeError, Rules, SigningKey, Subject,
    VerifyError,
};
use authmesh_testkit::forge::with_broken_signature;
use serde_json::json;

use crate::issuers::provider::{PATTERN, Provider, rules, url};
use crate::support::{TestIssuer, accepted, eventually, is_revoked, join, pass, policy, rare_polling, refused};

#[tokio::test(start_paused = true)]
async fn a_tenant_is_learned_from_its_first_token() {
    let (provider, testbed) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let globex = provider.tenant("globex");
    let mesh = provider.node(&testbed, PATTERN.into()).await;
    assert_eq!((provider.made(), mesh.health().issuers.len()), (0, 0));

    let token = acme.token_with(json!({}));
    let verdict = mesh.verifier().verify(&token).await.unwrap();
    assert_eq!(verdict.issuer(), url("acme"));
    assert_eq!(
        mesh.verifier().verify_detailed(&token).await.unwrap().outcome,
        Outcome::Hit
    );
    let status = mesh.health().issuers;
    assert_eq!(status.len(), 1);
    assert_eq!(status[0].template.as_deref(), Some(PATTERN));
    assert!(status[0].trusted);
    assert!(!status[0].on_trial);
    assert_eq!(status[0].keys, 1);

    // Signed by another tenant, whose keys do not count here.
    let crossed = globex.sign(json!({}), acme.claims(json!({})));
    assert_eq!(refused(&mesh, crossed).await, VerifyError::BadSignature);
    mesh.verifier().verify(globex.token_with(json!({}))).await.unwrap();
    assert_eq!((provider.made(), provider.fetches()), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn no_fetch_for_what_the_template_or_the_claims_refuse() {
    let (provider, testbed) = Provider::with_testbed();
    let only_acme = IssuerTemplate::new(PATTERN).allow("tenant", ["acme"]);
    let mesh = provider.node(&testbed, only_acme).await;
    let other = |iss: &str| TestIssuer::named(iss, testbed.issuer.clock()).token_with(json!({}));
    for iss in [
        &url("globex"),
        &url("acme/../globex"),
        &url("acme%2f"),
        &format!("{}/", url("acme")),
        PATTERN,
        "https://login.example.com.evil.test/acme/v2.0",
    ] {
        assert_eq!(refused(&mesh, other(iss)).await, VerifyError::WrongIssuer, "{iss}");
    }
    let acme = provider.tenant("acme");
    let now = acme.now();
    for claims in [
        json!({"aud": "other"}),
        json!({"exp": now - 100, "iat": now - 700}),
        json!({"exp": null}),
        json!({"exp": now + 90_000}),
    ] {
        refused(&mesh, acme.token_with(claims)).await;
    }
    assert_eq!((provider.made(), provider.fetches()), (0, 0));
    mesh.verifier().verify(acme.token_with(json!({}))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_policy_can_name_a_template_like_an_issuer() {
    let (provider, testbed) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let mesh = provider.builder(PATTERN.into());
    let mesh = mesh.issuer(testbed.issuer.url(), testbed.issuer.source(), rules());
    let mesh = mesh.start().await.unwrap();
    let under = |issuer: &str, rules| mesh.verifier_for(policy(issuer, rules));
    let billing = under(PATTERN, Rules::for_audiences(["billing"])).unwrap();
    let for_billing = acme.token_with(json!({"aud": "billing"}));
    billing.verify(for_billing).await.unwrap();
    // Neither policy names the issuer of its second token.
    let of_other = under(testbed.issuer.url(), rules()).unwrap();
    for (verifier, token, error) in [
        (&billing, acme.token("alice"), VerifyError::WrongAudience),
        (&billing, testbed.issuer.token("alice"), VerifyError::WrongIssuer),
        (&of_other, acme.token("alice"), VerifyError::WrongIssuer),
    ] {
        assert_eq!(verifier.verify(token).await.unwrap_err(), error);
    }
    // A tenant has no rules of its own, even once it is known.
    under(&url("acme"), rules()).unwrap_err();
    under(PATTERN, rules().opaque(true)).unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_configured_issuer_is_not_learned_by_a_template() {
    let (provider, testbed) = Provider::with_testbed();
    let own = TestIssuer::named(&url("acme"), testbed.issuer.clock());
    let mesh = provider.builder(PATTERN.into());
    let mesh = mesh.issuer(own.url(), own.source(), Rules::for_audiences(["own"]));
    let mesh = mesh.start().await.unwrap();
    // The provider's tenant of the same name has other keys, and the template has other rules.
    let theirs = provider.tenant("acme");
    refused(&mesh, theirs.token_with(json!({"aud": "own"}))).await;
    assert_eq!(refused(&mesh, own.token("alice")).await, VerifyError::WrongAudience);
    accepted(&mesh, own.token_with(json!({"aud": "own"}))).await;
    let template_alone = mesh.verifier_for(policy(PATTERN, rules())).unwrap();
    let refused = template_alone.verify(own.token("alice")).await.unwrap_err();
    assert_eq!(refused, VerifyError::WrongIssuer);
    assert_eq!(provider.made(), 0);
}

#[tokio::test(start_paused = true)]
async fn overlapping_templates_are_refused() {
    let (provider, _) = Provider::with_testbed();
    let both = |one: &str, other: &str| {
        let builder = provider.add(AuthMesh::builder(), one.into());
        provider.add(builder, other.into()).start()
    };
    let error = both(PATTERN, "https://login.example.com/acme/{version}").await;
    assert_eq!(error.unwrap_err().setting, "issuer_template");
    both(PATTERN, PATTERN).await.unwrap_err();
    both(PATTERN, "https://login.example.com/{tenant}/v1.0").await.unwrap();
    let strict = KeyPolicy {
        attempts: 0,
        ..KeyPolicy::default()
    };
    let factory = |_: &str| Err(UpstreamError::new(UpstreamFault::Configuration, "no"));
    let refused = AuthMesh::builder().issuer_template(PATTERN, factory, strict, rules());
    assert_eq!(refused.start().await.unwrap_err().setting, "attempts");
}

#[tokio::test(start_paused = true)]
async fn a_revocation_covers_tenants_that_are_not_learned_yet() {
    let (provider, testbed) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let a = provider.node(&testbed, PATTERN.into()).await;
    let b = provider.node(&testbed, PATTERN.into()).await;
    let alice = acme.token("alice");
    let bob = acme.token("bob");
    b.verifier().verify(&alice).await.unwrap();
    // `a` knows no tenant yet.
    let unknown = a.revoke(SigningKey::kid(url("acme"), "k1")).await;
    assert!(matches!(unknown, Err(RevokeError::UnknownKey(_))));
    a.revoke(Subject::new(url("acme"), "alice")).why("left").await.unwrap();
    for mesh in [&a, &b] {
        eventually("it is revoked", || is_revoked(mesh, &alice)).await;
        mesh.verifier().verify(&bob).await.unwrap();
    }
    let explained = a.verifier().explain(&alice).await;
    assert_eq!(explained.decision, Decision::Refused);
    assert_eq!(explained.revoked.unwrap().why, "left");
    assert_eq!(explained.issuer.unwrap().url, url("acme"));
    // A subject of one tenant is not a subject of another.
    accepted(&b, provider.tenant("globex").token("alice")).await;
    let no_tenant = Subject::new("https://login.example.com/a/b/v2.0", "alice");
    assert_eq!(a.revoke(no_tenant).await.unwrap_err(), RevokeError::UnknownIssuer);
    assert_eq!(a.refresh_keys(&url("acme")).await, Some(Ok(())));
    assert_eq!(a.refresh_keys(&url("unknown")).await, None);
    // By now `a` knows the tenant's keys, so one can be revoked by its `kid`.
    a.revoke(SigningKey::kid(url("acme"), "k1")).await.unwrap();
    eventually("the key is revoked", || is_revoked(&b, &bob)).await;
}

#[tokio::test(start_paused = true)]
async fn a_tenant_logs_users_out_under_its_templates_rules() {
    let (provider, _) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let mesh = provider.builder(PATTERN.into());
    let mesh = mesh.logout(PATTERN, LogoutRules::for_clients(["web"]));
    let mesh = mesh.start().await.unwrap();
    let logout = |aud: &str| {
        let event = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
        let claims = json!({"iss": acme.url(), "aud": aud, "sub": "alice", "iat": acme.now(), "exp": acme.now() + 60,
            "jti": "j", "events": event});
        acme.sign(json!({"typ": "logout+jwt"}), claims)
    };
    mesh.back_channel_logout(logout("other")).await.unwrap_err();
    assert_eq!(provider.made(), 0, "the claims alone refuse it");
    let forged = with_broken_signature(&logout("web"));
    mesh.back_channel_logout(forged).await.unwrap_err();
    let token = acme.token_with(json!({}));
    mesh.verifier().verify(&token).await.unwrap();
    mesh.back_channel_logout(logout("web")).await.unwrap();
    assert!(is_revoked(&mesh, &token).await);
}

#[tokio::test(start_paused = true)]
async fn a_learned_issuer_can_rotate_keys_and_have_an_outage() {
    let (provider, testbed) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let mesh = join(
        provider.builder(PATTERN.into()).log_reader(rare_polling()),
        &testbed.cluster,
    )
    .await;
    mesh.verifier().verify(acme.token_with(json!({}))).await.unwrap();
    pass(Duration::from_secs(60)).await;
    acme.rotate();
    accepted(&mesh, acme.token("bob")).await;
    // Its keys are refreshed though no token comes.
    let before = provider.fetches();
    pass(Duration::from_secs(3600)).await;
    assert!(provider.fetches() >= before + 5);
    acme.fail();
    pass(Duration::from_secs(3600)).await;
    accepted(&mesh, acme.token("carol")).await;
    let issuer = &mesh.health().issuers[0];
    assert!(issuer.failures > 0, "{issuer:?}");
    assert!(issuer.trusted, "{issuer:?}");
}

/// Its keys would fail for ever, and so would the alerts about them.
#[tokio::test(start_paused = true)]
async fn a_tenant_that_has_left_is_forgotten() {
    let (provider, _) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let globex = provider.tenant("globex");
    let policy = KeyPolicy {
        max_trust_age: Duration::from_secs(7_200),
        ..KeyPolicy::default()
    };
    let builder = provider.builder_with(PATTERN.into(), policy);
    let mesh = builder.log_reader(rare_polling()).start().await.unwrap();
    for tenant in [&acme, &globex] {
        accepted(&mesh, tenant.token("alice")).await;
        tenant.fail();
    }
    // Both are unavailable, but only one still has users. Anyone can name the other one.
    for _ in 0..8 {
        pass(Duration::from_secs(1_800)).await;
        drop(mesh.verifier().verify(globex.token("alice")).await);
        if mesh.health().issuers.len() > 1 {
            refused(&mesh, provider.forged_token("acme")).await;
        }
    }
    let known: Vec<_> = mesh.health().issuers.into_iter().map(|status| status.issuer).collect();
    assert_eq!(known, [url("globex")]);
    globex.recover();
    acme.recover();
    pass(Duration::from_secs(60)).await;
    accepted(&mesh, globex.token("alice")).await;
    // It can come back.
    accepted(&mesh, acme.token("alice")).await;
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_learned_issuers_end_with_the_node() {
    let (provider, mesh) = Provider::with_node(PATTERN.into()).await;
    for tenant in 0..20 {
        let tenant = provider.tenant(&format!("t{tenant}"));
        mesh.verifier().verify(tenant.token_with(json!({}))).await.unwrap();
    }
    mesh.shutdown().await;
    let weak = Arc::downgrade(&provider);
    drop((mesh, provider));
    assert!(weak.upgrade().is_none(), "nothing holds a source any more");
}
