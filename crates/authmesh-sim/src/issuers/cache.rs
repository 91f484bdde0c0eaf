//! One node's JWKS cache for one issuer. It drives the state machine and its refreshes as the SDK does.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::ident::{Nonce, Origin};
use authmesh_proto::internal::Fetcher;
use authmesh_proto::keys::{
    Action, AssignedGeneration, FetchOutcome, FetchRecord, FetchState, Input, JwksRecord, KeyMachine, KeyPolicy,
    KeyRefresh, KnownGenerations, NoJwks, REPLACED_KID, RefreshConfig, RefreshReason, RefreshRequest, SharedJwks,
    Source,
};
use authmesh_proto::time::{Moment, Now, Unix};

use super::callers::{Caller, MemberRequest, MemberResponse};
use super::issuer::{FetchRequest, FetchResult, Key, Kid, etag};
use super::limits::MAX_SKEW;
use super::rules::KeyControl;
use super::store::{KeyOp, Reply};
use super::{KeyEvent, KeyWorld};
use crate::clock::{MS, Nanos, SECOND};

const MEMBER_TIMEOUT: Nanos = 6 * SECOND;
const MAX_SEARCHED_MEMBERS: usize = 32;

/// Identifies the JWKS cache of one issuer at one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CacheId {
    pub(super) node: usize,
    pub(super) issuer: usize,
}

/// Identifies an action of a refresh. Its result is ignored if a later action has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ActionId {
    pub(super) id: CacheId,
    /// How many times the node has started, so that a result from before a restart can be ignored.
    pub(super) run: u64,
    /// The numbers of the refresh, and of the action within the refresh.
    refresh: u64,
    action: u64,
}

#[derive(Debug, Clone)]
pub(super) struct CachedJwks {
    /// The JWKS. Its `document` is just a sorted list of keys: two bytes of key ID, and two of index.
    pub(super) record: JwksRecord,
    /// When the request to the issuer was sent, by the simulation's exact clock. Only the checker reads it.
    pub(super) sent: Nanos,
}

impl CachedJwks {
    fn iter(&self) -> impl Iterator<Item = Key> {
        self.record.document.chunks_exact(4).map(|bytes| Key {
            kid: Kid::from_be_bytes([bytes[0], bytes[1]]),
            index: u16::from_be_bytes([bytes[2], bytes[3]]),
        })
    }

    fn generation_and_document(&self) -> (u64, &[u8]) {
        (self.record.generation, &self.record.document)
    }

    pub(super) fn keys(&self) -> BTreeSet<Key> {
        self.iter().collect()
    }

    pub(super) fn has(&self, key: Key) -> bool {
        self.iter().any(|other| other == key)
    }

    pub(super) fn has_kid(&self, kid: &str) -> bool {
        kid.parse().is_ok_and(|kid: Kid| self.iter().any(|key| key.kid == kid))
    }
}

/// The result of an action, which may be a timeout.
#[derive(Debug, Clone)]
pub(super) enum ActionResult {
    Redis(Reply),
    Members(MemberResponse),
    Issuer(FetchResult),
}

#[derive(Debug)]
struct ActiveRefresh {
    refresh: KeyRefresh,
    request: RefreshRequest,
    /// The number of the action whose result is awaited.
    action: u64,
    /// The members to which the refresh may delegate its fetch.
    owners: Vec<usize>,
    /// The compare-and-set version of the JWKS that the last L2 read found.
    l2_version: Option<u64>,
    /// The generation of that JWKS, or 0.
    l2_generation: u64,
    from_redis: Option<CachedJwks>,
    from_member: Option<CachedJwks>,
    from_issuer: Option<CachedJwks>,
    /// When the fetch started, by the exact and by the node's clock, and the newest announced generation at that time.
    fetch_start: (Nanos, Now, u64),
    retry_at: Moment,
}

#[derive(Debug)]
pub(super) struct JwksCache {
    pub(super) machine: KeyMachine,
    /// The current JWKS, trusted or not.
    pub(super) jwks: Option<CachedJwks>,
    /// The last JWKS of another node that was rejected for its fetch time. The next successful fetch takes it.
    skewed_jwks: Option<CachedJwks>,
    /// The newest announced generation, and when the announcement expires.
    pub(super) announced: (u64, Unix),
    /// The published key whose signatures this node last rejected, and since when. Only the checker reads it.
    pub(super) rejected_key: Option<(Key, Nanos)>,
    /// The callers that wait for a refresh.
    pub(super) callers: Vec<Caller>,
    refreshes: BTreeMap<u64, ActiveRefresh>,
    /// When the timer is set to fire.
    timer: Option<Nanos>,
}

