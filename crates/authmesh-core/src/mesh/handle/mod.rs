//! The handle of a running node.

mod files;
mod keys;
mod sign_out;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::{KeyRing, ScopeKind};
use authmesh_proto::node::RevocationSummary;
use authmesh_proto::statement::StatementBody;
use authmesh_proto::time::{Moment, Unix};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::error::{BuildError, RevokeError, VerifyError};
use crate::base::limits;
use crate::base::reports::{ChangeReport, Topic};
use crate::cluster::cache::{self, Cache, Namespace};
use crate::cluster::node::{Admission, COMMIT_WAIT, Member, Node};
use crate::cluster::pace::Turn;
use crate::mesh::cleanup::{CleanupCounts, clean};
use crate::mesh::observer::{ConsistencyReport, ObserveError, ObserveOptions, Observer};
use crate::ports::{BoxFuture, PortError};
use crate::revoke::follow::{ControlScopes, Fanout, Follower, OnDemand};
use crate::revoke::logout::{LogoutError, LogoutRules};
use crate::revoke::revoker::{
    BulkRevocation, PendingRevocation, Receipt, RevocationBatch, RevocationInfo, RevocationPage, RevocationQuery,
    RevocationRequest, Revoker, Target,
};
use crate::revoke::sign_out::SignOuts;
use crate::setup::reload::WatchedFiles;
use crate::verify::claims::RevocationWarning;
use crate::verify::policy::{ClaimNames, Policy};
use crate::verify::verifier::{AgeLimit, Verifier, VerifierState};

pub use status::{Health, RedisHealth, Stats, Status, Validations};

/// Bounds the search of [`AuthMesh::example_session`].
const MAX_SCANNED_VERDICTS: usize = 4096;

/// A running node. Cheap to clone; clones share it.
///
/// The node runs until [`AuthMesh::shutdown`], even without handles.
#[derive(Debug, Clone)]
pub struct AuthMesh(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    /// The state that all verifiers share: the node, the issuers and the caches.
    pub(crate) shared: Arc<VerifierState>,
    pub(crate) revoker: Arc<Revoker>,
    pub(crate) sign_outs: SignOuts,
    pub(crate) observer: Arc<Observer>,
    /// The issuers whose logout tokens are accepted.
    pub(crate) logouts: BTreeMap<String, LogoutRules>,
    pub(crate) started: Moment,
    pub(crate) fanout: OnDemand<Fanout>,
    pub(crate) files: WatchedFiles,
}

/// The turn of a cache write, if one is free.
#[must_use]
pub fn try_take_turn(mesh: &AuthMesh) -> Option<Turn> {
    mesh.0.shared.node.pace.turns.try_take()
}

/// Waits for the turn of a cache write. Poll the future until it ends, or drop it. Cancel safe.
pub async fn await_turn(mesh: &AuthMesh) -> Option<Turn> {
    mesh.0.shared.node.await_turn().await
}

impl AuthMesh {
    /// The verifier of the configured issuers and their rules.
    #[must_use]
    pub fn verifier(&self) -> Verifier {
        Verifier::clone(&self.0.revoker.verifier.load())
    }

