//! Fixtures of the SDK's tests, beside the test kit: nodes of one in-memory cluster whose ports have faults.

mod holder;
mod hooked;
mod lagging;
mod sites;

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::jose::Algorithm;
use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::ports::BoxFuture;
use authmesh_core::proto::crypto::{Namer, ScopeKind};
use authmesh_core::proto::ident::{EntryName, ScopeId};
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::proto::time::{Moment, Now, Unix};
use authmesh_core::{
    AuthMesh, Builder, Cache, CacheValue, Client, JwtId, KeyPolicy, Namespace, Outcome, Policy, Rules, Session,
    Subject, Target, Token, Verdict, Verification, Verifier, VerifyError, WholeIssuer,
};
use authmesh_testkit::Faulty;
use tokio::sync::oneshot;

pub(crate) use authmesh_testkit::forge::es256_twin as with_malleated_signature;
pub(crate) use authmesh_testkit::{TestIssuer, eventually, fast_log_reader, key_ring as ring, with_deadline};
pub(crate) use holder::{Holder, Request};
pub(crate) use hooked::HookedClock;
pub(crate) use lagging::LaggingClock;
pub(crate) use sites::{Site, Testbed, pass};

/// Where manual clocks start.
pub(crate) const START: Unix = 1_800_000_000;

/// One node's connection to the cluster, with its own faults.
pub(crate) type Wire = Faulty<Cluster>;

/// A connection to the cluster, without faults yet.
pub(crate) fn faulty_wire(cluster: &Cluster) -> Arc<Wire> {
    Faulty::new(Arc::new(cluster.clone()))
}

/// An issuer with one P-256 key.
pub(crate) fn es256() -> TestIssuer {
    TestIssuer::builder().algorithm(Algorithm::ES256).build()
}

/// A clock that is stopped at [`START`].
pub(crate) fn manual_clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::new(Now {
        boot: Moment::ORIGIN.plus(Duration::from_secs(5000)),
        wall: START,
    }))
}

/// A cluster and an issuer with one manual clock.
pub(crate) fn manual_clock_cluster() -> (Arc<ManualClock>, Cluster, TestIssuer) {
    let clock = manual_clock();
    let cluster = Cluster::with(Limits::default(), Arc::clone(&clock) as _);
    (Arc::clone(&clock), cluster, TestIssuer::at(clock))
}

/// A cluster and an issuer whose clock follows tokio's paused time.
pub(crate) fn paused_cluster() -> (Cluster, TestIssuer) {
    let clock = Arc::new(authmesh_testkit::TestClock::at(START));
    let cluster = Cluster::with(Limits::default(), Arc::clone(&clock) as _);
    let issuer = TestIssuer::builder().algorithm(Algorithm::ES256).clock(clock);
    (cluster, issuer.build())
}

/// Derives the same names as the nodes of [`ring`].
pub(crate) fn namer() -> Namer {
    Namer::new(&ring(), "authmesh")
}

/// The name of a cache entry.
pub(crate) fn entry(namespace: &str, key: &str) -> EntryName {
    namer().entry(namespace, key.as_bytes())
}

/// The scope of a subject of an issuer.
pub(crate) fn subject(issuer: &TestIssuer, subject: &str) -> ScopeId {
    namer().scope(ScopeKind::Subject, issuer.url(), subject.as_bytes())
}

/// Names a scope of a token, given its issuer and the token itself.
pub(crate) type ToTarget = fn(&str, &str) -> Target;

/// The scopes of a token of alice with `jti` "j1", `sid` "s1" and the client "app".
pub(crate) const TARGETS: [(ScopeKind, ToTarget); 6] = [
    (ScopeKind::Token, |_, token| Token::new(token).into()),
    (ScopeKind::JwtId, |issuer, _| JwtId::new(issuer, "j1").into()),
    (ScopeKind::Session, |issuer, _| Session::new(issuer, "s1").into()),
    (ScopeKind::Subject, |issuer, _| Subject::new(issuer, "alice").into()),
    (ScopeKind::Client, |issuer, _| Client::new(issuer, "app").into()),
    (ScopeKind::Issuer, |issuer, _| WholeIssuer::new(issuer).into()),
];

/// The namespace of [`cache`].
pub(crate) const SPACE: &str = "users";

/// A cache that the nodes share.
pub(crate) fn cache(mesh: &AuthMesh) -> Cache<String> {
    mesh.cache(Namespace::new(SPACE)).unwrap()
}

/// Reads a key from [`cache`], or `value` on a miss.
pub(crate) async fn load(mesh: &AuthMesh, key: &str, value: &str) -> String {
    let value = value.to_owned();
    let cache = cache(mesh);
    let loaded = cache.get_or_load(key, move || async { Ok::<_, ()>(value) }).await;
    loaded.unwrap().to_string()
}