impl JwksCache {
    pub(super) const fn new(policy: KeyPolicy, now: Moment) -> Self {
        Self {
            machine: KeyMachine::new(policy, now),
            jwks: None,
            skewed_jwks: None,
            announced: (0, 0),
            rejected_key: None,
            callers: Vec::new(),
            refreshes: BTreeMap::new(),
            timer: None,
        }
    }

    /// The current JWKS, if it was fetched recently enough to verify tokens.
    pub(super) fn trusted(&self, now: Moment) -> Option<&CachedJwks> {
        self.jwks.as_ref().filter(|_| now < self.machine.trusted_until())
    }

    pub(super) fn reason(&self, action_id: ActionId) -> Option<RefreshReason> {
        self.refreshes
            .get(&action_id.refresh)
            .map(|active| active.request.reason)
    }

    fn generation(&self) -> u64 {
        self.jwks.as_ref().map_or(0, |jwks| jwks.record.generation)
    }
}

impl KeyWorld {
    /// The newest generation with an unexpired announcement, or 0.
    fn announced_generation(&self, id: CacheId) -> u64 {
        let (generation, expires) = self.cache(id).announced;
        if self.wall_time() < expires { generation } else { 0 }
    }

    /// Describes another node's JWKS to the state machine, unless it is too old to use. `is_proof`: the JWKS was
    /// fetched after this node's request, so a key that it lacks does not exist.
    fn summarize(&mut self, id: CacheId, jwks: &CachedJwks, is_proof: bool) -> Option<SharedJwks> {
        let is_outdated = jwks.record.generation < self.announced_generation(id).max(self.cache(id).generation());
        if is_outdated && !self.rules.has_defect(KeyControl::OldGenerationsAccepted) {
            return None;
        }
        let age = match self.rules.has_defect(KeyControl::AgesForgotten) {
            true => Some(Duration::ZERO),
            false => jwks.record.age(self.local_time(id.node).wall, MAX_SKEW),
        };
        let cache = self.cache_mut(id);
        let Some(age) = age.filter(|age| *age < cache.machine.policy().max_trust_age) else {
            cache.skewed_jwks = Some(jwks.clone());
            return None;
        };
        let is_newer = |own: &CachedJwks| {
            jwks.record.requested_at > own.record.requested_at || jwks.record.generation > own.record.generation
        };
        let newer = cache.jwks.as_ref().is_none_or(is_newer);
        let has_wanted_key = |kid| jwks.has_kid(kid) || (kid == REPLACED_KID && newer);
        Some(SharedJwks {
            generation: jwks.record.generation,
            age,
            max_age: jwks.record.max_age(),
            newer,
            has_kid: cache.machine.wanted_kid().is_some_and(has_wanted_key),
            proof: is_proof,
        })
    }

    pub(super) fn begin_refresh(&mut self, id: CacheId, request: RefreshRequest, fetcher: Fetcher) {
        let now = self.local_time(id.node);
        let owners = match fetcher == Fetcher::Owners && self.has_gossip {
            true => self.owners_before(id),
            false => Vec::new(),
        };
        let nonce = Nonce(self.rng.bytes());
        let cache = self.cache(id);
        let config = RefreshConfig::for_policy(cache.machine.policy());
        let search = self.has_gossip && cache.trusted(now.boot).is_none();
        let refresh = KeyRefresh::with_search(config, request, nonce, owners.len(), search, self.has_redis, now.boot);
        let active = ActiveRefresh {
            refresh,
            request,
            action: 0,
            owners,
            l2_version: None,
            l2_generation: 0,
            from_redis: None,
            from_member: None,
            from_issuer: None,
            fetch_start: (self.now, now, 0),
            retry_at: now.boot,
        };
        self.drive(id, active);
    }

    fn drive(&mut self, id: CacheId, mut active: ActiveRefresh) {
        while let Some(action) = active.refresh.poll() {
            self.execute_action(id, &mut active, action);
        }
        if !active.refresh.is_over() {
            let number = active.request.number;
            self.cache_mut(id).refreshes.insert(number, active);
        }
    }

