//! An issuer: its current JWKS, and the refreshes that replace the JWKS.
//!
//! [`authmesh_proto::keys`] decides when and how to refresh, and this module executes those decisions. A refresh runs
//! in its own task, and continues if the waiting callers give up. Nodes announce a new JWKS generation by storing it in
//! an entry of the revocation table, in the field `not_before`.

mod clock;
mod local;
mod other_names;
mod pattern;
mod problems;
mod refresh;
mod registry;
mod spelling;
mod templates;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::keys::{self, CallerAction, KeyMachine, KeyPolicy, RefreshOutcome, RefreshRequest, Source};
use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use crate::base::error::VerifyError;
use crate::base::problems::kinds;
use crate::cluster::node::Node;
use crate::jose::{Algorithm, KeyIdentity, KeySet, KeySetError, KeySetLimits, KeyType, SkipReason, VerificationKey};
use crate::ports::{KeySource, KeyStore, PortError, UpstreamError, UpstreamFault};
use crate::verify::policy::ClaimNames;

pub(crate) use clock::time_for_new_issuer;
pub use local::LocalKey;
pub(crate) use pattern::escape_regex;
use refresh::{IssuerNames, Refresh};
pub(crate) use registry::Registry;
pub(crate) use spelling::SpellingCheck;
pub use templates::IssuerTemplate;
use templates::LearnedState;
pub(crate) use templates::{Factory, Template};

/// Callers wait this much longer than a refresh's deadline, because a node may have died holding the fetch lock.
const LOCK_GRACE: Duration = Duration::from_millis(1_500);
/// Enough for two fetches, and short enough that a forged sign-out holds no request for long.
const REPLACED_KEY_TIMEOUT: Duration = Duration::from_secs(2);
/// The background task wakes at least this often, because the node's clock can run differently from tokio's timers.
const MAX_SLEEP: Duration = Duration::from_secs(1);
const KEY_STORE_RETRY_DELAY: Duration = Duration::from_secs(30);
/// For the argument `may_query_owners`: the refresh may request the JWKS from the issuer's owners.
const MAY_QUERY_OWNERS: bool = true;

/// An issuer that is configured, or learned through an [`IssuerTemplate`].
#[derive(Debug)]
pub(crate) struct Issuer {
    pub(crate) url: Arc<str>,
    pub(crate) claims: ClaimNames,
    /// `None` if the node installs the keys itself, so that there are no refreshes.
    source: Option<Arc<dyn KeySource>>,
    limits: KeySetLimits,
    /// The state machine that decides when to refresh the JWKS, and for how long to trust it.
    machine: Mutex<KeyMachine>,
    current: ArcSwapOption<Keys>,
    /// This node's own count of changes to the JWKS, unlike the cluster-wide generation. 0 if there is no JWKS.
    jwks_version: AtomicU64,
    /// Until when the current JWKS is trusted, in nanoseconds of the monotonic clock.
    trusted_until: AtomicU64,
    completed: watch::Sender<CompletedRefresh>,
    /// The error of the last refresh, if it failed.
    last_error: Mutex<Option<UpstreamError>>,
    pub(crate) spelling: SpellingCheck,
    /// Wakes the background task when its next timeout may have changed.
    schedule_changed: Notify,
    /// The highest `iat` of the accepted tokens.
    highest_iat: AtomicU64,
    /// When an accepted token last showed that the application's clock is ahead.
    seen_ahead_at: Mutex<Option<Moment>>,
    /// The generation and keys of the last JWKS that was rejected because its sender's clock differs from this node's.
    skewed_jwks: Mutex<Option<(u64, Arc<KeySet>)>>,
    /// The hashed IDs of this issuer's entries in L2 and in the revocation table.
    names: IssuerNames,
    /// Whether the current JWKS came from another node before this node knew the newest generation.
    is_provisional: AtomicBool,
    /// Lets a verdict reach the node through its issuer.
    node: Weak<Node>,
    /// Whether the JWKS verifies only logout tokens, and no access tokens.
    is_for_logout_only: bool,
    /// `None` for a configured issuer.
    learned: Option<LearnedState>,
    /// Whether the node has removed this learned issuer.
    is_retired: AtomicBool,
    /// Limits the concurrent JWKS requests from other nodes.
    request_slots: Arc<Semaphore>,
}

