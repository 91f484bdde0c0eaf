//! Refreshes an issuer's keys: from L2, from another member, or from the issuer.
//!
//! A refresh always reports its end to the issuer's state machine and wakes the waiting callers, even after a panic or
//! at shutdown. If L2 fails, the refresh continues without L2.
//!
//! With L2, the node that holds the single-flight lock fetches the JWKS. It then replaces the lock with a fetch record.
//! Without L2, rendezvous hashing (Thaler and Ravishankar, 1998) ranks the members for each issuer, and the first ones
//! become its owners. A node only queries members that rank before it, so no two nodes wait for each other. If nodes
//! disagree about who is alive, there are more fetches.
//!
//! A node without a JWKS, with or without L2, asks random members for their cached JWKS.
//!
//! Local keys take no part in any of this. The node reads them from their source, and publishes nothing.

mod fetch;
mod l2;
mod members;

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::fill::Place;
use authmesh_proto::ident::Nonce;
use authmesh_proto::internal::Fetcher;
use authmesh_proto::keys::{
    self, Action, FetchOutcome, Input, KeyRefresh, KnownGenerations, LockOutcome, NoJwks, RefreshConfig,
    RefreshOutcome, RefreshRequest, SharedJwks, Source,
};
use authmesh_proto::time::Moment;
use tokio::time::Instant;
use tracing::{Instrument as _, Span};

use fetch::JwksResponse;
pub(super) use l2::IssuerNames;
use l2::{L2State, StoredJwks};
pub(super) use members::MAX_REQUESTS_PER_ISSUER;

use super::{Issuer, ParsedJwks};
use crate::base::error::upstream;
use crate::base::telemetry::{Empty, span};
use crate::cluster::node::Node;
use crate::jose::KeySet;
use crate::ports::{BoxFuture, GossipPeer, UpstreamError, UpstreamFault};

const MAX_SLEEP: Duration = Duration::from_secs(3_600);
/// How long the first refresh waits for the node to become coherent.
const COHERENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// One refresh. It executes the actions of its state machine, and feeds the results back to the machine.
pub(super) struct Refresh {
    issuer: Arc<Issuer>,
    node: Arc<Node>,
    request: RefreshRequest,
    config: RefreshConfig,
    machine: KeyRefresh,
    fetcher: Fetcher,
    owners: Vec<GossipPeer>,
    began: Instant,
    has_ended: bool,
    /// What the last read found in L2, for the compare-and-swap that replaces it.
    stored_jwks: StoredJwks,
    /// The place of the lock's channel in L2, from when this refresh took the lock. It changes when Redis loses writes
    /// or all of the channel's entries are invalidated. The fetch record carries this stamp, so such a change also
    /// invalidates the fetch record.
    lock_place: Option<Place>,
    /// The JWKS that each source has supplied. The machine picks the one to install.
    from_l2: Option<ParsedJwks>,
    from_member: Option<ParsedJwks>,
    from_issuer: Option<ParsedJwks>,
    error: Option<UpstreamError>,
    /// When the next refresh may begin. Set when this one ends.
    retry_at: Moment,
}

enum ActionResult {
    L2Read(Box<L2State>),
    /// The result of trying to take the lock.
    Lock(LockOutcome, Option<Place>),
    /// How long to wait if the cluster's rate limit for fetches is reached.
    BudgetDelay(Option<Duration>),
    /// Another node's lock has ended.
    LockGone,
    /// Another node's JWKS. The error holds the retry delay, if that node gave one.
    MemberJwks(Box<Result<(SharedJwks, ParsedJwks), NoJwks>>),
    Fetch(Box<Result<JwksResponse, UpstreamError>>),
    LockRenewed(bool),
    /// Whether the JWKS was stored in L2.
    Published(bool),
    NoInput,
}