    fn execute_action(&mut self, id: CacheId, active: &mut ActiveRefresh, action: Action) {
        let now = self.local_time(id.node);
        let policy = *self.cache(id).machine.policy();
        let nonce = active.refresh.nonce();
        let lock_ttl = RefreshConfig::for_policy(&policy).lock_ttl;
        // These three actions have no result, so the result of the previous action is still awaited.
        if !matches!(action, Action::RenewLock | Action::UseJwks(_) | Action::Finish { .. }) {
            active.action += 1;
        }
        let action_id = ActionId {
            id,
            run: self.nodes[id.node].run,
            refresh: active.request.number,
            action: active.action,
        };
        match action {
            Action::ReadL2 => self.send(action_id, KeyOp::Read),
            Action::AcquireLock(_) => self.send(action_id, KeyOp::Lock(nonce, lock_ttl)),
            Action::ChargeBudget => self.send(action_id, KeyOp::ChargeBudget),
            Action::WaitForLock(holder) => self.send(action_id, KeyOp::AwaitLockEnd(holder)),
            // Both renew the lock, but only `CheckLock` waits to learn whether the node still has it.
            Action::RenewLock => self.send(action_id, KeyOp::Renew(nonce, lock_ttl, false)),
            Action::CheckLock => self.send(action_id, KeyOp::Renew(nonce, lock_ttl, true)),
            Action::ReleaseLock => self.send(action_id, KeyOp::Release(nonce)),
            Action::AskOwner(owner) => {
                let request = self.member_request(id, active.request.reason);
                let wait = self.draw_latency();
                self.after(wait, KeyEvent::MemberRequest(active.owners[owner], action_id, request));
                self.after(
                    MEMBER_TIMEOUT,
                    KeyEvent::Finished(action_id, ActionResult::Members(MemberResponse::Nothing)),
                );
            }
            // Asks the members for their cached JWKS. `false`: it is not a new fetch, so it may lack new keys.
            Action::SearchMembers => {
                let nodes = self.nodes.len();
                let first = if nodes > MAX_SEARCHED_MEMBERS {
                    self.rng.index(nodes)
                } else {
                    0
                };
                let members = (first..nodes).chain(0..first).take(MAX_SEARCHED_MEMBERS);
                let response = self
                    .newest_member_jwks(id, members)
                    .map_or(MemberResponse::Nothing, |jwks| MemberResponse::Jwks(jwks, false));
                let wait = self.draw_latency() + self.draw_latency();
                self.after(wait, KeyEvent::Finished(action_id, ActionResult::Members(response)));
            }
            Action::FetchJwks { no_cache } => {
                active.fetch_start = (self.now, now, self.announced_generation(id));
                // A refresh that expects other keys has no use for a 304.
                let own = self
                    .cache(id)
                    .jwks
                    .as_ref()
                    .filter(|_| !active.request.reason.no_cache());
                let etag = own.and_then(|own| own.record.etag.clone());
                self.after(MS, KeyEvent::Request(action_id, FetchRequest { no_cache, etag }));
            }
            // Makes the JWKS from this source the current one.
            Action::UseJwks(source) => {
                let jwks = match source {
                    Source::Issuer => &active.from_issuer,
                    Source::L2 => &active.from_redis,
                    Source::Member => &active.from_member,
                };
                if let Some(jwks) = jwks.clone() {
                    self.switch_jwks(id, jwks);
                }
            }
            Action::Finish { outcome, proof } => {
                active.retry_at = self.on_refresh_end(id, active.request, outcome, proof)
            }
            Action::PublishJwks { changed } => self.publish(action_id, active.l2_version, changed),
            // Other nodes do not fetch until the fetch record expires.
            Action::RecordFetch { failed } => {
                let ttl = match failed {
                    true => active.retry_at.since(now.boot),
                    false => policy.min_interval,
                };
                let fetch_record = FetchRecord {
                    lock: nonce,
                    failed: failed.then_some(ttl.as_millis() as u32),
                };
                self.send(
                    action_id,
                    KeyOp::RecordFetch(fetch_record, now.wall + ttl.as_secs() + 1, ttl),
                );
            }
        }
    }

    fn switch_jwks(&mut self, id: CacheId, jwks: CachedJwks) {
        let now = self.local_time(id.node).boot;
        let cache = self.cache_mut(id);
        let old_keys = cache.jwks.as_ref().map(CachedJwks::keys).unwrap_or_default();
        let new_keys = jwks.keys();
        let old_kids = old_keys.iter().map(|key| key.kid.to_string());
        for kid in old_kids.filter(|kid| !jwks.has_kid(kid)) {
            cache.machine.record_absent(now, &kid);
        }
        cache.jwks = Some(jwks);
        if old_keys != new_keys {
            self.note(id, || format!("node {} has the keys {new_keys:?}", id.node));
        }
    }