/// The sequence number, which starts at 1, and the outcome of a completed refresh.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CompletedRefresh {
    number: u64,
    /// Whether the JWKS was fetched after the refresh began. If it then lacks a key, the issuer does not have that key.
    proves_absence: bool,
}

impl Issuer {
    pub(crate) fn new(
        url: &str,
        source: Option<Arc<dyn KeySource>>,
        policy: KeyPolicy,
        now: Moment,
        node: &Arc<Node>,
    ) -> Self {
        Self {
            url: url.into(),
            claims: ClaimNames::default(),
            source,
            limits: KeySetLimits::default(),
            machine: Mutex::new(KeyMachine::new(policy, now)),
            current: ArcSwapOption::empty(),
            jwks_version: AtomicU64::new(0),
            trusted_until: AtomicU64::new(0),
            completed: watch::Sender::default(),
            last_error: Mutex::new(None),
            spelling: SpellingCheck::default(),
            schedule_changed: Notify::new(),
            highest_iat: AtomicU64::new(0),
            seen_ahead_at: Mutex::default(),
            skewed_jwks: Mutex::default(),
            names: IssuerNames::new(&node.codec.namer, url),
            is_provisional: AtomicBool::new(false),
            node: Arc::downgrade(node),
            is_for_logout_only: false,
            learned: None,
            is_retired: AtomicBool::new(false),
            request_slots: Arc::new(Semaphore::new(refresh::MAX_REQUESTS_PER_ISSUER)),
        }
    }

    pub(crate) fn with_claims(mut self, claims: &ClaimNames) -> Self {
        self.claims = claims.clone();
        self
    }

    pub(crate) fn for_logout_only(mut self) -> Self {
        self.is_for_logout_only = true;
        self
    }

    /// Marks the issuer as removed. Its verdicts become invalid, because no refresh would detect a removed key.
    fn retire(&self) {
        self.is_retired.store(true, Ordering::SeqCst);
        self.trusted_until.store(0, Ordering::SeqCst);
        if let Some(node) = self.node() {
            self.register_clock(&node);
        }
    }

    fn last_error(&self) -> UpstreamError {
        let error = self.last_error.lock().clone();
        error.unwrap_or_else(|| {
            UpstreamError::new(UpstreamFault::INVALID_RESPONSE, "the issuer returned no usable JWKS")
        })
    }

    pub(crate) fn trusted_keys(&self, now: Moment) -> Option<Arc<Keys>> {
        self.is_trusted(now).then(|| self.current.load_full()).flatten()
    }

    pub(crate) fn is_trusted(&self, now: Moment) -> bool {
        now < self.trusted_until()
    }

    /// The current JWKS, even if it is not trusted.
    pub(crate) fn current_keys(&self) -> Option<Arc<Keys>> {
        self.current.load_full()
    }

    pub(crate) fn trusted_until(&self) -> Moment {
        Moment::from_nanos(self.trusted_until.load(Ordering::Acquire))
    }

    /// Whether a timer refreshes the JWKS. Otherwise only a request does.
    pub(crate) fn refreshes_ahead(&self) -> bool {
        self.machine.lock().policy().refresh_ahead_percent > 0
    }

    /// Reports each completed refresh, after its JWKS is installed.
    pub(crate) fn refreshes(&self) -> watch::Receiver<CompletedRefresh> {
        self.completed.subscribe()
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.upgrade()
    }

    pub(crate) fn jwks_version(&self) -> u64 {
        self.jwks_version.load(Ordering::Acquire)
    }

    /// The keyed hash under which the generations of this issuer's JWKS are stored in the revocation table.
    pub(crate) const fn scope(&self) -> ScopeId {
        self.names.scope
    }

    /// Returns the trusted JWKS and records its use, which may start a refresh. Waits if there is no trusted JWKS.
    pub(crate) async fn use_keys(self: &Arc<Self>, node: &Arc<Node>) -> Result<Arc<Keys>, VerifyError> {
        let now = node.monotonic_now();
        let Some(keys) = self.trusted_keys(now) else {
            return self.await_keys(node).await;
        };
        if !self.has_source() {
            return Ok(keys);
        }
        let due_refresh = self.machine.lock().record_use(now);
        if let Some(refresh) = due_refresh {
            self.spawn_refresh(node, refresh, MAY_QUERY_OWNERS);
        }
        Ok(keys)
    }

