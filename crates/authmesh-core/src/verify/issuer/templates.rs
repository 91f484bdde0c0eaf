//! A *template* is a URL pattern for many issuers, such as the tenants of a provider. A *learned issuer* is one that
//! the node added because a token's `iss` matched a template.
//!
//! Anyone can write a token that names a matching issuer, so an issuer is *on trial* until one of its tokens has been
//! verified. Issuers on trial share one budget for JWKS fetches, and are removed if no valid token arrives soon. They
//! never evict a verified issuer.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_proto::keys::KeyPolicy;
use authmesh_proto::time::Moment;
use authmesh_proto::token_bucket::TokenBucket;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::pattern::Pattern;
use super::{Issuer, Keys, Registry};
use crate::base::error::{BuildError, VerifyError};
use crate::base::limits;
use crate::cluster::node::Node;
use crate::ports::{KeySource, UpstreamError};
use crate::verify::policy::ClaimNames;

/// A pattern for issuers that are not known in advance, such as the tenants of a provider. See
/// [`Builder::issuer_template`](crate::Builder::issuer_template).
///
/// In `https://login.example.com/{tenant}/v2.0`, each parameter in braces replaces one whole segment of the path
/// (`[A-Za-z0-9._-]`, 1 to 128 bytes, neither `.` nor `..`) or one whole label of the host (`[a-z0-9-]`, 1 to 63 bytes,
/// no hyphen at either end). The scheme is `https` or `http`: only the key source makes requests. The port and the last
/// two labels of the host have no parameters. `iss` is compared byte by byte, without any normalization.
///
/// ```
/// # use authmesh_core as authmesh;
/// use authmesh::IssuerTemplate;
///
/// let customers = IssuerTemplate::new("https://login.example.com/{tenant}/v2.0").allow("tenant", ["acme", "globex"]);
/// assert_eq!(customers.pattern(), "https://login.example.com/{tenant}/v2.0");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerTemplate {
    pub(super) pattern: String,
    pub(super) allowed: BTreeMap<String, BTreeSet<String>>,
    pub(super) max_issuers: usize,
    /// The rate limit of [`IssuerTemplate::first_fetch_limit`]: a burst, and the period in which one fetch is added.
    pub(super) burst: u32,
    pub(super) period: Duration,
    pub(super) failure_delay: Duration,
}

impl IssuerTemplate {
    /// Creates a template with this pattern.
    #[must_use]
    pub fn new(pattern: impl Into<String>) -> Self {
        let [default_max_issuers, _maximum] = limits::LEARNED_ISSUERS;
        Self {
            pattern: pattern.into(),
            allowed: BTreeMap::new(),
            max_issuers: default_max_issuers,
            burst: 10,
            period: Duration::from_secs(10),
            failure_delay: Duration::from_secs(30),
        }
    }

    /// The allowed values of a parameter. Default: all.
    #[must_use]
    pub fn allow<S: Into<String>>(mut self, parameter: impl Into<String>, values: impl IntoIterator<Item = S>) -> Self {
        let values = values.into_iter().map(Into::into).collect();
        self.allowed.insert(parameter.into(), values);
        self
    }

    /// The maximum number of learned issuers, 8 to 4,096. A sixteenth of the slots, and at least one, is reserved for
    /// issuers that have had no valid token yet. Default: 256.
    #[must_use]
    pub fn max_issuers(mut self, issuers: usize) -> Self {
        self.max_issuers = issuers;
        self
    }

    /// Rate-limits JWKS fetches for issuers that have had no valid token yet: `burst` fetches, and one more per
    /// `period`. An issuer's first valid token refunds one fetch. Default: 10, and 10 s.
    #[must_use]
    pub fn first_fetch_limit(mut self, burst: u32, period: Duration) -> Self {
        self.burst = burst;
        self.period = period;
        self
    }

    /// How long to wait after a failed first fetch of an issuer. Default: 30 s.
    #[must_use]
    pub fn retry_delay(mut self, time: Duration) -> Self {
        self.failure_delay = time;
        self
    }

    /// The pattern: the name of the template in policies.
    #[must_use]
    pub fn pattern(&self) -> &str {
        &self.pattern
    }
}