impl Refresh {
    pub(super) fn new(issuer: &Arc<Issuer>, node: &Arc<Node>, request: RefreshRequest, fetcher: Fetcher) -> Self {
        let config = RefreshConfig::for_policy(issuer.machine.lock().policy());
        let (owners, machine) = plan(issuer, node, request, fetcher);
        Self {
            issuer: Arc::clone(issuer),
            node: Arc::clone(node),
            request,
            config,
            machine,
            fetcher,
            owners,
            began: Instant::now(),
            has_ended: false,
            stored_jwks: StoredJwks::default(),
            lock_place: None,
            from_l2: None,
            from_member: None,
            from_issuer: None,
            error: None,
            retry_at: Moment::ORIGIN,
        }
    }

    /// Runs the refresh, in a child span of the caller that started it.
    pub(super) fn run(mut self) -> impl Future<Output = ()> + Send {
        let span = span!(
            "authmesh.keys.trip",
            authmesh.issuer = self.issuer.label(),
            authmesh.end = Empty
        );
        let node = Arc::clone(&self.node);
        let task = async move {
            let refresh = async {
                self.wait_for_coherence().await;
                self.execute().await;
            };
            tokio::select! {
                () = refresh => {}
                () = node.tasks.shutdown.cancelled() => {}
            }
        };
        task.instrument(span)
    }

    /// Until the node is coherent, it serves no requests, cannot use L2, and may know neither its members nor the
    /// newest generation. Without this wait, every node of a starting cluster would call the issuer itself.
    async fn wait_for_coherence(&mut self) {
        if self.node.was_coherent() {
            return;
        }
        let mut coherent = self.node.validity.wakes.coherence();
        // After the wait, the refresh continues as in an outage.
        let _ = tokio::time::timeout(COHERENCE_TIMEOUT, coherent.wait_for(|coherent| *coherent)).await;
        (self.owners, self.machine) = plan(&self.issuer, &self.node, self.request, self.fetcher);
        self.began = Instant::now();
    }

    /// The time since the start of this refresh.
    fn now(&self) -> Moment {
        Moment::ORIGIN.plus(self.began.elapsed())
    }

    async fn execute(&mut self) {
        let mut work: Option<BoxFuture<'static, ActionResult>> = None;
        loop {
            while let Some(action) = self.machine.poll() {
                if let Some(next) = self.start_action(action) {
                    work = Some(next);
                }
            }
            if self.machine.is_over() && work.is_none() {
                return;
            }
            let wait = self.machine.poll_timeout().since(self.now()).min(MAX_SLEEP);
            tokio::select! {
                result = async { match work.as_mut() { Some(work) => work.await, None => std::future::pending().await } } => {
                    work = None;
                    let now = self.now();
                    if let Some(input) = self.on_result(result) {
                        self.machine.handle(now, input);
                    }
                }
                () = tokio::time::sleep(wait) => {
                    let now = self.now();
                    self.machine.tick(now);
                }
            }
        }
    }

    /// Executes an action immediately, or returns a future for it.
    fn start_action(&mut self, action: Action) -> Option<BoxFuture<'static, ActionResult>> {
        let issuer = Arc::clone(&self.issuer);
        let node = Arc::clone(&self.node);
        let nonce = self.machine.nonce();
        let lock_ttl = self.config.lock_ttl;