    pub(crate) async fn await_keys(self: &Arc<Self>, node: &Arc<Node>) -> Result<Arc<Keys>, VerifyError> {
        let completed = self
            .await_refresh(node, 0, MAY_QUERY_OWNERS, |machine, now| machine.want_jwks(now))
            .await;
        match self.trusted_keys(node.monotonic_now()) {
            Some(keys) => Ok(keys),
            None => Err(completed
                .err()
                .unwrap_or_else(|| self.unavailable_error(node, Duration::ZERO))),
        }
    }

    /// Waits for a trusted JWKS for which `has_key` is true, meaning that it contains the key `kid`.
    ///
    /// Only a fetch that begins after this call proves that the issuer does not have the key. An earlier fetch may have
    /// read the JWKS before a rotation.
    pub(crate) async fn await_key(
        self: &Arc<Self>,
        node: &Arc<Node>,
        kid: &str,
        may_query_owners: bool,
        has_key: impl Fn(&KeySet) -> bool,
    ) -> Result<Arc<Keys>, VerifyError> {
        let matching_keys = || {
            self.trusted_keys(node.monotonic_now())
                .filter(|keys| has_key(&keys.jwks))
        };
        let mut last_seen = 0;
        // Two attempts suffice: if the first joins a refresh that began before this call, the second gets a later one.
        for _ in 0..2 {
            if let Some(keys) = matching_keys() {
                return Ok(keys);
            }
            let want = |machine: &mut KeyMachine, now| self.want_kid(machine, now, kid);
            let completed = self.await_refresh(node, last_seen, may_query_owners, want).await;
            match (matching_keys(), completed) {
                (Some(keys), _) => return Ok(keys),
                (None, Err(error)) => return Err(error),
                (None, Ok(next)) if next.proves_absence => {
                    self.machine.lock().record_absent(node.monotonic_now(), kid);
                    return Err(VerifyError::UnknownKey);
                }
                (None, Ok(next)) => last_seen = next.number,
            }
        }
        Err(self.unavailable_error(node, Duration::ZERO))
    }

    /// Refreshes the JWKS at an operator's request.
    pub(crate) async fn refresh(self: &Arc<Self>, node: &Arc<Node>) -> Result<(), VerifyError> {
        let by_operator = true;
        self.await_new_refresh(node, MAY_QUERY_OWNERS, by_operator)
            .await
            .map(drop)
    }

    /// Waits for a refresh that begins after this call. With `by_operator`, earlier failures cause no backoff.
    async fn await_new_refresh(
        self: &Arc<Self>,
        node: &Arc<Node>,
        may_query_owners: bool,
        by_operator: bool,
    ) -> Result<CompletedRefresh, VerifyError> {
        let want = |machine: &mut KeyMachine, now| {
            if by_operator {
                machine.want_refresh_now(now)
            } else {
                machine.want_refresh(now)
            }
        };
        let completed = self.await_refresh(node, 0, may_query_owners, want).await?;
        if completed.proves_absence {
            return Ok(completed);
        }
        self.await_refresh(node, completed.number, may_query_owners, want).await
    }

    /// Starts or joins a refresh, as `want` decides, and waits for it to complete. `last_seen` is the number of a
    /// refresh that the caller has already waited for, or 0. Any later refresh has begun after the caller arrived.
    async fn await_refresh(
        self: &Arc<Self>,
        node: &Arc<Node>,
        last_seen: u64,
        may_query_owners: bool,
        want: impl FnOnce(&mut KeyMachine, Moment) -> CallerAction,
    ) -> Result<CompletedRefresh, VerifyError> {
        if !self.has_source() {
            return Ok(CompletedRefresh {
                number: 0,
                proves_absence: true,
            });
        }

        let mut completed = self.completed.subscribe();
        let (need, timeout) = {
            let mut machine = self.machine.lock();
            (
                want(&mut machine, node.monotonic_now()),
                machine.policy().deadline + LOCK_GRACE,
            )
        };

        let (number, begins_after_call) = match need {
            CallerAction::Absent => return Err(VerifyError::UnknownKey),
            CallerAction::RetryLater { retry_after } => return Err(self.unavailable_error(node, retry_after)),
            CallerAction::Fetch(refresh) => {
                self.spawn_refresh(node, refresh, may_query_owners);
                (refresh.number, true)
            }
            // Only a refresh that has not begun yet proves that a missing key does not exist.
            CallerAction::Wait { refresh, proves } => {
                // The machine may have rescheduled a planned refresh to an earlier time.
                self.schedule_changed.notify_one();
                (refresh, proves || (last_seen > 0 && refresh > last_seen))
            }
        };

        let result = tokio::time::timeout(timeout, completed.wait_for(|completed| completed.number >= number)).await;
        let Ok(Ok(completed)) = result.map(|completed| completed.map(|completed| *completed)) else {
            return Err(self.unavailable_error(node, Duration::ZERO));
        };
        if self.last_error.lock().is_some() {
            return Err(self.unavailable_error(node, Duration::ZERO));
        }
        Ok(CompletedRefresh {
            number: completed.number,
            proves_absence: completed.proves_absence && (begins_after_call || completed.number > number),
        })
    }