impl From<&str> for IssuerTemplate {
    fn from(pattern: &str) -> Self {
        Self::new(pattern)
    }
}

impl From<String> for IssuerTemplate {
    fn from(pattern: String) -> Self {
        Self::new(pattern)
    }
}

/// Makes the JWKS client of an issuer that matches a template.
pub(crate) type Factory = Box<dyn Fn(&str) -> Result<Arc<dyn KeySource>, UpstreamError> + Send + Sync>;

/// How long an issuer stays on trial after its JWKS was fetched. This is less than half of the shortest default
/// JWKS refresh interval, so that unused issuers are removed before their next refresh.
const TRIAL_PERIOD: Duration = Duration::from_secs(10);
/// A verified issuer is removed if its keys are not trusted and it has had no correctly signed token for this long.
const MAX_IDLE_TIME: Duration = Duration::from_secs(3_600);
const MAX_REMEMBERED_FAILURES: usize = 1024;
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// A template, and the issuers that were learned by it.
pub(crate) struct Template {
    name: Arc<str>,
    pattern: Pattern,
    factory: Factory,
    key_policy: KeyPolicy,
    claims: ClaimNames,
    max_issuers: usize,
    failure_delay: Duration,
    state: Mutex<TemplateState>,
}

struct TemplateState {
    issuers: HashMap<Arc<str>, LearnedIssuer>,
    /// The issuers whose first fetch has failed recently.
    failures: HashMap<Box<str>, FetchFailure>,
    /// The rate limit for the fetches of all issuers on trial.
    budget: TokenBucket,
    /// The node's list of all issuers, to which learned ones are added.
    registry: Arc<Registry>,
}

struct LearnedIssuer {
    issuer: Arc<Issuer>,
    /// Stops the issuer's background task.
    cancel: CancellationToken,
}

struct FetchFailure {
    retry_at: Moment,
    message: String,
}

