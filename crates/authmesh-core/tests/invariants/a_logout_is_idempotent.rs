//! A logout token makes one revocation, which depends on the token alone, so a replay changes nothing. Logout tokens
//! and access tokens never pass for each other.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::{Algorithm, AlgorithmSet};
use authmesh_core::memory::Cluster;
use authmesh_core::ports::Log as _;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::ident::Digest;
use authmesh_core::{
    AuthMesh, CommitState, Fault, KeyPolicy, LogoutError, LogoutRules, RevocationQuery, RevokeError, Rules, Subject,
    VerifyError,
};
use authmesh_testkit::Op;
use serde_json::{Value, json};

use crate::support::{
    START, TestIssuer, Wire, accepted, builder, builder_with, eventually, faulty_wire, is_revoked, join,
    manual_clock_cluster, policy, poll_once, until, with_deadline,
};

const CLIENT: &str = "web";
const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

async fn node(name: &str, wire: &Arc<Wire>, issuer: &TestIssuer) -> AuthMesh {
    let node = builder(name, issuer).logout(issuer.url(), LogoutRules::for_clients([CLIENT]));
    node.join(Arc::clone(wire)).start().await.unwrap()
}

/// The only node of a cluster.
async fn one_node() -> (TestIssuer, Arc<Wire>, AuthMesh) {
    let wire = faulty_wire(&Cluster::new());
    let issuer = TestIssuer::new();
    let a = node("a", &wire, &issuer).await;
    (issuer, wire, a)
}

/// A logout token for `alice`'s session `s1`. `more` adds and replaces claims; `null` removes one.
fn logout_token(issuer: &TestIssuer, more: Value) -> String {
    let mut claims = json!({
        "aud": CLIENT, "sid": "s1", "jti": "j1", "exp": issuer.now() + 120, "events": { EVENT: {} },
    });
    for (name, value) in more.as_object().unwrap() {
        claims[name] = value.clone();
    }
    issuer.sign(json!({ "typ": "logout+jwt" }), issuer.claims(claims))
}

fn made(mesh: &AuthMesh) -> u64 {
    mesh.stats().counts.statements_made
}

/// The root digest of every channel's revocations, as the cluster stores them.
async fn roots(cluster: &Cluster) -> Vec<Digest> {
    let heads = cluster.heads().await.unwrap().heads;
    heads.into_iter().map(|head| head.unwrap().root).collect()
}

/// Every revocation as the API shows it: its key, its times and its note.
fn revocations(mesh: &AuthMesh) -> Vec<Value> {
    let page = mesh.revocations(RevocationQuery::default());
    page.revocations().iter().map(|revocation| json!(revocation)).collect()
}

/// A `sid` ends that session alone. Only a token without one ends all sessions of its `sub`.
#[tokio::test]
async fn a_logout_revokes_one_session_on_every_node() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&cluster);
    let a = node("a", &wire, &issuer).await;
    let b = node("b", &wire, &issuer).await;
    let own = issuer.token_with(json!({ "sid": "s1" }));
    let other = issuer.token_with(json!({ "sid": "s2" }));
    for token in [&own, &other] {
        b.verifier().verify(token).await.unwrap();
    }
    let receipt = a.back_channel_logout(logout_token(&issuer, json!({}))).await.unwrap();
    assert_eq!((receipt.state, receipt.scope), (CommitState::Committed, "session"));
    assert!(is_revoked(&a, &own).await);
    eventually("b has the revocation", || is_revoked(&b, &own)).await;
    b.verifier().verify(&other).await.unwrap();

    let of_subject = logout_token(&issuer, json!({ "sid": null }));
    assert_eq!(a.back_channel_logout(of_subject).await.unwrap().scope, "subject");
    eventually("b has the second revocation", || is_revoked(&b, &other)).await;
    accepted(&b, issuer.token("bob")).await;
}

/// The times of the revocation derive from the token, and a revocation that exists is not made again.
#[tokio::test]
async fn a_replay_changes_nothing() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let wire = faulty_wire(&cluster);
    let a = node("a", &wire, &issuer).await;
    let b = node("b", &wire, &issuer).await;
    // It can be replayed hours later, when a revocation in the node's time would be another one.
    let token = logout_token(&issuer, json!({ "exp": START + 3 * 3600 }));
    let first = a.back_channel_logout(&token).await.unwrap();
    until("b has the revocation", || b.stats().revocations() == 1).await;
    let before = revocations(&a);
    let digests = roots(&cluster).await;
    let statements = made(&a);
    assert_eq!((first.not_before, statements), (Some(START), 1));
    assert_eq!(before[0]["at"], START);
    assert_eq!(before[0]["by"], "back-channel logout");

    for wall in [START + 1, START + 2 * 3600] {
        clock.jump_to(wall);
        for node in [&a, &b] {
            let again = node.back_channel_logout(&token).await.unwrap();
            assert_eq!(again.state, CommitState::Committed);
            assert_eq!((again.not_before, again.expires), (first.not_before, first.expires));
        }
    }
    assert_eq!((made(&a), made(&b)), (statements, 0), "no further statement was made");
    assert_eq!(roots(&cluster).await, digests, "the table has the same digests");
    assert_eq!((revocations(&a), revocations(&b)), (before.clone(), before));
}