    /// Announces the current generation if it is new or its announcement expires soon, and stores the JWKS in L2.
    /// `changed`: the fetch has produced a new generation.
    fn publish(&mut self, action_id: ActionId, l2_version: Option<u64>, changed: bool) {
        let id = action_id.id;
        let Some(jwks) = self.cache(id).jwks.clone() else {
            return;
        };
        let now = self.local_time(id.node);
        let trust_secs = self.cache(id).machine.policy().max_trust_age.as_secs();
        let generation = jwks.record.generation;
        let (last_generation, expires) = self.cache(id).announced;
        let is_announced = last_generation >= generation && expires >= now.wall + trust_secs;
        let mut wait = 0;
        // Generation 1 replaces no earlier JWKS, so it needs no announcement.
        if generation > 1 && (changed || !is_announced) {
            let margin = (trust_secs / 4).min(12 * 3600) + MAX_SKEW.as_secs();
            let expires = (now.wall.max(self.wall_time()) + trust_secs + margin).next_multiple_of(3600);
            self.announce(id, (generation, expires));
            wait = self.rng.between(MS, 5 * MS);
        }
        match self.has_redis {
            true => {
                let ttl = Duration::from_secs((jwks.record.requested_at + trust_secs).saturating_sub(now.wall));
                self.after(wait, KeyEvent::Redis(action_id, KeyOp::Put(jwks, l2_version, ttl)));
            }
            false => self.after(
                wait,
                KeyEvent::Finished(action_id, ActionResult::Redis(Reply::Stored(false))),
            ),
        }
    }

    pub(super) fn on_action_result(&mut self, action_id: ActionId, result: ActionResult) {
        let id = action_id.id;
        let now = self.local_time(id.node).boot;
        let Some(mut active) = self.cache_mut(id).refreshes.remove(&action_id.refresh) else {
            return;
        };
        if active.action == action_id.action {
            let input = match result {
                ActionResult::Redis(Reply::L2Read(l2_value, fetch_record)) => {
                    self.on_l2_read(id, &mut active, l2_value, fetch_record)
                }
                ActionResult::Redis(Reply::Locked(end)) => Input::LockAttempted(end),
                ActionResult::Redis(Reply::RetryAfter(wait)) => Input::BudgetCharged(wait),
                ActionResult::Redis(Reply::LockEnded) => Input::LockEnded,
                ActionResult::Redis(Reply::LockChecked(has_lock)) => Input::LockChecked(has_lock),
                ActionResult::Redis(Reply::Stored(stored)) => Input::Published(stored),
                ActionResult::Members(MemberResponse::Jwks(jwks, proof)) => {
                    let summary = self.summarize(id, &jwks, proof);
                    active.from_member = Some(jwks);
                    Input::MemberResponded(summary.ok_or(NoJwks::Unavailable))
                }
                ActionResult::Members(MemberResponse::RetryAfter(wait)) => {
                    Input::MemberResponded(Err(NoJwks::BackingOff(wait)))
                }
                ActionResult::Members(MemberResponse::Nothing) => Input::MemberResponded(Err(NoJwks::Unavailable)),
                ActionResult::Issuer(response) => Input::Fetched(self.on_fetch(id, &mut active, response)),
            };
            active.refresh.handle(now, input);
        }
        self.drive(id, active);
        self.tick(id);
    }

    fn on_l2_read(
        &mut self,
        id: CacheId,
        active: &mut ActiveRefresh,
        l2_value: Option<(CachedJwks, u64)>,
        fetch_record: FetchState,
    ) -> Input {
        (active.l2_version, active.l2_generation) = match &l2_value {
            Some((jwks, version)) => (Some(*version), jwks.record.generation),
            None => (None, 0),
        };
        let summary = l2_value.as_ref().and_then(|(jwks, _)| self.summarize(id, jwks, false));
        active.from_redis = l2_value.map(|(jwks, _)| jwks).filter(|_| summary.is_some());
        Input::L2Read {
            jwks: summary,
            fetch_record,
        }
    }