/// The state that only a learned issuer has.
#[derive(Debug)]
pub(super) struct LearnedState {
    template: Weak<Template>,
    pub(super) template_name: Arc<str>,
    is_verified: AtomicBool,
    /// When the issuer's last token arrived, in monotonic nanoseconds. After the trial, only valid tokens count.
    last_used: AtomicU64,
    /// The sequence number of the last JWKS refresh that was charged to the budget.
    last_charged: AtomicU64,
}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Template")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl Template {
    /// # Errors
    /// When the pattern or a setting is invalid.
    pub(crate) fn new(
        template: &IssuerTemplate,
        factory: Factory,
        key_policy: KeyPolicy,
        claims: &ClaimNames,
        registry: &Arc<Registry>,
    ) -> Result<Arc<Self>, BuildError> {
        let pattern = template.compile()?;
        key_policy.check().map_err(|conflict| {
            let problem = format!("{}: {}", template.pattern(), conflict.problem);
            BuildError::new(conflict.setting, problem)
        })?;
        Ok(Arc::new(Self {
            name: template.pattern().into(),
            pattern,
            factory,
            key_policy,
            claims: claims.clone(),
            max_issuers: template.max_issuers,
            failure_delay: template.failure_delay,
            state: Mutex::new(TemplateState {
                issuers: HashMap::new(),
                failures: HashMap::new(),
                budget: TokenBucket::new(template.burst, template.period),
                registry: Arc::clone(registry),
            }),
        }))
    }

    /// The pattern, which is the template's name in policies.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn claims(&self) -> &ClaimNames {
        &self.claims
    }

    pub(crate) fn matches(&self, issuer: &str) -> bool {
        self.pattern.matches(issuer)
    }

    pub(crate) fn to_regex(&self) -> String {
        self.pattern.to_regex()
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.pattern.overlaps(&other.pattern)
    }

    pub(crate) fn find_learned(&self, issuer: &str) -> Option<Arc<Issuer>> {
        let state = self.state.lock();
        state.issuers.get(issuer).map(|entry| Arc::clone(&entry.issuer))
    }

    /// All learned issuers, ordered by name.
    pub(crate) fn all(&self) -> Vec<Arc<Issuer>> {
        let state = self.state.lock();
        let mut issuers: Vec<_> = state.issuers.values().map(|entry| Arc::clone(&entry.issuer)).collect();
        issuers.sort_by_key(|issuer| Arc::clone(&issuer.url));
        issuers
    }

    /// Learns a matching issuer. Its first fetch begins when a caller needs its keys.
    ///
    /// # Errors
    /// [`VerifyError::CouldNotAsk`]: the budget is spent, the issuer has recently failed, or the factory failed.
    pub(crate) fn learn(self: &Arc<Self>, node: &Arc<Node>, issuer: &str) -> Result<Arc<Issuer>, VerifyError> {
        let now = node.monotonic_now();
        {
            let mut state = self.state.lock();
            if let Some(entry) = state.issuers.get(issuer) {
                entry.issuer.record_use(now);
                return Ok(Arc::clone(&entry.issuer));
            }
            if let Some(failure) = state.failures.get(issuer).filter(|failure| now < failure.retry_at) {
                return Err(VerifyError::CouldNotAsk {
                    what: failure.message.clone(),
                    retry_after: failure.retry_at.since(now).max(Duration::from_secs(1)),
                });
            }
            if let Err(retry_after) = state.budget.take(now) {
                node.counters.issuers_refused.add();
                return Err(VerifyError::CouldNotAsk {
                    what: "the rate limit for new issuers is reached".to_owned(),
                    retry_after: retry_after.max(Duration::from_secs(1)),
                });
            }
        }

        // The factory is the application's code, which must not run under the lock.
        let source = (self.factory)(issuer).map_err(|error| {
            let retry_after = self.remember_failure(&mut self.state.lock(), now, issuer, &error);
            node.counters.issuers_failed.add();
            VerifyError::CouldNotAsk {
                what: error.what,
                retry_after,
            }
        })?;

        let mut state = self.state.lock();
        if let Some(issuer) = state.issuers.get(issuer).map(|entry| Arc::clone(&entry.issuer)) {
            // Another caller has learned the issuer meanwhile, and was charged for it.
            state.budget.refund();
            return Ok(issuer);
        }
        if state.issuers.len() >= self.max_issuers {
            // At least one issuer is on trial, because `promote` reserves slots for them.
            state.evict(node, Issuer::on_trial);
        }

        let learned = LearnedState {
            template: Arc::downgrade(self),
            template_name: Arc::clone(&self.name),
            is_verified: AtomicBool::new(false),
            last_used: AtomicU64::new(now.as_nanos()),
            last_charged: AtomicU64::new(0),
        };
        let mut issuer = Issuer::new(issuer, Some(source), self.key_policy, now, node).with_claims(&self.claims);
        issuer.learned = Some(learned);
        let issuer = Arc::new(issuer);

        let cancel = node.tasks.shutdown.child_token();
        let entry = LearnedIssuer {
            issuer: Arc::clone(&issuer),
            cancel: cancel.clone(),
        };
        state.issuers.insert(Arc::clone(&issuer.url), entry);
        state.registry.add(&issuer);
        drop(state);

        node.counters.issuers_learned.add();
        let template = Arc::downgrade(self);
        let learned = Arc::downgrade(&issuer);
        node.tasks
            .spawn(maintain_issuer(template, learned, Arc::clone(node), cancel));
        Ok(issuer)
    }

    /// Called after an issuer's first valid token. Refunds one fetch. Evicts another verified issuer if that is needed
    /// to keep [`trial_slots`] of the `max_issuers` places available for issuers on trial. Without the refund, 200 real
    /// tenants would need half an hour to load after a restart.
    fn promote(&self, node: &Node, issuer: &Issuer) {
        let mut state = self.state.lock();
        if !state.has(issuer) {
            return;
        }
        state.budget.refund();
        let verified_count = state.issuers.values().filter(|entry| !entry.issuer.on_trial()).count();
        if verified_count > self.max_issuers - trial_slots(self.max_issuers) {
            state.evict(node, |other| !other.on_trial() && !std::ptr::eq(other, issuer));
        }
    }

    /// Removes an issuer on trial whose first fetch failed, or that had no valid token in time.
    fn remove_if_on_trial(&self, node: &Node, issuer: &Issuer, failure: Option<&UpstreamError>) {
        let mut state = self.state.lock();
        // A valid token ends the trial before `promote` takes this lock, so a verified issuer is never removed here.
        if !issuer.on_trial() || !state.has(issuer) {
            return;
        }
        if let Some(error) = failure {
            self.remember_failure(&mut state, node.monotonic_now(), &issuer.url, error);
            node.counters.issuers_failed.add();
        }
        state.remove(&Arc::clone(&issuer.url));
    }

    /// Removes an issuer that is gone, such as a former customer's tenant. Otherwise its refreshes would fail forever.
    fn remove_if_idle(&self, node: &Node, issuer: &Issuer) {
        let now = node.monotonic_now();
        let mut state = self.state.lock();
        let is_unused = now.since(Moment::from_nanos(issuer.last_used())) >= MAX_IDLE_TIME;
        if is_unused && !issuer.is_trusted(now) && state.has(issuer) {
            tracing::info!(
                target: "authmesh::issuer",
                issuer = &*issuer.url,
                "removed a learned issuer: its keys have been unavailable for too long, and its tokens are not in use"
            );
            state.remove(&Arc::clone(&issuer.url));
        }
    }

    /// Returns the retry delay. If `failures` is full, the failure is not stored, but the budget still limits retries.
    fn remember_failure(
        &self,
        state: &mut TemplateState,
        now: Moment,
        issuer: &str,
        error: &UpstreamError,
    ) -> Duration {
        let retry_after = error.retry_after.unwrap_or_default().min(MAX_RETRY_AFTER);
        let delay = self.failure_delay.max(retry_after);
        if state.failures.len() >= MAX_REMEMBERED_FAILURES {
            state.failures.retain(|_, failure| now < failure.retry_at);
        }
        if state.failures.len() < MAX_REMEMBERED_FAILURES {
            let failure = FetchFailure {
                retry_at: now.plus(delay),
                message: error.what.clone(),
            };
            state.failures.insert(issuer.into(), failure);
        }
        delay.max(Duration::from_secs(1))
    }
}