/// A node that lacks the revocation makes it again. It is the same one, so the table does not change.
#[tokio::test]
async fn two_nodes_derive_one_revocation_from_a_logout_token() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let one = faulty_wire(&cluster);
    let other = faulty_wire(&cluster);
    let a = node("a", &one, &issuer).await;
    let b = node("b", &other, &issuer).await;
    let token = logout_token(&issuer, json!({ "exp": START + 3 * 3600 }));
    other.faults().cut();
    let alone = b.back_channel_logout(&token).await.unwrap();
    assert_eq!(alone.state, CommitState::Unconfirmed);
    clock.advance(Duration::from_secs(4000));
    a.back_channel_logout(&token).await.unwrap();
    let digests = roots(&cluster).await;
    other.faults().clear();
    until("b has committed it", || b.stats().outbox == 0).await;
    assert_eq!((made(&a), made(&b)), (1, 1));
    assert_eq!(roots(&cluster).await, digests);
}

/// The revocation exists already, but its receipt may say `Committed` only once the log has it.
#[tokio::test]
async fn a_replay_before_the_commit_waits_for_it() {
    let (issuer, wire, a) = one_node().await;
    let token = logout_token(&issuer, json!({}));
    wire.faults().on(Op::Commit).fail();
    for _ in 0..2 {
        let receipt = a.back_channel_logout(&token).await.unwrap();
        assert_eq!(receipt.state, CommitState::Unconfirmed);
    }
    assert_eq!(made(&a), 1, "the second waited for the first");
    let waiting = {
        let a = a.clone();
        let token = token.clone();
        tokio::spawn(async move { a.back_channel_logout(&token).await.unwrap() })
    };
    wire.faults().clear();
    let receipt = with_deadline("the commit", waiting).await.unwrap();
    // The commit may come just after the 2 s that this caller waits. Then the next one sees it.
    if receipt.state == CommitState::Unconfirmed {
        until("it is committed", || a.stats().outbox == 0).await;
    }
    let receipt = a.back_channel_logout(&token).await.unwrap();
    assert_eq!((receipt.state, made(&a)), (CommitState::Committed, 1));
}

/// Another revocation covers the logout, and is not committed yet.
#[tokio::test]
async fn a_logout_waits_for_the_revocation_that_covers_it() {
    let (issuer, wire, a) = one_node().await;
    let token = logout_token(&issuer, json!({ "sid": null, "iat": issuer.now() - 10 }));
    wire.faults().on(Op::Commit).fail();
    let receipt = a.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    assert_eq!(receipt.state, CommitState::Unconfirmed);
    let receipt = a.back_channel_logout(&token).await.unwrap();
    assert_eq!((receipt.state, made(&a)), (CommitState::Unconfirmed, 1));
    wire.faults().clear();
    until("it is committed", || a.stats().outbox == 0).await;
    let receipt = a.back_channel_logout(&token).await.unwrap();
    assert_eq!((receipt.state, made(&a)), (CommitState::Committed, 1));
}

#[tokio::test]
async fn concurrent_logouts_by_one_token_make_one_statement() {
    let (issuer, _, a) = one_node().await;
    let token = logout_token(&issuer, json!({}));
    let callers: Vec<_> = (0..50)
        .map(|_| {
            let a = a.clone();
            let token = token.clone();
            tokio::spawn(async move { a.back_channel_logout(token).await })
        })
        .collect();
    for caller in callers {
        assert_eq!(caller.await.unwrap().unwrap().state, CommitState::Committed);
    }
    assert_eq!(made(&a), 1);
}

#[tokio::test]
async fn a_logout_applies_even_if_its_caller_is_gone() {
    let (issuer, _, a) = one_node().await;
    assert!(a.wait_for_keys(Duration::from_secs(5)).await);
    let own = issuer.token_with(json!({ "sid": "s1" }));
    let logout = a.back_channel_logout(logout_token(&issuer, json!({})));
    assert!(poll_once(logout).await.is_none());
    assert!(is_revoked(&a, &own).await);
}