    /// Requests a JWKS with this `kid`. The fetches of an issuer on trial are charged to a separate budget, and
    /// refunded if no new fetch results.
    fn want_kid(&self, machine: &mut KeyMachine, now: Moment, kid: &str) -> CallerAction {
        let charge = match self.charge_trial_budget(now) {
            Ok(charge) => charge,
            Err(retry_after) => return CallerAction::RetryLater { retry_after },
        };
        let need = machine.want_kid(now, kid);
        if let Some(charge) = charge {
            charge.settle(match need {
                CallerAction::Fetch(refresh) => Some(refresh.number),
                CallerAction::Wait { refresh, proves: true } => Some(refresh),
                _ => None,
            });
        }
        need
    }

    /// Schedules a background refresh, because the issuer may have replaced a key and kept its `kid`. The caller does
    /// not wait for it: anyone can forge a signature.
    pub(crate) fn signature_failed(&self, now: Moment) {
        // One forged token for an invented issuer must not cost the template's budget two fetches.
        if !self.has_source() || self.on_trial() && self.machine.lock().is_recent(now) {
            return;
        }
        let Ok(charge) = self.charge_trial_budget(now) else {
            return;
        };
        let (refresh, is_due_earlier) = {
            let mut machine = self.machine.lock();
            let due = machine.poll_timeout();
            (machine.signature_failed(now), machine.poll_timeout() < due)
        };
        if let Some(charge) = charge {
            charge.settle(Some(refresh));
        }
        if is_due_earlier {
            self.schedule_changed.notify_one();
        }
    }

    /// Waits briefly for the refresh that a failed signature has just started, if any. Returns whether it has changed
    /// the keys. Only for sign-outs, which no one repeats after a rejection.
    pub(crate) async fn await_replaced_key(&self, now: Moment) -> bool {
        let jwks_version = self.jwks_version();
        let mut completed = self.refreshes();
        let is_refreshing = {
            let machine = self.machine.lock();
            machine.current_refresh().is_some() || machine.poll_timeout() <= now
        };
        if is_refreshing && self.has_source() {
            let _ = tokio::time::timeout(REPLACED_KEY_TIMEOUT, completed.changed()).await;
        }
        self.jwks_version() != jwks_version
    }

    /// The `kid` that triggered the last refresh. The refresh looks for this key in the JWKS of other nodes.
    fn wanted_kid(&self) -> Option<Box<str>> {
        self.machine.lock().wanted_kid().map(Into::into)
    }

    /// Waits for a trusted JWKS, however many refreshes fail.
    pub(crate) async fn wait_until_trusted(&self, node: &Node) {
        let mut completed = self.completed.subscribe();
        while !self.is_trusted(node.monotonic_now()) {
            // The sender lives as long as `self`.
            let _ = completed.changed().await;
        }
    }

    fn unavailable_error(&self, node: &Node, retry_after: Duration) -> VerifyError {
        let what = self.last_error.lock().as_ref().map_or_else(
            || "the rate limit for JWKS fetches for unknown keys is reached".to_owned(),
            |error| error.what.clone(),
        );
        let backoff = self.machine.lock().retry_at().since(node.monotonic_now());
        VerifyError::CouldNotAsk {
            what,
            retry_after: retry_after.max(backoff).max(Duration::from_secs(1)),
        }
    }