impl TemplateState {
    /// Whether this instance of the issuer is the one registered under its URL.
    fn has(&self, issuer: &Issuer) -> bool {
        let entry = self.issuers.get(&issuer.url);
        entry.is_some_and(|entry| std::ptr::eq(&*entry.issuer, issuer))
    }

    /// Removes the least recently used issuer for which `is_evictable` is true.
    fn evict(&mut self, node: &Node, is_evictable: impl Fn(&Issuer) -> bool) {
        let oldest = self
            .issuers
            .values()
            .filter(|entry| is_evictable(&entry.issuer))
            .min_by_key(|entry| entry.issuer.last_used());
        if let Some(oldest) = oldest.map(|entry| Arc::clone(&entry.issuer.url)) {
            node.counters.issuers_evicted.add();
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, issuer: &Arc<str>) {
        if let Some(entry) = self.issuers.remove(issuer) {
            entry.cancel.cancel();
            entry.issuer.retire();
            self.registry.remove(&entry.issuer);
        }
    }
}

/// The number of slots that are reserved for issuers on trial.
const fn trial_slots(max_issuers: usize) -> usize {
    max_issuers.div_ceil(16)
}

/// The background task of a learned issuer: refreshes its JWKS, and removes the issuer if it fails its trial or becomes
/// idle. The task does not keep the issuer alive.
async fn maintain_issuer(template: Weak<Template>, issuer: Weak<Issuer>, node: Arc<Node>, cancel: CancellationToken) {
    let removal = async {
        let Some(mut refreshes) = issuer.upgrade().map(|issuer| issuer.refreshes()) else {
            return;
        };
        // Waits for the first JWKS fetch. `Err`: the issuer is gone.
        if refreshes.wait_for(|completed| completed.number > 0).await.is_err() {
            return;
        }
        let has_keys = issuer
            .upgrade()
            .is_some_and(|issuer| issuer.is_trusted(node.monotonic_now()));
        if has_keys {
            tokio::time::sleep(TRIAL_PERIOD).await;
        }
        let upgrade_both = || template.upgrade().zip(issuer.upgrade());
        let Some((parent, learned)) = upgrade_both() else {
            return;
        };
        let failure = (!has_keys).then(|| learned.last_error());
        parent.remove_if_on_trial(&node, &learned, failure.as_ref());
        drop((parent, learned));
        while refreshes.changed().await.is_ok() {
            let Some((parent, learned)) = upgrade_both() else {
                return;
            };
            parent.remove_if_idle(&node, &learned);
        }
    };
    tokio::select! {
        () = cancel.cancelled() => {}
        () = Issuer::keep_fresh(Weak::clone(&issuer), Arc::clone(&node), Duration::ZERO) => {}
        () = removal => {}
    }
}

impl Issuer {
    /// Whether the issuer was learned and has had no valid token yet.
    pub(crate) fn on_trial(&self) -> bool {
        let learned = self.learned.as_ref();
        learned.is_some_and(|learned| !learned.is_verified.load(Ordering::Acquire))
    }