/// [`eventually`] for a condition that awaits nothing.
pub(crate) async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, || std::future::ready(holds())).await;
}

/// Waits until a node has applied more than so many statements.
pub(crate) async fn until_applied_more(mesh: &AuthMesh, than: u64) {
    let applied = || mesh.stats().counts.statements_applied;
    until("the statement is applied", || applied() > than).await;
}

/// Waits until a node finds a value for a key of [`cache`].
pub(crate) async fn until_cached(mesh: &AuthMesh, key: &str) {
    eventually("L2 has the value", || async { cache(mesh).get(key).await.is_some() }).await;
}

/// Waits until a node finds no value for a key of [`cache`].
pub(crate) async fn until_invalidated(mesh: &AuthMesh, key: &str) {
    eventually("the drop is applied", || async { cache(mesh).get(key).await.is_none() }).await;
}

/// Advances a node's clock in steps until the node is coherent.
pub(crate) async fn advance_until_coherent(mesh: &AuthMesh, clock: &ManualClock, step: Duration) {
    eventually("the node is coherent", || async {
        clock.advance(step);
        mesh.health().coherent
    })
    .await;
}

/// The answer for a token that the node has to accept.
pub(crate) async fn answer(mesh: &AuthMesh, token: &str) -> Verification {
    mesh.verifier().verify_detailed(token).await.unwrap()
}

/// The outcome in one word.
pub(crate) async fn outcome(mesh: &AuthMesh, token: &str) -> &'static str {
    outcome_of(&mesh.verifier(), token).await
}

pub(crate) async fn outcome_of(verifier: &Verifier, token: &str) -> &'static str {
    match verifier.verify_detailed(token).await {
        Ok(answer) => answer.outcome.as_str(),
        Err(error) => error.code(),
    }
}

/// Verifies a token that the node has to accept.
pub(crate) async fn accepted(mesh: &AuthMesh, token: impl AsRef<[u8]>) -> Arc<Verdict> {
    mesh.verifier().verify(token).await.unwrap()
}

/// A token for each of `user-0`, `user-1` and so on.
pub(crate) fn user_tokens(issuer: &TestIssuer, count: usize) -> Vec<String> {
    (0..count).map(|n| issuer.token(&format!("user-{n}"))).collect()
}

/// A new token of alice that the node has accepted.
pub(crate) async fn accepted_token(mesh: &AuthMesh, issuer: &TestIssuer) -> String {
    let token = issuer.token("alice");
    accepted(mesh, &token).await;
    token
}

/// Verifies tokens that the node has to accept.
pub(crate) async fn all_accepted(mesh: &AuthMesh, tokens: &[String]) {
    for token in tokens {
        accepted(mesh, token).await;
    }
}

/// The error with which a node refuses a token.
pub(crate) async fn refused(mesh: &AuthMesh, token: impl AsRef<[u8]>) -> VerifyError {
    mesh.verifier().verify(token).await.unwrap_err()
}

/// Whether a node refuses a token as revoked.
pub(crate) async fn is_revoked(mesh: &AuthMesh, token: &str) -> bool {
    matches!(mesh.verifier().verify(token).await, Err(VerifyError::Revoked(_)))
}

/// Waits until a node refuses a token as revoked.
pub(crate) async fn until_revoked(mesh: &AuthMesh, token: &str) {
    eventually("the token is revoked", || is_revoked(mesh, token)).await;
}

/// Asserts that a node refuses each token as revoked.
pub(crate) async fn assert_all_revoked(mesh: &AuthMesh, tokens: &[String]) {
    for (n, token) in tokens.iter().enumerate() {
        assert!(is_revoked(mesh, token).await, "token {n}");
    }
}

/// Asserts that a node accepts each token from memory.
pub(crate) async fn assert_all_hit(mesh: &AuthMesh, tokens: &[String]) {
    for token in tokens {
        assert_eq!(
            mesh.verifier().verify_detailed(token).await.unwrap().outcome,
            Outcome::Hit
        );
    }
}

/// A policy that accepts only this issuer, or this template, under these rules.
pub(crate) fn policy(issuer: &str, rules: Rules) -> Policy {
    Policy {
        issuers: [(issuer.to_owned(), rules)].into(),
        ..Policy::default()
    }
}

/// A node with one issuer and the default periods, not in a cluster yet.
pub(crate) fn builder_with(issuer: &TestIssuer, keys: KeyPolicy, rules: Rules) -> Builder {
    let builder = AuthMesh::builder().key_ring(ring()).clock(issuer.clock());
    builder.issuer_with(issuer.url(), issuer.source(), keys, rules)
}

