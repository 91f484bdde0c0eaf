//! Simulates 30 days of JWKS refreshes: nodes with the real [`authmesh_proto::keys`] machines, their shared state in
//! Redis, and issuers that rotate their keys and fail.
//!
//! This simulation is separate from the cluster simulation and far smaller, so that it can run every refresh of a
//! month. Tokens arrive often in the minute after a planned event, such as a key rotation, and rarely at other times.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`plan`] | the events that a seed generates |
//! | `issuer` | an issuer's keys and faults |
//! | `cache` | a node's JWKS cache for one issuer |
//! | `callers` | the callers that wait for keys, and their results |
//! | `store` | what nodes share in Redis |
//! | `events` | executes the plan |
//! | `limits` | the documented limits, with sources |
//! | `checks` | checks all responses and requests against the limits |
//! | [`rules`] | the protocol rules that can be disabled |
//! | `tests` | scripted scenarios on 1 to 64 nodes, with tighter limits |

mod cache;
mod callers;
mod checks;
mod events;
mod issuer;
mod limits;
pub mod plan;
pub mod rules;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use authmesh_proto::time::{Now, Unix};

pub use checks::IssuerTally;
pub use issuer::Behavior;

use crate::clock::{Clock, MAX_DRIFT, MS, Nanos, SECOND, START_TIME};
use crate::rng::Rng;
use crate::trace::{Topic, Trace};
use crate::world::Outcome;
use cache::{ActionId, ActionResult, CacheId, CachedJwks, JwksCache};
use callers::{Goal, MemberRequest};
use checks::KeyChecker;
use issuer::{FetchRequest, FetchResult, Issuer, Key};
use limits::POLICY;
use plan::{DAYS, Forgery, KeyPlan, PlanEvent};
use rules::KeyRules;
use store::{KeyOp, L2State};

const REDIS_TIMEOUT: Nanos = 250 * MS;
/// How long a node may take to notice that the lock of another node has ended.
const MAX_LOCK_POLL: Nanos = 200 * MS;
/// How long tokens arrive at a high rate after a planned event.
const BUSY_PERIOD: Nanos = 60 * SECOND;

/// Simulates the month of a seed. After a violation, simulates it again to record the trace as text.
#[must_use]
pub fn simulate(seed: u64, rules: KeyRules) -> Outcome<IssuerTally> {
    let plan = KeyPlan::from_seed(seed);
    let outcome = KeyWorld::new(seed, &plan, rules, false).run(&plan);
    match outcome.violation {
        None => outcome,
        Some(_) => KeyWorld::new(seed, &plan, rules, true).run(&plan),
    }
}

/// A generation, and when its announcement expires. `(0, 0)` means none.
type Announcement = (u64, Unix);

#[derive(Debug)]
enum KeyEvent {
    Planned(PlanEvent),
    /// The node with this index starts.
    Start(usize),
    /// The next user's token arrives at a random node.
    User,
    /// A token that is signed with this key arrives.
    Token(CacheId, Key),
    /// A forged token arrives for this issuer. That repeats until the given time.
    ForgedToken(usize, Forgery, Nanos),
    /// A timer fires. Holds the number of the node's run and the scheduled time.
    Timer(CacheId, u64, Nanos),
    /// A request reaches Redis.
    Redis(ActionId, KeyOp),
    /// A request reaches the issuer.
    Request(ActionId, FetchRequest),
    /// The result of an action reaches its node.
    Finished(ActionId, ActionResult),
    /// A request reaches the member with this index.
    MemberRequest(usize, ActionId, MemberRequest),
    /// A node learns the newest generation. Holds the number of the node's run.
    Announcement(CacheId, u64, Announcement),
    /// After a Redis fault, nodes commit the announcements that Redis lacks, and read those that they have missed.
    Recommit,
    /// The hourly comparison of each node's JWKS with the issuer's.
    Audit,
}

impl KeyEvent {
    /// The node that has to run to handle the event, if any.
    const fn node(&self) -> Option<usize> {
        match self {
            Self::Token(id, _) | Self::Timer(id, ..) | Self::Announcement(id, ..) => Some(id.node),
            Self::Finished(action_id, _) => Some(action_id.id.node),
            Self::MemberRequest(node, ..) => Some(*node),
            _ => None,
        }
    }
}

#[derive(Debug)]
struct KeyNode {
    is_up: bool,
    /// How often the node has started. Events of an earlier run are dropped.
    run: u64,
    started: Nanos,
    clock: Clock,
    clock_error_secs: i64,
    /// Until when it cannot reach any issuer.
    cut_off_until: Nanos,
    stalled_until: Nanos,
    caches: Vec<JwksCache>,
}

