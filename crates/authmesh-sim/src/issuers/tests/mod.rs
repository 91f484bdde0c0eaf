//! Scripted scenarios with one issuer. The checker of the simulated months also checks each of them.
//!
//! `AUTHMESH_KEY_SEEDS` scales the number of seeds. The default takes a few seconds.

mod cluster;
mod controls;
mod outage;
mod single;

use core::ops::Range;

use authmesh_proto::keys::KeyMachine;

use super::cache::CacheId;
use super::callers::KeyOutcome;
use super::events::FIRST_FORGED_KID;
use super::issuer::{Behavior, Key, Kid};
use super::limits::{POLICY, nanos};
use super::plan::{KeyPlan, PlanEvent};
use super::rules::KeyRules;
use super::{KeyEvent, KeyWorld};
use crate::clock::{Clock, MS, Nanos, SECOND};
use crate::rng::Rng;

const NODES: usize = 64;
const HOUR: Nanos = 3600 * SECOND;
const SOFT_LIFETIME: Nanos = nanos(POLICY.soft_lifetime);
/// Longer than any scenario.
const FOREVER_SECS: u64 = 30 * 86_400;
const FIRST_KEY: Key = Key { kid: 0, index: 0 };

/// The seeds of a test: a share of the requested number.
fn seeds(share: u64) -> Range<u64> {
    let requested = std::env::var("AUTHMESH_KEY_SEEDS").ok();
    let seeds = requested.and_then(|seeds| seeds.parse().ok()).unwrap_or(200);
    0..(seeds / share).max(1)
}

const fn cache_id(node: usize) -> CacheId {
    CacheId { node, issuer: 0 }
}

/// A node's response to a token.
#[derive(Debug, Clone, Copy)]
struct Response {
    node: usize,
    key: Key,
    outcome: KeyOutcome,
    arrived_at: Nanos,
    waited: Nanos,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    responses: Vec<Response>,
    /// The node and the time of each request that has reached the issuer.
    requests: Vec<(usize, Nanos)>,
}

impl Log {
    pub(super) fn record_response(&mut self, node: usize, key: Key, outcome: KeyOutcome, wait: Range<Nanos>) {
        self.responses.push(Response {
            node,
            key,
            outcome,
            arrived_at: wait.start,
            waited: wait.end - wait.start,
        });
    }

    pub(super) fn record_request(&mut self, node: usize, now: Nanos) {
        self.requests.push((node, now));
    }
}

/// Drives a simulation step by step. Its clocks do not drift, so that tests can check exact times.
struct Script {
    world: KeyWorld,
    /// Separate from that of the simulation, so that planning a token does not change what happens before it arrives.
    rng: Rng,
    forged_tokens: usize,
}

impl Script {
    /// Nodes that have not started yet. A single node has no gossip.
    fn new(seed: u64, nodes: usize, has_redis: bool) -> Self {
        // The test runner shows this if the test fails.
        println!("seed {seed}, {nodes} nodes, Redis: {has_redis}");
        let plan = KeyPlan {
            nodes,
            issuers: vec![None],
            has_redis,
            has_gossip: nodes > 1,
            events: Vec::new(),
        };
        Self {
            world: KeyWorld::new(seed, &plan, KeyRules::default(), false),
            rng: Rng::new(!seed),
            forged_tokens: 0,
        }
    }

    /// Nodes that have the issuer's first JWKS, five seconds after their start.
    fn warm(seed: u64, nodes: usize, has_redis: bool) -> Self {
        let mut script = Self::new(seed, nodes, has_redis);
        script.start(0..nodes);
        script.run(5 * SECOND);
        script.assert_all_trust(FIRST_KEY);
        let max_requests = if has_redis || nodes == 1 { 1 } else { 3 };
        assert!(script.requests() <= max_requests, "{}", script.requests());
        script
    }

    /// Starts or restarts these nodes, each on a machine whose monotonic clock has just begun.
    fn start(&mut self, nodes: impl IntoIterator<Item = usize>) {
        let nodes: Vec<usize> = nodes.into_iter().collect();
        for &node in &nodes {
            let mut clock = Clock::new(0, 0);
            clock.miss_time(self.now());
            self.world.nodes[node].clock = clock;
        }
        self.world.start(&nodes);
    }

    /// Restarts a node so that it ranks first, and has no owner to call.
    fn restart_as_first_owner(&mut self, node: usize) {
        // A node's rank depends on the number of its run, which `start` increments.
        loop {
            self.world.nodes[node].run += 1;
            if self.world.owners_before(cache_id(node)).is_empty() {
                break;
            }
        }
        self.world.nodes[node].run -= 1;
        self.start([node]);
    }

    fn play(&mut self, event: PlanEvent) {
        self.world.play_event(event);
    }

    fn set_behavior(&mut self, behavior: Behavior) {
        let seconds = if behavior == Behavior::Healthy { 0 } else { FOREVER_SECS };
        self.play(PlanEvent::Fault(0, behavior, seconds));
    }

    /// The issuer adds a key.
    fn publish(&mut self) -> Key {
        self.play(PlanEvent::Publish(0));
        self.world.issuers[0].newest()
    }