    /// Runs a refresh in its own task. The machine already considers it started.
    fn spawn_refresh(self: &Arc<Self>, node: &Arc<Node>, refresh: RefreshRequest, may_query_owners: bool) {
        let refresh = Refresh::new(self, node, refresh, may_query_owners);
        node.tasks.spawn(refresh.run());
    }

    /// Reports a completed refresh to the machine, then wakes the callers. Returns when the next refresh may begin.
    fn complete_refresh(
        &self,
        node: &Node,
        refresh: RefreshRequest,
        end: RefreshOutcome,
        proves_absence: bool,
        error: Option<UpstreamError>,
    ) -> Moment {
        let jitter = u32::from_ne_bytes(node.random());
        *self.last_error.lock() = error;
        let retry_at = {
            let mut machine = self.machine.lock();
            machine.record_outcome(node.monotonic_now(), end, jitter);
            self.trusted_until
                .store(machine.trusted_until().as_nanos(), Ordering::SeqCst);
            // Checked after the store, so that the store cannot undo a concurrent `retire`.
            if self.is_retired.load(Ordering::SeqCst) {
                self.trusted_until.store(0, Ordering::SeqCst);
            }
            machine.retry_at()
        };
        self.completed.send_replace(CompletedRefresh {
            number: refresh.number,
            proves_absence,
        });
        self.schedule_changed.notify_one();
        retry_at
    }

    /// Keeps the JWKS fresh until shutdown. The first fetch begins after `delay`, unless a caller needs it earlier.
    pub(crate) async fn keep_fresh(issuer: Weak<Self>, node: Arc<Node>, delay: Duration) {
        // Selects the revocation table's entries that announce this issuer's generations.
        let scopes = match issuer.upgrade() {
            Some(this) => TokenScopes::new(&node.codec.namer, &this.url, None, [(ScopeKind::KeySet, [].as_slice())]),
            None => return,
        };
        if let Some(this) = issuer.upgrade().filter(|_| !delay.is_zero()) {
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = this.schedule_changed.notified() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
        loop {
            // Subscribe before reading the state, so that no change is missed.
            let mut announcements = node.validity.wakes.listen(&scopes);
            let Some(this) = issuer.upgrade() else { return };
            let now = node.monotonic_now();
            let newest_generation = this.announced_generation(&node);
            let (refresh, next_tick) = {
                let mut machine = this.machine.lock();
                machine.record_announcement(now, newest_generation);
                (machine.tick(now), machine.poll_timeout())
            };
            if let Some(refresh) = refresh {
                this.spawn_refresh(&node, refresh, MAY_QUERY_OWNERS);
            }
            let sleep = next_tick.since(now).min(MAX_SLEEP);
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = this.schedule_changed.notified() => {}
                () = announcements.changed() => {}
                () = tokio::time::sleep(sleep.max(Duration::from_millis(5))) => {}
            }
        }
    }
}

/// An installed JWKS.
#[derive(Debug)]
pub(crate) struct Keys {
    pub(crate) jwks: Arc<KeySet>,
    /// This node's count of changes to the JWKS. Cached verdicts store it to detect such changes.
    pub(crate) jwks_version: u64,
    /// The JWKS as nodes share it: the document, its generation, and when it was fetched.
    pub(crate) shared: Arc<keys::JwksRecord>,
    source: Source,
    pub(crate) signers: Signers,
    /// See [`ParsedJwks::reused_kids`].
    reused_kids: Arc<[Arc<str>]>,
}

impl Keys {
    pub(crate) fn generation(&self) -> u64 {
        self.shared.generation
    }
}

/// A parsed JWKS that is not installed yet.
#[derive(Debug, Clone)]
struct ParsedJwks {
    jwks: Arc<KeySet>,
    shared: Arc<keys::JwksRecord>,
    /// The `kid`s that the issuer has reused for another key. The previous key was kept.
    reused_kids: Arc<[Arc<str>]>,
}

impl Issuer {
    fn parse(&self, shared: keys::JwksRecord) -> Result<ParsedJwks, KeySetError> {
        let mut jwks = KeySet::parse_for_issuer(&shared.document, &self.limits, &self.url)?;
        if self.has_local_keys() {
            jwks = jwks.with_unnamed_fallback();
        }
        let current = self
            .current_keys()
            .filter(|_| self.machine.lock().policy().refuse_changed_keys);
        let (jwks, reused_kids) = match current {
            // For each `kid` that now names another key, keeps the current key.
            Some(keys) => jwks.keeping(&keys.jwks),
            None => (jwks, Vec::new()),
        };
        Ok(ParsedJwks {
            jwks: Arc::new(jwks),
            shared: Arc::new(shared),
            reused_kids: reused_kids.into(),
        })
    }