#[derive(Debug)]
struct KeyWorld {
    seed: u64,
    rules: KeyRules,
    now: Nanos,
    rng: Rng,
    trace: Trace,
    has_redis: bool,
    has_gossip: bool,
    nodes: Vec<KeyNode>,
    issuers: Vec<Issuer>,
    /// The Redis state for each issuer, and its backup.
    l2: Vec<L2State>,
    backup: Vec<L2State>,
    redis_down_until: Nanos,
    replies_lost_until: Nanos,
    /// The newest generation of each issuer in Redis.
    announced: Vec<Announcement>,
    busy_until: Nanos,
    checker: KeyChecker,
    queue: BTreeMap<(Nanos, u64), KeyEvent>,
    /// Orders events that have the same time.
    sequence: u64,
    #[cfg(test)]
    log: tests::Log,
}

impl KeyWorld {
    fn new(seed: u64, plan: &KeyPlan, rules: KeyRules, records_trace_text: bool) -> Self {
        let mut rng = Rng::new(seed);
        let issuers: Vec<Issuer> = plan
            .issuers
            .iter()
            .map(|max_age| Issuer::new(max_age.map(core::time::Duration::from_secs)))
            .collect();
        let mut new_node = |_| KeyNode {
            is_up: false,
            run: 0,
            started: 0,
            clock: Clock::new(
                rng.between(SECOND, 100_000 * SECOND),
                rng.below(2 * MAX_DRIFT).cast_signed() - MAX_DRIFT.cast_signed(),
            ),
            clock_error_secs: 0,
            cut_off_until: 0,
            stalled_until: 0,
            caches: Vec::new(),
        };
        let mut world = Self {
            seed,
            rules,
            now: 0,
            nodes: (0..plan.nodes).map(&mut new_node).collect(),
            rng,
            trace: Trace::new(records_trace_text),
            has_redis: plan.has_redis,
            has_gossip: plan.has_gossip,
            l2: vec![L2State::default(); issuers.len()],
            backup: vec![L2State::default(); issuers.len()],
            checker: KeyChecker::new(issuers.len()),
            announced: vec![(0, 0); issuers.len()],
            issuers,
            redis_down_until: 0,
            replies_lost_until: 0,
            busy_until: BUSY_PERIOD,
            queue: BTreeMap::new(),
            sequence: 0,
            #[cfg(test)]
            log: tests::Log::default(),
        };
        let nodes = plan.nodes;
        let issuers = &plan.issuers;
        let has_redis = plan.has_redis;
        let has_gossip = plan.has_gossip;
        // The 1 only distinguishes this kind of event in the hash of the trace.
        world.trace.record(0, &[Topic::World], 1, || {
            format!("{nodes} nodes; max-age {issuers:?}; Redis: {has_redis}, gossip: {has_gossip}")
        });
        world.after(3600 * SECOND, KeyEvent::Audit);
        world
    }

    /// Simulates the month, up to the first violation.
    fn run(mut self, plan: &KeyPlan) -> Outcome<IssuerTally> {
        for node in 0..plan.nodes {
            self.after(node as Nanos * MS, KeyEvent::Start(node));
        }
        for (at, event) in &plan.events {
            self.after(at * SECOND, KeyEvent::Planned(*event));
        }
        self.after(5 * SECOND, KeyEvent::User);
        let end = DAYS * 86_400 * SECOND;
        while let Some(((at, _), event)) = self.queue.pop_first() {
            if at > end || self.checker.violation.is_some() {
                break;
            }
            self.now = at;
            self.step(event);
        }
        let violation = self.checker.violation.as_ref();
        let topics = violation.map(|violation| violation.topics.clone());
        Outcome {
            seed: self.seed,
            lines: topics.map(|topics| self.trace.lines_about(&topics)).unwrap_or_default(),
            violation: self.checker.violation,
            hash: self.trace.hash(),
            events: self.trace.events(),
            tally: self.checker.tally,
        }
    }