    /// Compares a fetched JWKS with the current one, and assigns its generation.
    fn on_fetch(&mut self, id: CacheId, active: &mut ActiveRefresh, result: FetchResult) -> FetchOutcome {
        let jitter = self.rng.next() as u32;
        let cache = self.cache(id);
        let keys = match result {
            FetchResult::Keys(keys) => keys,
            FetchResult::NotModified => cache.jwks.as_ref().map(CachedJwks::keys).unwrap_or_default(),
            FetchResult::Failed { transient, retry_after } => {
                let pause = cache.machine.policy().backoff(0, jitter);
                return FetchOutcome::Failed {
                    retry_after,
                    transient,
                    pause,
                };
            }
        };
        let announced = self.announced_generation(id);
        let has_removed_keys = cache.jwks.as_ref().is_some_and(|own| !own.keys().is_subset(&keys));
        let document: Vec<u8> = keys
            .iter()
            .flat_map(|key| [key.kid, key.index])
            .flat_map(u16::to_be_bytes)
            .collect();
        let AssignedGeneration { generation, is_new } = self.assign_generation(id, active, &document);
        let (sent_at, local_start, start_generation) = active.fetch_start;
        let max_age = self.issuers[id.issuer].max_age;
        let record = JwksRecord {
            generation,
            requested_at: local_start.wall,
            max_age: max_age.map(|age| age.as_secs() as u32),
            etag: Some(etag(&keys)),
            by: Origin([id.node as u8; 16]),
            document,
        };
        active.from_issuer = Some(CachedJwks { record, sent: sent_at });
        FetchOutcome::Succeeded {
            requested_at: local_start.boot,
            max_age,
            changed: is_new,
            // A second fetch is needed if keys were removed, or if a newer JWKS was announced during this fetch.
            needs_confirmation: (has_removed_keys && !self.rules.has_defect(KeyControl::OneAnswerRemoves))
                || announced > start_generation,
        }
    }

    fn assign_generation(&mut self, id: CacheId, active: &ActiveRefresh, fetched: &[u8]) -> AssignedGeneration {
        let skewed = self.cache_mut(id).skewed_jwks.take();
        let mut known = KnownGenerations {
            own: self.cache(id).jwks.as_ref().map(CachedJwks::generation_and_document),
            announced: self.announced_generation(id),
            stored: active.l2_generation,
            from_l2: active.from_redis.as_ref().map(CachedJwks::generation_and_document),
            skewed: skewed.as_ref().map(CachedJwks::generation_and_document),
        };
        match self.rules.defect {
            Some(KeyControl::NewKeysKeepGeneration) => known.own = known.own.map(|(own, _)| (own, fetched)),
            Some(KeyControl::SkewedGenerationsIgnored) => known.skewed = None,
            _ => {}
        }
        known.assign(fetched)
    }

    fn member_request(&self, id: CacheId, reason: RefreshReason) -> MemberRequest {
        let cache = self.cache(id);
        MemberRequest {
            newer_than: cache
                .jwks
                .as_ref()
                .filter(|_| reason != RefreshReason::Cold)
                .map_or(0, |jwks| jwks.record.requested_at),
            generation: match reason {
                RefreshReason::Newer(generation) => generation,
                _ => 0,
            },
            kid: cache
                .machine
                .wanted_kid()
                .filter(|_| reason == RefreshReason::UnknownKid)
                .map(Into::into),
            force_fetch: matches!(reason, RefreshReason::MemberRequest | RefreshReason::Operator),
        }
    }

    /// Runs the work that is due, and sets the timer.
    pub(super) fn tick(&mut self, id: CacheId) {
        let now = self.local_time(id.node).boot;
        let numbers: Vec<u64> = self.cache(id).refreshes.keys().copied().collect();
        for number in numbers {
            if let Some(mut active) = self.cache_mut(id).refreshes.remove(&number) {
                active.refresh.tick(now);
                self.drive(id, active);
            }
        }
        let announced = self.announced_generation(id);
        let cache = self.cache_mut(id);
        cache.machine.record_announcement(now, announced);
        if let Some(request) = cache.machine.tick(now) {
            self.begin_refresh(id, request, Fetcher::Owners);
        }
        let cache = self.cache(id);
        let active = cache.refreshes.values().map(|active| active.refresh.poll_timeout());
        let next = active.fold(cache.machine.poll_timeout(), Moment::min);
        let Some(at) = self.nodes[id.node].clock.true_time_at(next) else {
            return;
        };
        let at = at.max(self.now + MS / 100);
        if cache.timer.is_none_or(|timer| at < timer || timer < self.now) {
            self.cache_mut(id).timer = Some(at);
            let run = self.nodes[id.node].run;
            self.after(at - self.now, KeyEvent::Timer(id, run, at));
        }
    }

    /// Handles a timer, unless it was rescheduled.
    pub(super) fn on_timer(&mut self, id: CacheId, at: Nanos) {
        if self.cache(id).timer == Some(at) {
            self.cache_mut(id).timer = None;
            self.tick(id);
        }
    }
}