    /// Makes a JWKS the current one. Returns whether the keys have changed.
    fn install(&self, node: &Node, parsed: &ParsedJwks, source: Source) -> bool {
        let current = self.current.load_full();
        let is_unchanged = current.as_ref().is_some_and(|keys| *keys.jwks == *parsed.jwks);
        let is_same_document = current
            .as_ref()
            .is_some_and(|keys| keys.shared.document == parsed.shared.document);
        for kid in parsed.reused_kids.iter().filter(|_| !is_same_document) {
            node.counters.keys_refused.add();
            tracing::error!(target: "authmesh::audit", issuer = &*self.url, kid = &**kid,
                "a new key reuses the kid of a known key; the new key is rejected, and the known key stays in use");
        }
        if !is_unchanged {
            self.log_changes(node, current.as_deref(), parsed);
        }
        let jwks_version = current.as_ref().map_or(0, |keys| keys.jwks_version) + u64::from(!is_unchanged);
        self.current.store(Some(Arc::new(Keys {
            jwks: match current {
                Some(keys) if is_unchanged => Arc::clone(&keys.jwks),
                _ => Arc::clone(&parsed.jwks),
            },
            jwks_version,
            shared: Arc::clone(&parsed.shared),
            source,
            signers: Signers::default(),
            reused_kids: Arc::clone(&parsed.reused_kids),
        })));
        // Stored after the JWKS, so that a reader of the new JWKS version finds the new JWKS.
        self.jwks_version.store(jwks_version, Ordering::Release);
        let is_from_issuer = source == Source::Issuer;
        self.is_provisional
            .store(!is_from_issuer && !node.was_coherent(), Ordering::Release);
        !is_unchanged
    }

    fn log_changes(&self, node: &Node, current: Option<&Keys>, parsed: &ParsedJwks) {
        for skipped in parsed.jwks.skipped() {
            node.counters.keys_skipped.add();
            if skipped.reason.exposes_secret() {
                tracing::error!(target: "authmesh::audit", issuer = &*self.url, index = skipped.index, reason = skipped.reason.to_string(),
                    "the issuer publishes secret key material; the key is not used");
            } else if !matches!(
                skipped.reason,
                SkipReason::UseNotSig | SkipReason::KeyOpsWithoutVerify | SkipReason::OtherTenant
            ) {
                // Keys for other purposes are normal: every Keycloak realm publishes an encryption key.
                tracing::warn!(
                    target: "authmesh::issuer",
                    issuer = &*self.url,
                    index = skipped.index,
                    reason = skipped.reason.to_string(),
                    "skipped an unusable key in the JWKS"
                );
            }
        }

        let generation = parsed.shared.generation;
        tracing::info!(
            target: "authmesh::issuer",
            issuer = &*self.url,
            generation,
            keys = parsed.jwks.len(),
            "the issuer has a new JWKS"
        );

        let Some(current) = current else { return };
        let name = |key: &VerificationKey| key.kid().map_or_else(|| "(none)".to_owned(), ToString::to_string);
        for key in parsed.jwks.difference(&current.jwks) {
            node.counters.keys_added.add();
            tracing::info!(target: "authmesh::audit", issuer = &*self.url, generation, kid = name(key), "a signing key was added");
        }
        for key in current.jwks.difference(&parsed.jwks) {
            node.counters.keys_removed.add();
            if key.kid().is_some() && parsed.jwks.iter().any(|other| other.kid() == key.kid()) {
                tracing::warn!(target: "authmesh::audit", issuer = &*self.url, generation, kid = name(key),
                    "a signing key was replaced by another key with the same kid; tokens signed by the old key are invalid");
            } else {
                tracing::warn!(target: "authmesh::audit", issuer = &*self.url, generation, kid = name(key),
                    "a signing key was removed; tokens signed by it are invalid");
                if let Some(kid) = key.kid() {
                    // Adds the `kid` to the negative cache: its removal is known, so its tokens need no further fetch.
                    self.machine.lock().record_absent(node.monotonic_now(), kid);
                }
            }
        }
    }