    fn step(&mut self, event: KeyEvent) {
        let stalled_until = event.node().map_or(0, |node| self.nodes[node].stalled_until);
        if self.now < stalled_until {
            return self.after(stalled_until - self.now, event);
        }
        match event {
            KeyEvent::Planned(event) => self.play_event(event),
            KeyEvent::Start(node) => self.start(&[node]),
            KeyEvent::User => self.send_token(),
            KeyEvent::Token(id, key) if self.nodes[id.node].is_up => self.call(id, Goal::Verify(key)),
            KeyEvent::ForgedToken(issuer, forgery, until) => self.send_forged_token(issuer, forgery, until),
            KeyEvent::Timer(id, run, at) if self.is_running(id.node, run) => self.on_timer(id, at),
            KeyEvent::Redis(action_id, op) => self.execute_in_redis(action_id, op),
            KeyEvent::Request(action_id, request) if self.is_running(action_id.id.node, action_id.run) => {
                self.fetch(action_id, &request)
            }
            KeyEvent::Finished(action_id, result) if self.is_running(action_id.id.node, action_id.run) => {
                self.on_action_result(action_id, result)
            }
            KeyEvent::MemberRequest(node, action_id, request) if self.nodes[node].is_up => {
                let id = CacheId { node, ..action_id.id };
                self.call(id, Goal::Member(action_id, request));
            }
            KeyEvent::Announcement(id, run, announced) if self.is_running(id.node, run) => self.learn(id, announced),
            KeyEvent::Recommit => (0..self.issuers.len()).for_each(|issuer| self.announce_to_all(issuer)),
            KeyEvent::Audit => self.audit(),
            // The node has stopped meanwhile.
            KeyEvent::Token(..)
            | KeyEvent::Timer(..)
            | KeyEvent::Request(..)
            | KeyEvent::Finished(..)
            | KeyEvent::MemberRequest(..)
            | KeyEvent::Announcement(..) => {}
        }
    }

    /// Schedules an event.
    fn after(&mut self, wait: Nanos, event: KeyEvent) {
        self.sequence += 1;
        self.queue.insert((self.now + wait, self.sequence), event);
    }

    fn is_running(&self, node: usize, run: u64) -> bool {
        self.nodes[node].is_up && self.nodes[node].run == run
    }

    fn cache(&self, id: CacheId) -> &JwksCache {
        &self.nodes[id.node].caches[id.issuer]
    }

    fn cache_mut(&mut self, id: CacheId) -> &mut JwksCache {
        &mut self.nodes[id.node].caches[id.issuer]
    }

    fn local_time(&self, node: usize) -> Now {
        self.nodes[node].clock.at(self.now)
    }

    const fn wall_time(&self) -> Unix {
        START_TIME + self.now / SECOND
    }

    /// Draws the latency of a message between nodes, or to Redis.
    fn draw_latency(&mut self) -> Nanos {
        let max_latency = if self.rng.below(20) == 0 { 20 * MS } else { MS };
        self.rng.between(MS / 10, max_latency)
    }

    /// Adds a line about an issuer to the trace.
    fn note(&mut self, id: CacheId, text: impl FnOnce() -> String) {
        let issuer = id.issuer;
        let text = || format!("issuer {issuer}: {}", text());
        self.trace.record(self.now, &[Topic::Key(issuer)], id.node as u64, text);
    }

    /// Sends a request to Redis.
    fn send(&mut self, action_id: ActionId, op: KeyOp) {
        let wait = self.draw_latency();
        self.after(wait, KeyEvent::Redis(action_id, op));
    }

    /// Executes a request in Redis, even if its node has stopped meanwhile.
    fn execute_in_redis(&mut self, action_id: ActionId, op: KeyOp) {
        let wall = self.local_time(action_id.id.node).wall;
        if self.now < self.redis_down_until.max(self.replies_lost_until) {
            if let Some(reply) = op.timeout_reply() {
                self.after(REDIS_TIMEOUT, KeyEvent::Finished(action_id, ActionResult::Redis(reply)));
            }
            if self.now >= self.redis_down_until {
                self.l2[action_id.id.issuer].run(self.now, wall, op, &POLICY, self.rules);
            }
            return;
        }
        // A wait for another node's lock is repeated until it gets a reply.
        let awaited_lock = match &op {
            KeyOp::AwaitLockEnd(nonce) => Some(*nonce),
            _ => None,
        };
        let reply = self.l2[action_id.id.issuer].run(self.now, wall, op, &POLICY, self.rules);
        match (reply, awaited_lock) {
            (Some(reply), _) => {
                let wait = self.draw_latency();
                self.after(wait, KeyEvent::Finished(action_id, ActionResult::Redis(reply)));
            }
            (None, Some(nonce)) if self.is_running(action_id.id.node, action_id.run) => {
                let wait = self.rng.between(20 * MS, MAX_LOCK_POLL);
                self.after(wait, KeyEvent::Redis(action_id, KeyOp::AwaitLockEnd(nonce)));
            }
            (None, _) => {}
        }
    }