#[tokio::test]
async fn a_logout_token_is_never_an_access_token() {
    let (issuer, _, a) = one_node().await;
    let claims = issuer.claims(json!({ "jti": "j1", "sid": "s1" }));
    let events = issuer.claims(json!({ "jti": "j1", "sid": "s1", "events": { EVENT: {} } }));
    // The audience and the times are those of an access token. Each has the type of a logout token, its events, or
    // both.
    let forged = [
        issuer.sign(json!({ "typ": "logout+jwt" }), claims.clone()),
        issuer.sign(json!({ "typ": "JWT" }), events.clone()),
        issuer.sign(json!({ "typ": null }), events.clone()),
        issuer.sign(json!({ "typ": "application/Logout+JWT" }), events),
    ];
    // A policy that allows the type of logout tokens changes nothing.
    let mut lax = Rules::danger_any_audience();
    lax.types = ["logout+jwt", "JWT"].map(str::to_owned).to_vec();
    let lax = a.verifier_for(policy(issuer.url(), lax)).unwrap();
    for token in &forged {
        for (name, verifier) in [("own", a.verifier()), ("lax", lax.clone())] {
            let refused = verifier.verify(token).await.unwrap_err();
            assert_eq!(refused, VerifyError::WrongType, "{name}");
        }
    }
    a.verifier().verify(issuer.sign(json!({}), claims)).await.unwrap();
}

#[tokio::test]
async fn access_tokens_and_id_tokens_log_no_one_out() {
    let (issuer, _, a) = one_node().await;
    let access = issuer.sign(
        json!({ "typ": "at+jwt" }),
        issuer.claims(json!({ "aud": CLIENT, "jti": "j1", "events": { EVENT: {} } })),
    );
    let id = issuer.token_with(json!({ "aud": CLIENT, "sid": "s1", "jti": "j1", "nonce": "n" }));
    let disguised = logout_token(&issuer, json!({ "nonce": "n" }));
    for (token, code) in [
        (access, "wrong_type"),
        (id, "no_logout_event"),
        (disguised, "has_nonce"),
    ] {
        let error = a.back_channel_logout(token).await.unwrap_err();
        assert_eq!((error.code(), error.fault()), (code, Fault::Token));
    }
    assert_eq!((made(&a), a.stats().revocations()), (0, 0));
    assert_eq!(a.stats().counts.logouts_refused, 3);
}

#[tokio::test]
async fn an_issuer_revokes_only_its_own_sessions() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let other = issuer.other();
    let third = TestIssuer::new();
    let a = builder("a", &issuer)
        .issuer(other.url(), other.source(), other.rules())
        .logout(issuer.url(), LogoutRules::for_clients([CLIENT]));
    let a = join(a, &cluster).await;
    let refused = async |token: String| a.back_channel_logout(token).await.unwrap_err();
    // The issuer is known, but its logouts are not accepted.
    let foreign = logout_token(&other, json!({}));
    assert_eq!(refused(foreign).await, VerifyError::WrongIssuer.into());
    // Signed with its own key, in the name of the first issuer.
    let forged = logout_token(&other, json!({ "iss": issuer.url() }));
    assert_eq!(refused(forged).await, VerifyError::BadSignature.into());
    let forged = logout_token(&third, json!({}));
    assert_eq!(refused(forged).await, VerifyError::BadSignature.into());
    // The other issuer's session of the same name goes on.
    a.back_channel_logout(logout_token(&issuer, json!({}))).await.unwrap();
    accepted(&a, other.token_with(json!({ "sid": "s1" }))).await;
    assert!(is_revoked(&a, &issuer.token_with(json!({ "sid": "s1" }))).await);
}

/// Logout tokens are signed like ID tokens, for which RS256 is the default.
#[tokio::test]
async fn logout_tokens_may_have_other_algorithms_than_access_tokens() {
    let issuer = TestIssuer::new();
    let ended = async |access: Algorithm, logout: &[Algorithm]| {
        let mut rules = issuer.rules();
        rules.algorithms = AlgorithmSet::of(&[access]);
        let mut logouts = LogoutRules::for_clients([CLIENT]);
        logouts.algorithms = AlgorithmSet::of(logout);
        let a = builder_with(&issuer, KeyPolicy::default(), rules).logout(issuer.url(), logouts);
        let a = a.start().await.unwrap();
        a.back_channel_logout(logout_token(&issuer, json!({}))).await.is_ok()
    };
    let own = Algorithm::EdDSA;
    let other = Algorithm::ES256;
    assert!(ended(own, &[]).await);
    assert!(ended(other, &[own]).await);
    assert!(!ended(own, &[other]).await);
    assert!(!ended(other, &[]).await);
}