    /// The newest generation in the cluster, as far as this node knows. Local keys have their own generations.
    fn announced_generation(&self, node: &Node) -> u64 {
        if self.has_local_keys() {
            return 0;
        }
        let revocations = node.revocations();
        let generations = revocations
            .of_scope(self.names.scope)
            .map(|revocation| revocation.not_before);
        generations.max().unwrap_or(0)
    }

    /// Called when the node first becomes coherent, and so knows the newest generation. Stops trusting a JWKS from L2
    /// or another node if it has an older generation, because an attacker may have planted it.
    fn check_provisional(&self, node: &Node) {
        if !self.is_provisional.swap(false, Ordering::AcqRel) {
            return;
        }
        let announced = self.announced_generation(node);
        if self.current_keys().is_some_and(|keys| keys.generation() < announced) {
            self.trusted_until.store(0, Ordering::Release);
            tracing::error!(target: "authmesh::audit", issuer = &*self.url, stated = announced,
                "L2 had an outdated JWKS; it is not trusted");
        }
        self.machine.lock().record_announcement(node.monotonic_now(), announced);
        self.schedule_changed.notify_one();
    }
}

/// A signing key, and the generation of the JWKS in which it was found.
#[derive(Debug)]
pub(crate) struct Signer {
    pub(crate) key: KeyIdentity,
    pub(crate) generation: u64,
}

/// The keys of a JWKS that have signed tokens, one entry per key and algorithm. Verdicts share them to save memory.
#[derive(Debug, Default)]
pub(crate) struct Signers(Mutex<Vec<Arc<Signer>>>);

impl Signers {
    /// Returns the shared entry for a key and an algorithm, or `None` if the key does not support the algorithm.
    pub(crate) fn signer(&self, key: &VerificationKey, alg: Algorithm, generation: u64) -> Option<Arc<Signer>> {
        let key = key.identity(alg)?;
        let mut signers = self.0.lock();
        if let Some(signer) = signers
            .iter()
            .find(|signer| signer.key == key && signer.generation == generation)
        {
            return Some(Arc::clone(signer));
        }
        let signer = Arc::new(Signer { key, generation });
        signers.push(Arc::clone(&signer));
        Some(signer)
    }
}

/// The state of an issuer and its signing keys (JWKS).
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Issuer"))]
pub struct IssuerStatus {
    /// The issuer's `iss` value.
    pub issuer: String,
    /// Number of signing keys in the current JWKS.
    pub keys: usize,
    /// Keys in the JWKS that the node does not use, each with the reason.
    pub skipped: Vec<String>,
    /// The cluster-wide generation of the JWKS, which rises when its content changes. 0 if the node has no JWKS.
    pub generation: u64,
    /// Seconds since a node of the cluster fetched the JWKS from the issuer.
    pub age_seconds: Option<u64>,
    /// Where this node got the JWKS: `issuer`, `l2` or `member`. It is `local` for keys from the node's own
    /// configuration, which have no age and do not expire. `None` if the node has no JWKS.
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = ["issuer", "l2", "member", "local", null])))]
    pub source: Option<&'static str>,
    /// Whether the node currently trusts the JWKS.
    pub trusted: bool,
    /// Seconds for which the node will keep trusting the JWKS if the issuer is unavailable.
    pub trusted_seconds: u64,
    /// Number of failed refreshes since the last successful refresh.
    pub failures: u32,
    /// Whether the circuit breaker is open. After repeated failures, the node sends the issuer only test calls.
    pub circuit_open: bool,
    /// The most recent error.
    ///
    /// Hidden, but stable.
    #[doc(hidden)]
    pub trouble: Option<String>,
    /// The issuer template from which the node learned this issuer. `None` if the issuer is configured directly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// Whether the issuer was learned from a template, and the node has not seen a valid token from it yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub on_trial: bool,
}

impl IssuerStatus {
    /// The most recent error.
    #[must_use]
    #[doc(alias = "trouble")]
    pub fn last_error(&self) -> Option<&str> {
        self.trouble.as_deref()
    }
}