        Some(match action {
            // Reads the JWKS and the fetch record from L2.
            Action::ReadL2 => {
                let kid = issuer.wanted_kid();
                Box::pin(async move {
                    let has_key = move |jwks: &KeySet| kid.as_ref().is_some_and(|kid| jwks.contains_kid(kid));
                    ActionResult::L2Read(Box::new(issuer.read_l2(&node, &has_key).await))
                })
            }
            Action::AcquireLock(invalid_entry) => Box::pin(async move {
                let (outcome, place) = issuer.take_fetch_lock(&node, nonce, invalid_entry, lock_ttl).await;
                ActionResult::Lock(outcome, place)
            }),
            // The cluster shares one budget for unknown `kid`s.
            Action::ChargeBudget => {
                Box::pin(async move { ActionResult::BudgetDelay(issuer.charge_budget(&node).await) })
            }
            Action::WaitForLock(holder) => Box::pin(async move {
                // The lock and the fetch record share one L2 key. If waiting fails, the next read shows the lock's
                // state.
                node.l2.await_lock_end(issuer.names.fetch_record, holder).await;
                ActionResult::LockGone
            }),
            Action::AskOwner(owner) => {
                let member = self.owners.get(owner).cloned();
                let why = self.request.reason;
                let span = span!("authmesh.keys.ask", authmesh.issuer = issuer.label());
                let call = async move {
                    let response = match member {
                        Some(member) => issuer.request_from_owner(&node, &member, why).await,
                        None => Err(NoJwks::Unavailable),
                    };
                    ActionResult::MemberJwks(Box::new(response))
                };
                Box::pin(call.instrument(span))
            }
            // Asks random members for their cached JWKS.
            Action::SearchMembers => {
                Box::pin(async move { ActionResult::MemberJwks(Box::new(issuer.search(&node).await)) })
            }
            Action::FetchJwks { no_cache } => {
                // If the cause of the refresh calls for bypassing HTTP caches, a 304 response would be useless.
                let use_etag = !self.request.reason.no_cache();
                Box::pin(async move {
                    let fetch_result = issuer.fetch_timed(&node, no_cache, use_etag).await;
                    ActionResult::Fetch(Box::new(fetch_result))
                })
            }
            Action::RenewLock => {
                let renew = async move {
                    node.l2.renew_lock(issuer.names.fetch_record, nonce, lock_ttl).await;
                };
                self.node.tasks.spawn(renew.in_current_span());
                return None;
            }
            // Checks that this node still has the lock. Unlike `RenewLock`, it waits for the result.
            Action::CheckLock => Box::pin(async move {
                let is_renewed = node.l2.renew_lock(issuer.names.fetch_record, nonce, lock_ttl).await;
                ActionResult::LockRenewed(is_renewed)
            }),
            Action::UseJwks(source) => {
                self.install_from(source);
                return None;
            }
            Action::Finish { outcome, proof } => {
                self.finish(outcome, proof);
                return None;
            }
            Action::PublishJwks { .. } if issuer.has_local_keys() => Box::pin(async { ActionResult::Published(false) }),
            Action::PublishJwks { changed } => {
                let stored_jwks = std::mem::take(&mut self.stored_jwks);
                Box::pin(async move {
                    // Before the JWKS, so that a node that finds the JWKS also finds the issuer's clock.
                    issuer.share_clock(&node).await;
                    ActionResult::Published(issuer.publish(&node, changed, stored_jwks).await)
                })
            }
            // Replaces the lock with a fetch record, which keeps other nodes from fetching again until it expires.
            Action::RecordFetch { failed } => {
                let place = self.lock_place?;
                let ttl = if failed {
                    self.retry_at.since(node.monotonic_now())
                } else {
                    self.config.min_interval
                };
                Box::pin(async move {
                    let ttl = ttl.max(Duration::from_millis(1));
                    issuer.write_fetch_record(&node, nonce, place, failed, ttl).await;
                    ActionResult::NoInput
                })
            }
            Action::ReleaseLock => Box::pin(async move {
                node.l2.release_lock(issuer.names.fetch_record, nonce).await;
                ActionResult::NoInput
            }),
        })
    }

    fn on_result(&mut self, result: ActionResult) -> Option<Input> {
        Some(match result {
            ActionResult::L2Read(l2) => {
                self.stored_jwks = l2.stored;
                let (jwks, parsed) = l2.jwks.unzip();
                self.from_l2 = parsed;
                let jwks = jwks.map(|jwks| self.with_replaced_key(jwks));
                Input::L2Read {
                    jwks,
                    fetch_record: l2.fetch_record,
                }
            }
            ActionResult::Lock(outcome, place) => {
                self.lock_place = place.or(self.lock_place);
                Input::LockAttempted(outcome)
            }
            ActionResult::BudgetDelay(delay) => Input::BudgetCharged(delay),
            ActionResult::LockGone => Input::LockEnded,
            ActionResult::MemberJwks(response) => Input::MemberResponded((*response).map(|(jwks, parsed)| {
                self.from_member = Some(parsed);
                self.with_replaced_key(jwks)
            })),
            ActionResult::Fetch(fetch_result) => Input::Fetched(self.on_fetched(*fetch_result)),
            ActionResult::LockRenewed(has_lock) => Input::LockChecked(has_lock),
            ActionResult::Published(stored) => Input::Published(stored),
            ActionResult::NoInput => return None,
        })
    }

    /// After a failed signature, any later JWKS may have the wanted key.
    fn with_replaced_key(&self, mut jwks: SharedJwks) -> SharedJwks {
        jwks.has_kid |= jwks.newer && self.issuer.machine.lock().wanted_kid() == Some(keys::REPLACED_KID);
        jwks
    }

    /// Compares the result of a fetch with the current JWKS.
    fn on_fetched(&mut self, fetch_result: Result<JwksResponse, UpstreamError>) -> FetchOutcome {
        let node = &self.node;
        let response = match fetch_result {
            Ok(response) => response,
            Err(error) => {
                node.counters.key_fetches_failed.add();
                let error = upstream::describe_jwks_error(error);
                self.issuer.log_trial_failure(&error);
                let transient = matches!(error.fault, UpstreamFault::Unreachable | UpstreamFault::Timeout);
                let retry_after = error.retry_after;
                self.error = Some(error);

                let jitter = u32::from_ne_bytes(node.random());
                return FetchOutcome::Failed {
                    retry_after,
                    transient,
                    pause: self.issuer.machine.lock().policy().backoff(0, jitter),
                };
            }
        };

        node.counters.key_fetches_ok.add();
        let current = self.issuer.current_keys();
        let jwks = &response.parsed.jwks;
        let changed = current.as_ref().is_none_or(|keys| *keys.jwks != **jwks);
        tracing::debug!(target: "authmesh::issuer", issuer = &*self.issuer.url, changed, "refresh: fetched the JWKS");

        let keys_removed = current.is_some_and(|keys| keys.jwks.difference(jwks).next().is_some());
        // A newer generation was announced after the request, so this response may be outdated.
        let is_outdated = self.issuer.announced_generation(node) > response.announced;
        FetchOutcome::Succeeded {
            requested_at: response.sent_at,
            max_age: response.max_age,
            changed: self.assign_generation(&response),
            // Makes a second fetch confirm the JWKS, because an HTTP cache may have served an old one.
            needs_confirmation: keys_removed || is_outdated,
        }
    }

    /// Assigns a generation to a fetched JWKS. Returns whether it is new to the cluster.
    fn assign_generation(&mut self, response: &JwksResponse) -> bool {
        let current = self.issuer.current_keys();
        let skewed = self.issuer.skewed_jwks.lock().take();
        let from_l2 = self.from_l2.as_ref();
        let known = KnownGenerations {
            own: current.as_ref().map(|keys| (keys.generation(), &*keys.jwks)),
            announced: self.issuer.announced_generation(&self.node),
            stored: self.stored_jwks.generation,
            from_l2: from_l2.map(|parsed| (parsed.shared.generation, &*parsed.jwks)),
            skewed: skewed.as_ref().map(|(generation, jwks)| (*generation, &**jwks)),
        };
        let keys::AssignedGeneration { generation, is_new } = known.assign(&response.parsed.jwks);
        let shared = keys::JwksRecord {
            generation,
            ..(*response.parsed.shared).clone()
        };
        let shared = Arc::new(shared);
        let parsed = response.parsed.clone();
        self.from_issuer = Some(ParsedJwks { shared, ..parsed });
        is_new
    }

    fn install_from(&mut self, source: Source) {
        let parsed = match source {
            Source::L2 => &self.from_l2,
            Source::Member => &self.from_member,
            Source::Issuer => &self.from_issuer,
        };
        let Some(parsed) = parsed else { return };
        if source != Source::Issuer {
            self.node.counters.key_fetches_shared.add();
        }
        self.issuer.install(&self.node, parsed, source);
        if source != Source::Issuer && self.node.ports.has_log {
            let issuer = Arc::clone(&self.issuer);
            let node = Arc::clone(&self.node);
            self.node.tasks.spawn(async move { issuer.load_clock(&node).await });
        }
    }

    /// Reports the result to [`Issuer`]. Set `proves_absence` if the JWKS is so fresh that a `kid` it lacks does not
    /// exist.
    fn finish(&mut self, outcome: RefreshOutcome, proves_absence: bool) {
        self.has_ended = true;
        Span::current().record("authmesh.end", Self::outcome_label(&outcome));

        let (outcome, error) = match outcome {
            RefreshOutcome::Fetched {
                requested_at, max_age, ..
            } => {
                let generation = self.issuer.current_keys().map_or(0, |keys| keys.generation());
                let outcome = RefreshOutcome::Fetched {
                    requested_at,
                    max_age,
                    generation,
                };
                (outcome, None)
            }
            RefreshOutcome::Shared { .. } => (outcome, None),
            RefreshOutcome::Failed { .. } => (outcome, self.error.take()),
            RefreshOutcome::Skipped { retry_after, by_budget } => {
                self.node.counters.key_fetches_skipped.add();
                let what = "another node has just failed to fetch a usable JWKS from the issuer; see that node's log";
                let mut error = UpstreamError::new(UpstreamFault::Unreachable, what);
                error.retry_after = Some(retry_after);
                (outcome, (!by_budget).then_some(error))
            }
        };

        self.retry_at = self
            .issuer
            .complete_refresh(&self.node, self.request, outcome, proves_absence, error);
    }

    const fn outcome_label(outcome: &RefreshOutcome) -> &'static str {
        match outcome {
            RefreshOutcome::Fetched { .. } => "fetched",
            // Another node fetched the JWKS.
            RefreshOutcome::Shared { .. } => "taken",
            RefreshOutcome::Failed { .. } => "failed",
            // The issuer was not called, because of the rate limit or another node's recent failure.
            RefreshOutcome::Skipped { .. } => "refused",
        }
    }
}

/// Returns the owners that a refresh may ask, and its state machine.
fn plan(issuer: &Issuer, node: &Node, request: RefreshRequest, fetcher: Fetcher) -> (Vec<GossipPeer>, KeyRefresh) {
    let config = RefreshConfig::for_policy(issuer.machine.lock().policy());
    let is_shared = !issuer.has_local_keys();
    let owners = if is_shared && fetcher == Fetcher::Owners {
        issuer.owners(node)
    } else {
        Vec::new()
    };
    let nonce = Nonce(node.random());
    let has_l2 = is_shared && node.ports.has_log;
    let may_query_any_member = is_shared && node.gossip().is_some() && !issuer.is_trusted(node.monotonic_now());
    let owner_count = owners.len();
    let start = Moment::ORIGIN;
    let machine = KeyRefresh::with_search(config, request, nonce, owner_count, may_query_any_member, has_l2, start);
    (owners, machine)
}

impl Drop for Refresh {
    fn drop(&mut self) {
        if !self.has_ended {
            let error = UpstreamError::new(UpstreamFault::Unreachable, "the fetch was aborted");
            self.error = Some(error);
            let proves_absence = false;
            self.finish(RefreshOutcome::Failed { retry_after: None }, proves_absence);
        }
    }
}