/// Periods for tests in which hours pass and nothing happens to the log. Polling it would take most of their time.
pub(crate) fn rare_polling() -> LogReaderConfig {
    LogReaderConfig {
        watermark_period: Duration::from_secs(60),
        lease: Duration::from_secs(180),
        audit_period: Duration::from_secs(600),
        ..LogReaderConfig::default()
    }
}

/// Periods for tests in paused time, where polling costs more than waiting.
pub(crate) fn moderate_polling() -> LogReaderConfig {
    LogReaderConfig {
        watermark_period: Duration::from_millis(250),
        audit_period: Duration::from_millis(250),
        ..fast_log_reader()
    }
}

/// A node with one issuer, not in a cluster yet.
pub(crate) fn builder(name: &str, issuer: &TestIssuer) -> Builder {
    let builder = builder_with(issuer, TestIssuer::eager_keys(), issuer.rules());
    builder.name(name).log_reader(fast_log_reader())
}

/// Starts a node of a cluster.
pub(crate) async fn join(builder: Builder, cluster: &Cluster) -> AuthMesh {
    builder.join(Arc::new(cluster.clone())).start().await.unwrap()
}

/// A node of a cluster.
pub(crate) async fn node(name: &str, cluster: &Cluster, issuer: &TestIssuer) -> AuthMesh {
    join(builder(name, issuer), cluster).await
}

/// The only node of a cluster.
pub(crate) async fn one_node() -> (Cluster, TestIssuer, AuthMesh) {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let mesh = node("a", &cluster, &issuer).await;
    (cluster, issuer, mesh)
}

/// The only node of a [`manual_clock_cluster`] cluster.
pub(crate) async fn manual_clock_node() -> (Arc<ManualClock>, Cluster, TestIssuer, AuthMesh) {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let mesh = node("a", &cluster, &issuer).await;
    (clock, cluster, issuer, mesh)
}

/// Both nodes of a cluster.
pub(crate) async fn two_nodes() -> (Cluster, TestIssuer, AuthMesh, AuthMesh) {
    let (cluster, issuer, a) = one_node().await;
    let b = node("b", &cluster, &issuer).await;
    (cluster, issuer, a, b)
}

/// A node that reaches the cluster through ports with faults.
pub(crate) async fn node_through(name: &str, wire: &Arc<Wire>, issuer: &TestIssuer) -> AuthMesh {
    builder(name, issuer).join(Arc::clone(wire)).start().await.unwrap()
}

/// The only node of a cluster, which it reaches through ports with faults.
pub(crate) async fn node_with_faulty_wire() -> (Cluster, TestIssuer, Arc<Wire>, AuthMesh) {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&cluster);
    let mesh = node_through("a", &wire, &issuer).await;
    (cluster, issuer, wire, mesh)
}

/// Polls a future once and drops it.
pub(crate) async fn poll_once<F: IntoFuture>(future: F) -> Option<F::Output> {
    let mut future = pin!(future.into_future());
    std::future::poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// A loader that has started and waits to be released.
pub(crate) struct HeldLoad {
    started: oneshot::Receiver<()>,
    release: oneshot::Sender<()>,
}

impl HeldLoad {
    pub(crate) async fn started(&mut self) {
        with_deadline("the loader starts", &mut self.started).await.unwrap();
    }

    pub(crate) fn release(self) {
        self.release.send(()).unwrap();
    }
}

type Loading = BoxFuture<'static, Result<CacheValue<String>, ()>>;

/// A loader that returns `value` once it is released.
pub(crate) fn held_load(value: CacheValue<String>) -> (impl FnOnce() -> Loading + Send + 'static, HeldLoad) {
    let (start, started) = oneshot::channel();
    let (release, released) = oneshot::channel();
    let load = move || {
        Box::pin(async move {
            start.send(()).unwrap();
            released.await.unwrap();
            Ok(value)
        }) as _
    };
    (load, HeldLoad { started, release })
}

/// Signs a user out by ID, and returns what the receipt says about clocks.
pub(crate) async fn clock_effects(mesh: &AuthMesh, issuer: &TestIssuer) -> Vec<authmesh_core::EffectStatus> {
    use authmesh_core::internal::sign_out::{SignOutRequest, Wait};
    let request = SignOutRequest::new(authmesh_core::Subject::new(issuer.url(), "zoe").into());
    let receipts = mesh.sign_outs().sign_out(vec![request], Wait::default()).await.unwrap();
    let effects = receipts[0].list_effects().into_iter();
    effects
        .filter(|effect| effect.name == "clock")
        .map(|effect| effect.status)
        .collect()
}

/// A change for `Cache::write` that succeeds at once.
pub(crate) async fn no_change() -> Result<(), std::convert::Infallible> {
    Ok(())
}