/// Keys and the limit of size are those of access tokens.
#[tokio::test]
async fn logout_tokens_need_a_signature_valid_for_access() {
    let issuer = TestIssuer::new();
    let mut rules = issuer.rules();
    rules.algorithms = AlgorithmSet::of(&[Algorithm::ES256]);
    let a = builder_with(&issuer, KeyPolicy::default(), rules);
    let a = a.logout(issuer.url(), LogoutRules::for_clients([CLIENT]));
    let a = a.start().await.unwrap();
    let good = logout_token(&issuer, json!({}));
    let header = |header| issuer.sign(header, issuer.claims(json!({})));
    for (token, code) in [
        (good.clone(), "unsupported"),
        (header(json!({ "alg": "none" })), "unsupported"),
        (header(json!({ "alg": "HS256" })), "unsupported"),
        (header(json!({ "crit": ["exp"] })), "unsupported"),
        (header(json!({ "alg": "ES256", "kid": "k9" })), "unknown_key"),
        (format!("{good}.x"), "malformed"),
        ("x".repeat(16 * 1024 + 1), "too_large"),
    ] {
        let error = a.back_channel_logout(token).await.unwrap_err();
        assert_eq!((error.code(), error.fault()), (code, Fault::Token));
    }
    assert_eq!(a.stats().revocations(), 0);
}

#[tokio::test]
async fn a_later_login_of_the_session_stays_valid() {
    let (_, cluster, issuer) = manual_clock_cluster();
    let a = node("a", &faulty_wire(&cluster), &issuer).await;
    // The issuer's clock is behind the node's, and the issuer's time counts.
    let token = logout_token(&issuer, json!({ "iat": START - 20 }));
    a.back_channel_logout(&token).await.unwrap();
    for (iat, covered) in [(START - 21, true), (START - 20, true), (START - 19, false)] {
        let token = issuer.token_with(json!({ "sid": "s1", "iat": iat }));
        assert_eq!(is_revoked(&a, &token).await, covered, "{iat}");
    }
}

#[tokio::test]
async fn an_outage_of_the_issuer_is_no_verdict_on_a_logout() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    issuer.fail();
    let a = node("a", &faulty_wire(&cluster), &issuer).await;
    let logout = a.back_channel_logout(logout_token(&issuer, json!({})));
    let error = logout.await.unwrap_err();
    let could_not_ask = matches!(error, LogoutError::Token(VerifyError::CouldNotAsk { .. }));
    assert!(could_not_ask, "{error:?}");
    assert_eq!(error.fault(), Fault::Service, "{error:?}");
    assert!(error.retry_after().is_some());
    assert_eq!(a.stats().counts.logouts_failed, 1);
}

#[tokio::test]
async fn a_full_table_or_a_shutdown_is_no_verdict_on_a_logout() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let a = builder("a", &issuer).logout(issuer.url(), LogoutRules::for_clients([CLIENT]));
    let a = join(a.max_revocations(1), &cluster).await;
    let own = logout_token(&issuer, json!({}));
    a.back_channel_logout(&own).await.unwrap();
    let other = logout_token(&issuer, json!({ "sid": "s2" }));
    let error = a.back_channel_logout(&other).await.unwrap_err();
    assert_eq!(error, LogoutError::Mark(RevokeError::Full { cap: 1 }));
    assert_eq!(error.fault(), Fault::Service);
    a.shutdown().await;
    let error = a.back_channel_logout(&own).await.unwrap_err();
    assert_eq!(error, LogoutError::Mark(RevokeError::ShutDown));
}

#[tokio::test]
async fn logout_rules_need_a_known_issuer() {
    let issuer = TestIssuer::new();
    let node = builder("a", &issuer).logout("https://else.test", LogoutRules::for_clients([CLIENT]));
    assert_eq!(node.start().await.unwrap_err().setting, "logout");
}

/// The node's clock may jump, but the times of the revocation are the token's.
#[tokio::test]
async fn the_revocation_outlives_every_token_of_the_session() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let a = node("a", &faulty_wire(&cluster), &issuer).await;
    let own = issuer.token_with(json!({ "sid": "s1", "exp": START + 86_400 }));
    let receipt = a.back_channel_logout(logout_token(&issuer, json!({}))).await.unwrap();
    assert!(receipt.expires > START + 86_400 + 30, "{receipt:?}");
    clock.advance(Duration::from_secs(86_399));
    let found = a.verifier().verify(&own).await.unwrap_err();
    assert_eq!(found, VerifyError::Revoked(ScopeKind::Session));
}

#[tokio::test]
async fn a_node_that_is_minutes_behind_its_issuer_loses_no_logout() {
    let (issuer, _, a) = one_node().await;
    let issued_at = issuer.now() + 200;
    let logout = logout_token(&issuer, json!({ "iat": issued_at, "exp": issued_at + 120 }));
    assert_eq!(a.back_channel_logout(logout).await.unwrap().not_before, Some(issued_at));
    assert!(is_revoked(&a, &issuer.token_with(json!({ "sid": "s1" }))).await);
}