    /// Ends the trial of a learned issuer, and updates its `last_used`.
    pub(crate) fn record_valid_token(&self, node: &Node) {
        self.spelling.confirm();
        let Some(learned) = &self.learned else { return };
        learned
            .last_used
            .store(node.monotonic_now().as_nanos(), Ordering::Relaxed);
        if !learned.is_verified.swap(true, Ordering::AcqRel)
            && let Some(template) = learned.template.upgrade()
        {
            template.promote(node, self);
            self.register_clock(node);
        }
    }

    /// Updates `last_used` of an issuer on trial. Called for unverified tokens with its `iss`.
    fn record_use(&self, now: Moment) {
        if let Some(learned) = self.learned.as_ref().filter(|_| self.on_trial()) {
            learned.last_used.store(now.as_nanos(), Ordering::Relaxed);
        }
    }

    /// Called when a token fails for lack of trusted keys. If the issuer's last JWKS verifies the token, updates
    /// `last_used`, so that the issuer is not removed as idle during an outage.
    pub(crate) fn record_use_if_genuine(&self, now: Moment, is_genuine: impl FnOnce(&Keys) -> bool) {
        if let Some(learned) = &self.learned
            && self.current_keys().is_some_and(|keys| is_genuine(&keys))
        {
            learned.last_used.store(now.as_nanos(), Ordering::Relaxed);
        }
    }

    fn last_used(&self) -> u64 {
        let learned = self.learned.as_ref();
        learned.map_or(0, |learned| learned.last_used.load(Ordering::Relaxed))
    }

    /// Charges a refresh for an unknown `kid` to the template's budget, if the issuer is on trial. The issuer's own
    /// budget would not limit anything, since anyone can invent more issuers. The error is the time to wait.
    pub(super) fn charge_trial_budget(&self, now: Moment) -> Result<Option<BudgetCharge<'_>>, Duration> {
        let Some(learned) = self.learned.as_ref().filter(|_| self.on_trial()) else {
            return Ok(None);
        };
        let Some(template) = learned.template.upgrade() else {
            return Ok(None);
        };
        template.state.lock().budget.take(now)?;
        Ok(Some(BudgetCharge { learned, template }))
    }
}

/// One fetch that was deducted from the budget in advance, before it is known whether a refresh will run.
pub(super) struct BudgetCharge<'a> {
    learned: &'a LearnedState,
    template: Arc<Template>,
}

impl BudgetCharge<'_> {
    /// Refunds the charge if no refresh will run (`None`), or if the refresh with this number was already charged.
    pub(super) fn settle(self, refresh: Option<u64>) {
        let is_new =
            refresh.is_some_and(|refresh| self.learned.last_charged.swap(refresh, Ordering::AcqRel) != refresh);
        if !is_new {
            self.template.state.lock().budget.refund();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_capacity_is_reserved_for_issuers_on_trial() {
        assert_eq!([8, 16, 17, 256, 4096].map(trial_slots), [1, 1, 2, 16, 256]);
    }
}