    /// The issuer adds a key, and withdraws all others.
    fn rotate(&mut self) -> Key {
        let key = self.publish();
        self.play(PlanEvent::Sign(0));
        self.play(PlanEvent::Withdraw(0));
        key
    }

    /// A key with an ID that neither the issuer nor a recent forgery has used.
    fn forge(&mut self) -> Key {
        self.world.checker.on_flood(0, self.world.now + HOUR);
        self.forged_tokens += 1;
        Key::forged(FIRST_FORGED_KID + (self.forged_tokens % 50_000) as Kid)
    }

    fn send_in(&mut self, wait: Nanos, node: usize, key: Key) {
        self.world.after(wait, KeyEvent::Token(cache_id(node), key));
    }

    /// Sends this many tokens to each node, within a few milliseconds.
    fn send_everywhere(&mut self, tokens: usize, key: Key) {
        for node in 0..self.world.nodes.len() {
            for _ in 0..tokens {
                let wait = self.rng.below(3 * MS);
                self.send_in(wait, node, key);
            }
        }
    }

    /// Sends forged tokens to random nodes, one per `interval`.
    fn flood(&mut self, interval: Nanos, duration: Nanos) {
        for n in 0..duration / interval {
            let node = self.rng.index(self.world.nodes.len());
            let key = self.forge();
            self.send_in(n * interval, node, key);
        }
    }

    /// Sends a token, and waits for its response.
    #[track_caller]
    fn verify(&mut self, node: usize, key: Key) -> Response {
        let earlier = self.responses().len();
        let now = self.now();
        let find = |script: &Self| {
            let mut responses = script.responses()[earlier..].iter().copied();
            responses.find(|response| (response.node, response.key, response.arrived_at) == (node, key, now))
        };
        self.send_in(0, node, key);
        assert!(self.run_until(120 * SECOND, |script| find(script).is_some()));
        find(self).unwrap()
    }

    /// Sends tokens to one node after the other until one is accepted. Returns how long that took.
    #[track_caller]
    fn time_until_accepted(&mut self, key: Key, pause: Nanos) -> Nanos {
        let start = self.now();
        let mut node = 0;
        loop {
            let outcome = self.verify(node, key).outcome;
            if outcome == KeyOutcome::Accepted || self.now() > start + HOUR {
                return self.now() - start;
            }
            assert_eq!(outcome, KeyOutcome::Unavailable);
            node = (node + 1) % self.world.nodes.len();
            self.run(pause);
        }
    }

    #[track_caller]
    fn run(&mut self, duration: Nanos) {
        self.run_until(duration, |_| false);
    }

    /// Runs until the condition holds or the time is over. Returns whether the condition holds.
    #[track_caller]
    fn run_until(&mut self, max_duration: Nanos, condition: impl Fn(&Self) -> bool) -> bool {
        let end = self.now() + max_duration;
        while let Some(entry) = self.world.queue.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), event) = entry.remove_entry();
            self.world.now = at;
            self.world.step(event);
            let violation = &self.world.checker.violation;
            assert!(
                violation.is_none() || self.world.rules.defect.is_some(),
                "{violation:?}"
            );
            if condition(self) {
                return true;
            }
        }
        self.world.now = end;
        false
    }

    /// Runs until the next request has reached the issuer. Returns the node that sent it.
    #[track_caller]
    fn run_until_request(&mut self) -> usize {
        let earlier = self.requests();
        assert!(self.run_until(SOFT_LIFETIME, |script| script.requests() > earlier));
        self.world.log.requests[earlier].0
    }

    const fn now(&self) -> Nanos {
        self.world.now
    }

    fn requests(&self) -> usize {
        self.world.log.requests.len()
    }

    fn requests_since(&self, since: Nanos) -> usize {
        self.world.log.requests.iter().filter(|(_, at)| *at >= since).count()
    }

    fn responses(&self) -> &[Response] {
        &self.world.log.responses
    }

    fn machine(&self, node: usize) -> &KeyMachine {
        &self.world.cache(cache_id(node)).machine
    }

    /// How many running nodes have a trusted JWKS with this key.
    fn nodes_trusting(&self, key: Key) -> usize {
        let trusts = |node: &usize| {
            let now = self.world.local_time(*node).boot;
            let jwks = self.world.cache(cache_id(*node)).trusted(now);
            self.world.nodes[*node].is_up && jwks.is_some_and(|jwks| jwks.has(key))
        };
        (0..self.world.nodes.len()).filter(trusts).count()
    }

    #[track_caller]
    fn assert_all_trust(&self, key: Key) {
        let running = self.world.nodes.iter().filter(|node| node.is_up).count();
        assert_eq!(self.nodes_trusting(key), running, "{key:?}");
    }

    /// Checks that all tokens with this key have got this outcome in time. Returns their number, which is not zero.
    #[track_caller]
    fn assert_responses(&self, key: Key, outcome: KeyOutcome, max_wait: Nanos) -> usize {
        let mut count = 0;
        for response in self.responses().iter().filter(|response| response.key == key) {
            assert_eq!(response.outcome, outcome, "{response:?}");
            assert!(response.waited <= max_wait, "{response:?}");
            count += 1;
        }
        assert!(count > 0, "no response for {key:?}");
        count
    }
}