impl Issuer {
    pub(crate) fn status(&self, now: Moment) -> IssuerStatus {
        let machine = self.machine.lock();
        let keys = self.current.load_full();
        IssuerStatus {
            issuer: self.url.to_string(),
            keys: keys.as_ref().map_or(0, |keys| keys.jwks.len()),
            skipped: keys.as_ref().map_or_else(Vec::new, |keys| {
                keys.jwks
                    .skipped()
                    .iter()
                    .map(|key| format!("key {}: {}", key.index, key.reason))
                    .collect()
            }),
            generation: keys.as_ref().map_or(0, |keys| keys.generation()),
            age_seconds: machine.fetched_at().map(|at| now.since(at).as_secs()),
            source: keys.as_ref().map(|keys| match keys.source {
                _ if !self.has_source() => "local",
                Source::Issuer => "issuer",
                Source::L2 => "l2",
                Source::Member => "member",
            }),
            trusted: self.is_trusted(now),
            trusted_seconds: self.trusted_until().since(now).as_secs(),
            failures: machine.failures(),
            circuit_open: machine.is_breaker_open(),
            trouble: self.last_error.lock().as_ref().map(|error| error.what.clone()),
            template: self.learned.as_ref().map(|learned| learned.template_name.to_string()),
            on_trial: self.on_trial(),
        }
    }
}

/// A copy of an issuer's signing keys, from [`AuthMesh::keys`](crate::AuthMesh::keys).
#[derive(Clone)]
pub struct SigningKeys(pub(crate) Arc<Keys>);

impl SigningKeys {
    /// The public keys, ordered by `kid`. An issuer with a secret has none.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &VerificationKey> {
        self.0
            .jwks
            .iter()
            .filter(|key| key.key_type() != KeyType::Secret)
            .map(|key| &**key)
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// The key with this `kid`.
    #[must_use]
    pub fn get(&self, kid: &str) -> Option<&VerificationKey> {
        self.0.jwks.by_kid(kid).first().map(|key| &**key)
    }

    /// The cluster-wide generation of the JWKS. It increases when the JWKS changes.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.0.generation()
    }

    /// The keys as a JWK set (RFC 7517 section 5).
    #[must_use]
    pub fn to_jwks(&self) -> String {
        let keys: Vec<String> = self.iter().map(VerificationKey::to_jwk).collect();
        format!("{{\"keys\":[{}]}}", keys.join(","))
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Issuer {
    /// After each refresh, copies the public keys into a store that other programs read. Runs until shutdown.
    pub(crate) async fn copy_keys(issuer: Weak<Self>, node: Arc<Node>, store: Arc<dyn KeyStore>) {
        let Some(mut completed) = issuer.upgrade().map(|this| this.refreshes()) else {
            return;
        };
        let mut copied_keys = BTreeMap::new();
        loop {
            completed.mark_unchanged();
            let Some(this) = issuer.upgrade() else { return };
            let result = this.copy_keys_once(&node, &*store, &mut copied_keys).await;
            let error = result.err().map(|error| error.to_string());
            node.problems
                .set(node.now(), kinds::KEY_STORE_FAILING, Some(&this.url), error.as_deref());
            let pause = error.map_or(Duration::MAX, |_| KEY_STORE_RETRY_DELAY);
            drop(this);
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                changed = completed.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn copy_keys_once(
        &self,
        node: &Node,
        store: &dyn KeyStore,
        copied_keys: &mut BTreeMap<Arc<str>, Arc<VerificationKey>>,
    ) -> Result<(), PortError> {
        let now = node.monotonic_now();
        let Some(keys) = self.trusted_keys(now) else {
            return Ok(());
        };
        let lifetime = self.trusted_until().since(now);
        // The node that fetched the JWKS writes all keys. Other nodes only write missing and replaced keys.
        let has_fetched = keys.source == Source::Issuer;
        let mut current_keys = BTreeMap::new();
        for key in keys.jwks.iter() {
            let Some(kid) = key.kid().filter(|kid| !current_keys.contains_key(*kid)) else {
                continue;
            };
            let must_write = match copied_keys.get(kid) {
                _ if has_fetched => true,
                Some(copied) => copied != key,
                None => store.get(&self.url, kid).await?.is_none(),
            };
            if must_write {
                store.put(&self.url, kid, key.to_jwk(), lifetime).await?;
            }
            current_keys.insert(Arc::clone(kid), Arc::clone(key));
        }
        for removed_kid in copied_keys.keys().filter(|kid| !current_keys.contains_key(*kid)) {
            store.remove(&self.url, removed_kid).await?;
        }
        *copied_keys = current_keys;
        Ok(())
    }
}