    /// Lets the issuer respond to a request that has reached it.
    fn fetch(&mut self, action_id: ActionId, request: &FetchRequest) {
        let issuer = action_id.id.issuer;
        if self.now < self.nodes[action_id.id.node].cut_off_until {
            let failure = FetchResult::Failed {
                transient: true,
                retry_after: None,
            };
            return self.after(MS, KeyEvent::Finished(action_id, ActionResult::Issuer(failure)));
        }
        #[cfg(test)]
        self.log.record_request(action_id.id.node, self.now);
        if request.no_cache {
            self.checker.on_no_cache_request(issuer, self.now);
        }
        if let Some(reason) = self.cache(action_id.id).reason(action_id) {
            self.check_request(action_id.id, reason);
        }
        if self.issuers[issuer].stale_jwks(self.now).is_some() {
            self.checker.on_stale_response(issuer, self.now);
        }
        let (wait, result) = self.issuers[issuer].respond(self.now, request, &mut self.rng, self.rules);
        self.after(wait, KeyEvent::Finished(action_id, ActionResult::Issuer(result)));
    }

    /// The owners that this node may ask to fetch for it: the first two nodes that precede it in a hash order.
    fn owners_before(&self, id: CacheId) -> Vec<usize> {
        let rank = |node: usize| {
            let seed = (self.nodes[node].run << 16) | (node << 8 | id.issuer) as u64;
            Rng::new(seed).next()
        };
        let mut owners: Vec<usize> = (0..self.nodes.len())
            .filter(|node| self.nodes[*node].is_up && rank(*node) < rank(id.node))
            .collect();
        owners.sort_by_key(|node| rank(*node));
        owners.truncate(2);
        owners
    }

    /// The newest JWKS that another of these nodes trusts, by generation and then by fetch time.
    fn newest_member_jwks(&self, id: CacheId, nodes: impl Iterator<Item = usize>) -> Option<CachedJwks> {
        let members = nodes.filter(|node| *node != id.node && self.nodes[*node].is_up);
        let jwks = members.filter_map(|node| {
            let now = self.local_time(node).boot;
            self.cache(CacheId { node, ..id }).trusted(now)
        });
        jwks.max_by_key(|jwks| (jwks.record.generation, jwks.record.requested_at))
            .cloned()
    }

    /// Announces a generation with its expiry. This node knows it at once, and the others after a delay.
    fn announce(&mut self, id: CacheId, announced: Announcement) {
        self.learn(id, announced);
        self.announce_to_all(id.issuer);
    }

    /// Gives a node an announcement, and runs its state machine if the generation or expiry has changed.
    fn learn(&mut self, id: CacheId, announced: Announcement) {
        let merged = self.merge(self.cache(id).announced, announced);
        if core::mem::replace(&mut self.cache_mut(id).announced, merged) != merged {
            self.tick(id);
        }
    }

    /// Merges two announcements by taking the greater generation and expiry. Ignores expired announcements.
    fn merge(&self, a: Announcement, b: Announcement) -> Announcement {
        let is_unexpired = |announced: &Announcement| self.wall_time() < announced.1;
        let announcements = [a, b].into_iter().filter(is_unexpired);
        announcements.fold((0, 0), |a, b| (a.0.max(b.0), a.1.max(b.1)))
    }

    /// The newest generation in Redis or, with `include_nodes`, at any running node.
    fn newest_announced(&self, issuer: usize, include_nodes: bool) -> Announcement {
        let redis = match self.has_redis && self.now >= self.redis_down_until {
            true => self.announced[issuer],
            false => (0, 0),
        };
        let nodes = self.nodes.iter().filter(|node| node.is_up && include_nodes);
        let caches = nodes.filter_map(|node| node.caches.get(issuer));
        caches.fold(redis, |newest, cache| self.merge(newest, cache.announced))
    }

    /// Spreads the newest generation to all nodes, if Redis or gossip is available.
    fn announce_to_all(&mut self, issuer: usize) {
        let is_redis_up = self.has_redis && self.now >= self.redis_down_until;
        if !self.has_gossip && !is_redis_up {
            return;
        }
        let newest = self.newest_announced(issuer, true);
        if is_redis_up {
            self.announced[issuer] = newest;
        }
        for node in 0..self.nodes.len() {
            let wait = self.rng.between(MS, 40 * MS);
            let run = self.nodes[node].run;
            self.after(wait, KeyEvent::Announcement(CacheId { node, issuer }, run, newest));
        }
    }
}