    /// Replaces the audiences of issuers, by their URL, for later calls of [`verifier`](Self::verifier) and for
    /// revocations by token. An issuer that accepts any audience keeps doing so.
    ///
    /// # Errors
    /// When an issuer would be left without an audience.
    #[doc(hidden)]
    pub fn set_audiences<'a>(
        &self,
        issuers: impl IntoIterator<Item = (&'a str, &'a [String])>,
    ) -> Result<(), BuildError> {
        let mut policy = self.verifier().policy().clone();
        for (issuer, audiences) in issuers {
            if let Some(rules) = policy.issuers.get_mut(issuer).filter(|rules| rules.audiences.is_some()) {
                rules.set_issuer_audiences(audiences);
            }
        }
        let verifier = Verifier::new(Arc::clone(&self.0.shared), policy)?;
        self.0.revoker.verifier.store(Arc::new(verifier));
        Ok(())
    }

    /// A verifier with another policy. It does not use the verdicts that were cached under other policies.
    ///
    /// # Errors
    /// When the policy is invalid, names an unknown issuer, or accepts tokens with a longer lifetime than revocations
    /// are kept.
    pub fn verifier_for(&self, mut policy: Policy) -> Result<Verifier, BuildError> {
        let longest = policy.issuers.values().map(|rules| rules.max_token_lifetime).max();
        let limit = self.0.revoker.max_token_lifetime;
        if longest.is_some_and(|longest| longest > limit) {
            let problem = format!(
                "is longer than {limit:?}, the time for which the mesh keeps revocations; raise it in the builder"
            );
            return Err(BuildError::new("max_token_lifetime", problem));
        }
        for (issuer, configured) in &self.verifier().policy().issuers {
            let Some(rules) = policy.issuers.get_mut(issuer) else {
                continue;
            };
            // A revocation by the user's second ID must apply under every policy.
            if rules.also_subject.is_none() {
                rules.also_subject.clone_from(&configured.also_subject);
            }
            rules.inherit_own(configured);
        }
        Verifier::new(Arc::clone(&self.0.shared), policy)
    }

    /// Revokes all tokens of a target, on this node immediately and on the others shortly after. To sign a user
    /// out, use [`AuthMesh::sign_out_user`] or [`AuthMesh::sign_out_subject`], which also call the provider and check
    /// the clocks.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(mesh: authmesh::AuthMesh) -> Result<(), authmesh::RevokeError> {
    /// use authmesh::Subject;
    ///
    /// let receipt = mesh
    ///     .revoke(Subject::new("https://login.example.com", "alice"))
    ///     .why("password changed")
    ///     .except_session("the one that changed it")
    ///     .await?;
    /// # let _ = receipt; Ok(()) }
    /// ```
    pub fn revoke(&self, target: impl Into<Target>) -> PendingRevocation<'_> {
        PendingRevocation::new(&self.0.revoker, RevocationRequest::new(target))
    }

    /// Revokes several targets, at most 1,000: all or none. Returns the receipts in the same order.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(mesh: authmesh::AuthMesh) -> Result<(), authmesh::BatchError> {
    /// use authmesh::{RevocationRequest, Subject};
    ///
    /// let issuer = "https://login.example.com";
    /// let receipts = mesh
    ///     .revoke_all([
    ///         RevocationRequest::new(Subject::new(issuer, "alice")),
    ///         RevocationRequest::new(Subject::new(issuer, "bob")).except_session("the present one"),
    ///     ])
    ///     .why("password database leaked")
    ///     .await?;
    /// assert_eq!(receipts.len(), 2);
    /// # Ok(()) }
    /// ```
    pub fn revoke_all<T: Into<RevocationRequest>>(&self, orders: impl IntoIterator<Item = T>) -> RevocationBatch<'_> {
        // One more than the limit, so that a larger batch is rejected.
        let orders = orders.into_iter().take(limits::BATCH + 1);
        RevocationBatch::new(&self.0.revoker, orders.map(Into::into).collect())
    }

    /// Revokes any number of targets, at a pace that leaves room for single revocations.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(mesh: authmesh::AuthMesh, leaked: Vec<String>) -> Result<(), authmesh::BatchError> {
    /// use authmesh::Subject;
    ///
    /// let subjects = leaked.iter().map(|subject| Subject::new("https://login.example.com", subject));
    /// let mut bulk = mesh.revoke_bulk(subjects).why("password database leaked");
    /// while let Some(progress) = bulk.next().await? {
    ///     println!("{} of {}", progress.committed, leaked.len());
    /// }
    /// let done = bulk.finish().await;
    /// println!("{} are rejected by every node", done.everywhere);
    /// # Ok(()) }
    /// ```
    pub fn revoke_bulk<T, I>(&self, orders: I) -> BulkRevocation<'_, I::IntoIter>
    where
        T: Into<RevocationRequest>,
        I: IntoIterator<Item = T>,
    {
        BulkRevocation::new(&self.0.revoker, orders.into_iter())
    }

    /// Returns a warning if the target probably matches no token, judging by the tokens that this node has accepted
    /// since its start. For example, revoking an e-mail address has no effect if `sub` is a UUID. `None` means no
    /// warning. The result is only advice: it never prevents a revocation.
    #[must_use]
    pub fn revocation_warning(&self, target: &Target) -> Option<RevocationWarning> {
        target.id_warning(&self.0.revoker)
    }

    /// Whether this node has accepted a token of the issuer that has no user ID and has not expired yet. Revoking a
    /// user may miss such tokens.
    #[must_use]
    pub fn has_tokens_without_user(&self, issuer: &str) -> bool {
        self.0.revoker.has_tokens_without_user(issuer)
    }

    /// The issuers at which a subject is probably still signed in: this node has accepted a token of the subject from
    /// them, and the subject has not been revoked there since. The node remembers its 100,000 most recent subjects. The
    /// list is always empty on a node with only one issuer.
    #[must_use]
    pub fn issuers_accepting(&self, subject: &str) -> Vec<String> {
        self.0.revoker.issuers_accepting(subject)
    }

    /// The configured issuers, and those that this node has learned through an
    /// [`IssuerTemplate`](crate::IssuerTemplate).
    #[must_use]
    pub fn known_issuers(&self) -> Vec<String> {
        self.0.shared.issuer_urls()
    }

    /// The later of this node's time and the cluster's: that of Redis or, without Redis, of the other nodes. For
    /// authmesh's own crates, which compare it with [`Receipt::not_before`].
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_time(&self) -> Unix {
        let node = self.node();
        node.machine().latest_wall_time(node.now(), &**node)
    }

    /// A function that returns the seconds that this node currently adds to the machine's wall clock. It does not keep
    /// the node alive. For authmesh's own crates.
    #[doc(hidden)]
    pub fn clock_correction(&self) -> impl Fn() -> i64 + Send + Sync + use<> {
        let clock = Arc::clone(&self.node().ports.clock);
        move || clock.correction()
    }

    /// A page of the revocations in effect. A revocation that exists from the first page to the last appears on exactly
    /// one page.
    #[must_use]
    pub fn revocations(&self, query: RevocationQuery) -> RevocationPage {
        self.0.revoker.revocations(query)
    }

    /// The newest active revocations, newest first. At most 1,000.
    #[must_use]
    pub fn newest_revocations(&self, limit: usize) -> Vec<RevocationInfo> {
        self.0.revoker.newest(limit)
    }

    /// The revocations of exactly this target, and those of its whole issuer. To find out why a specific token is
    /// revoked, use [`Verifier::explain`](crate::Verifier::explain).
    ///
    /// # Errors
    /// When the issuer is unknown, or a value or token is invalid.
    pub async fn revocations_for(&self, target: impl Into<Target>) -> Result<Vec<RevocationInfo>, RevokeError> {
        self.0.revoker.revocations_against(target.into()).await
    }

    /// Whether an active revocation would cover an access token of this subject and session that was issued at
    /// `issued_at`. Services that issue tokens must not give such a session new tokens.
    #[must_use]
    pub fn is_session_revoked(&self, issuer: &str, subject: &str, session: &str, issued_at: Unix) -> bool {
        let ids = [(ScopeKind::Subject, subject), (ScopeKind::Session, session)];
        let values = ids.map(|(kind, id)| (kind, id.as_bytes()));
        self.revoked_by(issuer, issued_at, &values).is_some()
    }

    /// If an active revocation covers a token with these IDs (`values`), returns the kind of the revoked ID. For
    /// authmesh's own crates, which revoke the database records of such tokens.
    #[doc(hidden)]
    #[must_use]
    pub fn revoked_by(&self, issuer: &str, issued_at: Unix, values: &[(ScopeKind, &[u8])]) -> Option<ScopeKind> {
        self.0.revoker.revoked_by(issuer, issued_at, values)
    }

    /// Like [`AuthMesh::revoked_by`], but also matches revocations by claim. `claims` returns the token's claims as
    /// JSON, and is called only if a revocation needs them.
    #[doc(hidden)]
    #[must_use]
    pub fn revoked_by_claims(
        &self,
        issuer: &str,
        issued_at: Unix,
        values: &[(ScopeKind, &[u8])],
        claims: &dyn Fn() -> Vec<u8>,
    ) -> Option<ScopeKind> {
        self.0.revoker.revoked_by_claims(issuer, issued_at, values, claims)
    }

    /// Like [`AuthMesh::revoked_by_claims`], for an access token instead of a record.
    #[doc(hidden)]
    #[must_use]
    pub fn covers_token(
        &self,
        issuer: &str,
        issued_at: Unix,
        values: &[(ScopeKind, &[u8])],
        claims: &dyn Fn() -> Vec<u8>,
    ) -> bool {
        self.0.revoker.covers_token(issuer, issued_at, values, claims)
    }

    /// Whether a new token may have this future `iat`. If so, this node's next sign-out covers it.
    #[doc(hidden)]
    #[must_use]
    pub fn reserve_issue_time(&self, issuer: &str, issued_at: Unix) -> bool {
        self.0.revoker.reserve_issue_time(issuer, issued_at)
    }

    /// The session ID of any cached token of the issuer, as an example of the issuer's session ID format.
    #[doc(hidden)]
    #[must_use]
    pub fn example_session(&self, issuer: &str) -> Option<String> {
        let mut sessions = self
            .0
            .shared
            .verdicts
            .rows()
            .take(MAX_SCANNED_VERDICTS)
            .filter_map(|entry| {
                let verdict = &entry.verdict;
                let session = verdict.session().filter(|_| verdict.issuer() == issuer);
                session.map(str::to_owned)
            });
        sessions.next()
    }

    /// A number that changes whenever this node learns of a revocation of tokens, or such a revocation has expired.
    #[doc(hidden)]
    #[must_use]
    pub fn revocations_revision(&self) -> u64 {
        self.node().revocations().revision()
    }

    /// What the next start needs to recognize the current revocations, and whether that is final. If not, a commit is
    /// pending, after which the summary changes although the revision does not. Scans all revocations.
    #[doc(hidden)]
    #[must_use]
    pub fn revocation_summary(&self) -> (RevocationSummary, bool) {
        self.node().revocation_summary()
    }

    /// A stream of revocations for a service that verifies tokens itself. Returns `None` if the revocations are not
    /// loaded yet, or the node is stopping. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn follow(&self) -> Option<Follower> {
        Follower::new(&self.verifier(), self.0.fanout.get())
    }

    /// Whether the revocation table has room for a sign-out that a service requests. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn has_room_for_services(&self) -> bool {
        let table = self.node().revocations();
        table.revocation_count().saturating_mul(100)
            < table
                .cap()
                .saturating_mul(crate::base::limits::SERVICE_REVOCATIONS_PERCENT)
    }

    /// Counts the verdicts in this node's L1 that a revocation of the target would cover, ignoring exceptions. Other
    /// nodes can have more.
    ///
    /// Scans all verdicts on its own thread, about 0.1 s for a million.
    ///
    /// Cancel safety: it changes nothing.
    ///
    /// # Errors
    /// As [`AuthMesh::revocations_for`], and [`RevokeError::ShutDown`] if the runtime is shutting down.
    pub async fn preview(&self, target: impl Into<Target>) -> Result<u64, RevokeError> {
        self.0.revoker.preview(target.into()).await
    }

    /// Processes a logout token (OpenID Connect Back-Channel Logout 1.0). Revokes the tokens issued up to its `iat` for
    /// the session `sid`, or for the subject if there is no `sid`. A session's logout only covers access tokens with
    /// the same `sid`.
    ///
    /// Accepts logout tokens only from the issuers in [`Builder::logout`](crate::Builder::logout). Using the same token
    /// again changes nothing, and waits at most 2 s for the commit of the first revocation. If that commit had already
    /// happened, the receipt has `single_copy` set, which means that no replica or second node is known to have it.
    ///
    /// Cancel safety: if the token was verified already, the revocation is in effect on this node, and will be
    /// committed.
    ///
    /// # Errors
    /// [`LogoutError`]. Its [`fault`](LogoutError::fault) distinguishes an invalid token from a service failure.
    pub async fn back_channel_logout(&self, token: impl AsRef<[u8]>) -> Result<Receipt, LogoutError> {
        let inner = &self.0;
        inner.revoker.back_channel_logout(&inner.logouts, token.as_ref()).await
    }

    /// Evicts all cached verdicts: on this node before it returns, and on other nodes within seconds. Tokens stay valid
    /// and are verified again, and revocations stay in effect. Returns `false` if the invalidation was not confirmed in
    /// time. It is still in effect on this node, and will reach the others.
    ///
    /// # Errors
    /// When the invalidation was rejected: too many are waiting to be committed, or the node is shutting down.
    pub async fn clear(&self) -> Result<bool, RevokeError> {
        // Every verdict has the cache tag `all_verdicts`. `tag_revocation` builds the message that invalidates a tag.
        let invalidation = cache::tag_revocation(self.node(), self.0.shared.all_verdicts);
        let announcement = ControlScopes::new(self.node()).announce_clear(self.node());
        let confirmed = self.submit(vec![invalidation, announcement])?.await;
        let remove_invalidated = true;
        clean(&self.0.shared, remove_invalidated).await;
        Ok(confirmed)
    }

    /// Removes expired verdicts and entries from this node's L1. The node also does this every minute.
    pub async fn cleanup(&self) -> CleanupCounts {
        let remove_invalidated = false;
        clean(&self.0.shared, remove_invalidated).await
    }

    /// Temporarily limits the age of verdicts on this node, for debugging. A `max_age` of zero verifies the token on
    /// every request. The limit ends after `duration`, and a `duration` of zero ends it now. Stale responses are not
    /// served meanwhile, so a provider outage causes errors.
    pub fn limit_verdict_age(&self, max_age: Duration, duration: Duration) {
        self.0.shared.limit_age(max_age, duration);
    }

    /// Like [`AuthMesh::limit_verdict_age`], for the followers of all nodes. The future says whether the limit was
    /// committed in time. For authmesh's own crates.
    #[doc(hidden)]
    pub fn limit_follower_caches(
        &self,
        max_age: Duration,
        duration: Duration,
    ) -> Result<impl Future<Output = bool> + use<>, RevokeError> {
        let announcement = ControlScopes::new(self.node()).announce_limit(self.node(), max_age, duration);
        self.submit(vec![announcement])
    }

    /// The statements are in effect on this node at once. The future says whether all were committed in time.
    fn submit(&self, bodies: Vec<StatementBody>) -> Result<impl Future<Output = bool> + use<>, RevokeError> {
        let statements = self.node().submit(bodies, Admission::WhileRoom)?;
        let deadline = tokio::time::Instant::now() + COMMIT_WAIT;
        Ok(async move {
            let mut are_committed = true;
            for mut statement in statements {
                are_committed &= statement.wait(deadline, |progress| progress.committed).await.committed;
            }
            are_committed
        })
    }

    /// The limit that [`AuthMesh::limit_verdict_age`] has set, while it is in effect.
    #[must_use]
    pub fn verdict_age_limit(&self) -> Option<AgeLimit> {
        self.0.shared.temporary_limit.status(self.0.shared.now())
    }

    /// A namespace of the generic cache, which holds your own data, for values of type `V`.
    ///
    /// # Errors
    /// When a setting is invalid, or the namespace was declared before with other settings or another type.
    pub fn cache<V>(&self, namespace: Namespace) -> Result<Cache<V>, BuildError>
    where
        V: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        if let Some(prefix) = namespace.reserved() {
            let problem = format!("names that begin with {prefix} are reserved; choose another one");
            return Err(BuildError::new("namespace", problem));
        }
        self.own_cache(namespace)
    }

    /// As [`AuthMesh::cache`], also under a reserved name. For authmesh's own crates.
    ///
    /// # Errors
    /// As [`AuthMesh::cache`].
    #[doc(hidden)]
    pub fn own_cache<V>(&self, namespace: Namespace) -> Result<Cache<V>, BuildError>
    where
        V: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let cache = Cache::new(self.node(), &self.0.shared.caches, namespace)?;
        // Preloads, in the background, the entries that another node uses most.
        cache.warm_from_a_member();
        Ok(cache)
    }

    /// Fetches an issuer's JWKS now. `None`: there is no such issuer, or its keys do not come from a JWKS.
    ///
    /// # Errors
    /// [`VerifyError::CouldNotAsk`] if no valid JWKS was received. The previous JWKS stays in use.
    pub async fn refresh_keys(&self, issuer: &str) -> Option<Result<(), VerifyError>> {
        let shared = &self.0.shared;
        let logout_only = shared.logout_issuers.get(issuer).cloned();
        let issuer = logout_only
            .or_else(|| shared.issuer(issuer))
            .filter(|issuer| issuer.has_source())?;
        Some(issuer.refresh(&shared.node).await)
    }

    /// Replaces the key ring without a restart. From now on the node encrypts with the first encryption key of `ring`,
    /// and can decrypt with all of them, but not with keys that were removed. With
    /// [`Builder::key_ring_file`](crate::Builder::key_ring_file), the node does this itself.
    ///
    /// Add a new key to all nodes before any node encrypts with it. A node that cannot decrypt a revocation becomes
    /// blind.
    ///
    /// # Errors
    /// When `ring` has a different naming key. That key hashes all IDs and cache keys, so the node would find none of
    /// the cluster's data. The old ring stays in use.
    pub fn set_key_ring(&self, ring: &KeyRing) -> Result<(), BuildError> {
        if self.node().set_key_ring(ring) {
            return Ok(());
        }
        let problem = "has a different naming key than the key ring in use, so it was not applied: a rotation must keep the naming key";
        Err(BuildError::new("key_ring", problem))
    }

    /// Waits up to `at_most` until the node has loaded the revocations and is coherent, and returns whether it is.
    /// A node may reject all requests until it is ready ([`AuthMesh::is_ready`]).
    pub async fn wait_for_revocations(&self, at_most: Duration) -> bool {
        let wait = async {
            let mut poll_interval = tokio::time::interval(Duration::from_millis(5));
            let node = self.node();
            while !node.has_revocations() || !node.coherence().is_coherent() {
                poll_interval.tick().await;
            }
        };
        tokio::time::timeout(at_most, wait).await.is_ok()
    }

    /// Waits up to `at_most` until all configured issuers have trusted keys, and returns whether they have. A node also
    /// serves before that, but an issuer's first token waits for its keys. With more than 16 issuers, the first fetches
    /// are spread over 25 ms per issuer, at most 10 s.
    pub async fn wait_for_keys(&self, at_most: Duration) -> bool {
        let issuers = self.0.shared.issuers.values();
        let wait = async {
            for issuer in issuers {
                issuer.wait_until_trusted(self.node()).await;
            }
        };
        tokio::time::timeout(at_most, wait).await.is_ok()
    }

    /// Whether the node can take traffic: it has been coherent, or the default policy lets it serve while it is blind.
    /// A node that is still joining its cluster leaves the traffic to coherent members, for at most 60 s.
    ///
    /// A node that was coherent once stays ready, even if [`Policy::when_blind`] rejects requests: an outage must not
    /// remove all nodes from the load balancer. A node that was removed from the cluster ([`AuthMesh::forget_member`])
    /// is not ready, and has to be restarted.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let node = self.node();
        if node.is_forgotten() {
            return false;
        }
        node.was_coherent() || self.verifier().check_coherence(node.now()).is_ok() && !node.delays_readiness()
    }

    /// Whether a restart of this node loses its revocations: it has no Redis, no gossip and no
    /// [`snapshot`](crate::Builder::snapshot) that it can write.
    #[must_use]
    pub fn loses_revocations_on_restart(&self) -> bool {
        self.node().loses_revocations_on_restart()
    }

    /// The members of the cluster, ordered by name, from their registrations in Redis and from gossip.
    ///
    /// # Errors
    /// When the registrations cannot be read and there is no gossip.
    pub async fn members(&self) -> Result<Vec<Member>, PortError> {
        self.node().list_members().await
    }

    /// Removes a member by its `incarnation`, the ID of its process in [`AuthMesh::members`]. Other nodes stop waiting
    /// for it. If it is still running, it stays blind until it is restarted. Returns `false` for an unknown member.
    ///
    /// Use this for a crashed member, which other nodes cannot distinguish from a member that is cut off.
    ///
    /// Cancel safety: the removal continues.
    ///
    /// # Errors
    /// [`PortError::Refused`] if the member is this node, or if this node is no longer a member. Without gossip, the
    /// call also fails if the registrations cannot be read or changed.
    pub async fn forget_member(&self, incarnation: &str) -> Result<bool, PortError> {
        let node = Arc::clone(self.node());
        let member = incarnation.to_owned();
        let steps = Box::pin(async move { node.forget_member(&member).await });
        let result = self.run_to_end("removal of a member", Some(incarnation), steps).await;
        result.map_err(|error| PortError::Unknown(error.to_string()))?
    }

    /// Runs the steps of a change to their end, even if the caller gives up. The audit trail then has the outcome,
    /// with `change` and the ID of its `target`. Fails if a shutdown interrupts the steps. For authmesh's own crates.
    #[doc(hidden)]
    pub async fn run_to_end<T: Send + 'static, E: ToString + Send + 'static>(
        &self,
        change: &'static str,
        target: Option<&str>,
        steps: BoxFuture<'static, Result<T, E>>,
    ) -> Result<Result<T, E>, RevokeError> {
        let report = ChangeReport::begin(change, [target]);
        self.node()
            .run_to_end(report, steps, |result, _| result.as_ref().err().map(E::to_string))
            .await
    }

    /// The configured issuers: those with a JWKS, then those whose provider validates the tokens. Issuers that were
    /// learned from a template are in [`AuthMesh::health`].
    pub fn issuers(&self) -> impl Iterator<Item = &str> {
        let shared = &self.0.shared;
        shared
            .issuers
            .keys()
            .chain(shared.upstreams.keys())
            .map(|issuer| &**issuer)
    }

    /// The named claims ([`Rules::named_claim`](crate::Rules::named_claim)) of an issuer. `issuer` is a configured URL,
    /// a URL that matches a template, or a template's pattern. `None`: the node does not know the issuer.
    #[must_use]
    pub fn claim_names(&self, issuer: &str) -> Option<&ClaimNames> {
        self.0.shared.claim_names(issuer)
    }

    /// Checks a sample of this node's L1 against its revocations, Redis and other members. See [`ConsistencyReport`]
    /// for what this proves.
    ///
    /// Each call runs one round of checks. If the round finds differences, it waits up to about
    /// `ObserveOptions::settle` for them to disappear. It scans all of L1 on its own thread, about 0.1 s for a million
    /// entries.
    ///
    /// Cancel safety: the round continues, and its findings are counted and logged.
    ///
    /// # Errors
    /// [`ObserveError::Busy`] while another round of this node runs, and [`ObserveError::ShutDown`].
    pub async fn observe(&self, observation: ObserveOptions) -> Result<ConsistencyReport, ObserveError> {
        self.0.observer.observe(observation).await
    }

    /// Whether a line may be logged now, given a limit of `each_minute` lines per minute for each reason. The number of
    /// omitted lines is logged later. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn may_log(&self, topic: Topic, reason: &'static str, each_minute: u32) -> bool {
        let node = self.node();
        node.reports.admits(node.monotonic_now(), topic, reason, each_minute)
    }

    /// Begins the shutdown: [`Verification::revoked`](crate::Verification::revoked) resolves with
    /// [`EndReason::ShutDown`](crate::EndReason::ShutDown), so that open streams and sockets close. The node continues
    /// to answer requests until [`AuthMesh::shutdown`].
    ///
    /// Call it when the process has to stop, before the server waits for its open connections. Otherwise the server
    /// waits for a stream that never ends.
    pub fn begin_shutdown(&self) {
        self.node().tasks.stopping.cancel();
    }

    /// Resolves when the time `after` has passed since [`AuthMesh::begin_shutdown`]. Limits the time that a server
    /// waits for open connections: a client that does not read, or a handler that ignores
    /// [`Verification::revoked`](crate::Verification::revoked), could block it forever.
    ///
    /// Cancel safety: it can be called again.
    pub async fn shutdown_overdue(&self, after: Duration) {
        self.node().tasks.stopping.cancelled().await;
        tokio::time::sleep(after).await;
    }

    /// Shuts the node down: finishes running sign-outs (for at most 15 s), commits pending revocations and
    /// invalidations (for at most 2 s), leaves the member list, and resolves when all tasks have ended. Remaining
    /// handles can verify tokens from L1 until the lease ends.
    /// Without gossip, sign-outs on other nodes wait for that lease. [`AuthMesh::leave`] avoids that wait.
    ///
    /// It also waits for each [`Cache::write`] that is running or has ended with its runtime, for up to its
    /// [`hold`](crate::WriteOptions::hold).
    ///
    /// Cancel safety: the shutdown continues.
    pub async fn shutdown(&self) {
        let node = self.node();
        node.tasks.stopping.cancel();
        node.shut_down_after_changes();
        node.tasks.close();
        node.tasks.wait().await;
    }

    /// Completes within a second after this node was removed from the cluster, by an operator or by a newer process
    /// with the same unique name. The node never becomes ready again, so the process should exit and be restarted.
    pub async fn removed(&self) {
        while !self.node().is_forgotten() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Like [`AuthMesh::shutdown`], but also gives up the lease, so that no sign-out on another node waits for this
    /// one. Call it after the last request: remaining handles are blind at once.
    ///
    /// Cancel safety: the shutdown continues.
    pub async fn leave(&self) {
        self.node().ends_lease.store(true, std::sync::atomic::Ordering::Release);
        self.shutdown().await;
    }

    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.0.shared.node
    }
}
