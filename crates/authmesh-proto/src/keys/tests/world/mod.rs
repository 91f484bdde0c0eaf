//! A simulated cluster: nodes that drive the machine and its refreshes like the SDK, L2, statements, members and an
//! issuer. There is one queue of events, and the seed decides every latency, so the same seed gives the same run.

mod callers;
mod l2;
mod node;

use core::time::Duration;
use std::collections::BTreeMap;
use std::string::String;
use std::vec::Vec;

pub(in crate::keys) use l2::L2;
pub(in crate::keys) use node::{Job, KeyNode};

use super::idp::{Idp, IdpRequest, IdpResponse};
use super::ms;
use crate::keys::{JwksRecord, JwksRequest, KeyPolicy};
use crate::time::{Moment, Unix};
use l2::Op;
use node::Completion;

/// The wall clock at the beginning.
pub(in crate::keys) const WALL: Unix = 1_800_000_000;

/// Pseudo-random numbers (splitmix64), the same for the same seed.
#[derive(Debug)]
pub(in crate::keys) struct Rng(pub u64);

impl Rng {
    pub(in crate::keys) const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(in crate::keys) fn between(&mut self, least: Duration, most: Duration) -> Duration {
        let span = most.saturating_sub(least).as_nanos() as u64;
        least + Duration::from_nanos(if span == 0 { 0 } else { self.next() % span })
    }

    pub(in crate::keys) const fn below(&mut self, most: usize) -> usize {
        (self.next() % most as u64) as usize
    }
}

/// Which rules are in force. A control leaves one out, and must fail.
#[derive(Debug, Clone, Copy)]
pub(in crate::keys) struct KeyRules {
    pub lock: bool,
    pub proof: bool,
    pub second_fetch: bool,
    pub fetch_record: bool,
    pub generation: bool,
}

impl KeyRules {
    pub(in crate::keys) const ALL: Self = Self {
        lock: true,
        proof: true,
        second_fetch: true,
        fetch_record: true,
        generation: true,
    };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::keys) enum CallerResult {
    Served,
    /// The key does not exist. `remembered`: an earlier fetch has shown it.
    Unknown {
        remembered: bool,
    },
    Unavailable,
}

#[derive(Debug, Clone)]
pub(in crate::keys) struct Outcome {
    pub node: usize,
    pub kid: String,
    pub since: Moment,
    pub at: Moment,
    pub reply: CallerResult,
}

impl Outcome {
    pub(in crate::keys) fn waited(&self) -> Duration {
        self.at.since(self.since)
    }
}

enum WorldEvent {
    Timer(usize, Moment),
    Call(usize, String),
    Execute(Job, Op),
    Completed(Job, Completion),
    Request {
        job: Job,
        no_cache: bool,
        etag: Option<String>,
    },
    Announcement(usize, u64, u64),
    MemberRequest {
        job: Job,
        to: usize,
        request: JwksRequest,
    },
}

pub(in crate::keys) struct World {
    pub seed: u64,
    pub now: Moment,
    pub rng: Rng,
    pub idp: Idp,
    pub l2: L2,
    pub nodes: Vec<KeyNode>,
    /// The generation that the cluster has announced.
    pub announced: u64,
    /// Whether restarted nodes still know the announced generation.
    pub keeps_announced: bool,
    /// Whether nodes can ask members and exchange statements without L2.
    pub gossip: bool,
    pub rules: KeyRules,
    pub outcomes: Vec<Outcome>,
    /// When the issuer published each key.
    published: BTreeMap<String, Moment>,
    pub policy: KeyPolicy,
    /// The order in which members are asked for the issuer's JWKS.
    order: Vec<usize>,
    queue: BTreeMap<(Moment, u64), WorldEvent>,
    events: u64,
}

impl World {
    pub(in crate::keys) fn new(seed: u64, nodes: usize, policy: KeyPolicy) -> Self {
        let mut rng = Rng(seed);
        let mut order: Vec<usize> = (0..nodes).collect();
        for last in (1..nodes).rev() {
            order.swap(last, rng.below(last + 1));
        }
        let mut world = Self {
            seed,
            now: Moment::ORIGIN.plus(Duration::from_secs(1_000)),
            rng,
            idp: Idp::new(),
            l2: L2::new(),
            nodes: Vec::new(),
            announced: 0,
            keeps_announced: true,
            gossip: true,
            rules: KeyRules::ALL,
            outcomes: Vec::new(),
            published: BTreeMap::new(),
            policy,
            order,
            queue: BTreeMap::new(),
            events: 0,
        };
        for number in 0..nodes {
            world.nodes.push(KeyNode::new(number, policy, world.now));
        }
        world
    }

    /// One node without L2 and members.
    pub(in crate::keys) fn alone(seed: u64, policy: KeyPolicy) -> Self {
        let mut world = Self::new(seed, 1, policy);
        world.l2.exists = false;
        world.gossip = false;
        world
    }

    fn at(&mut self, at: Moment, event: WorldEvent) {
        self.events += 1;
        self.queue.insert((at, self.events), event);
    }

    fn after(&mut self, wait: Duration, event: WorldEvent) {
        self.at(self.now.plus(wait), event);
    }

    /// The latency of one message in the cluster.
    fn latency(&mut self) -> Duration {
        match self.rng.below(20) {
            0 => self.rng.between(ms(2), ms(20)),
            _ => self.rng.between(Duration::from_micros(100), ms(1)),
        }
    }

    /// Starts the background tasks of all nodes, within a few milliseconds.
    pub(in crate::keys) fn start(&mut self) {
        for number in 0..self.nodes.len() {
            let wait = self.rng.between(Duration::ZERO, ms(5));
            self.wake(number, wait);
        }
    }

    fn wake(&mut self, node: usize, wait: Duration) {
        let starts = self.nodes[node].starts;
        let at = self.now.plus(wait);
        self.nodes[node].timer = Some(at);
        self.at(at, WorldEvent::Timer(node, at));
        if self.announced > 0 {
            self.after(wait, WorldEvent::Announcement(node, starts, self.announced));
        }
    }

    /// Sends this many callers with this kid to each node, within a few milliseconds.
    pub(in crate::keys) fn call_everywhere(&mut self, callers: usize, kid: &str) {
        for node in 0..self.nodes.len() {
            for _ in 0..callers {
                let wait = self.rng.between(Duration::ZERO, ms(3));
                self.after(wait, WorldEvent::Call(node, kid.into()));
            }
        }
    }

    pub(in crate::keys) fn call_in(&mut self, wait: Duration, node: usize, kid: &str) {
        self.after(wait, WorldEvent::Call(node, kid.into()));
    }

    pub(in crate::keys) fn run(&mut self, time: Duration) {
        let until = self.now.plus(time);
        self.run_while(until, |_| true);
        self.now = until;
    }

    /// The issuer publishes a new key.
    pub(in crate::keys) fn publish(&mut self, kid: &str) {
        self.idp.publish(kid);
        self.published.insert(kid.into(), self.now);
    }

    /// Numbers for callers, so that the rest of the run stays the same.
    pub(in crate::keys) const fn rng_of_callers(&self) -> Rng {
        Rng(self.seed ^ 0x00ca_11e5)
    }

    /// Sends one caller, and waits for its response.
    #[track_caller]
    pub(in crate::keys) fn call_and_wait(&mut self, node: usize, kid: &str) -> Outcome {
        let (before, since) = (self.outcomes.len(), self.now);
        self.call_in(Duration::ZERO, node, kid);
        let its = |outcome: &&Outcome| outcome.node == node && outcome.kid == kid && outcome.since == since;
        let find_outcome = |world: &Self| world.outcomes[before..].iter().find(its).cloned();
        let until = self.now.plus(Duration::from_secs(120));
        self.run_while(until, |world| find_outcome(world).is_none());
        find_outcome(self).unwrap_or_else(|| panic!("seed {}: the caller got no answer", self.seed))
    }

    /// Checks two rules. No caller is told that a key does not exist if the issuer had published it before the caller
    /// came. And the first such response for a kid follows a request that was sent after the caller came and that
    /// bypassed all caches.
    #[track_caller]
    pub(in crate::keys) fn assert_sound(&self) {
        for outcome in &self.outcomes {
            let CallerResult::Unknown { remembered } = outcome.reply else {
                continue;
            };
            let known = self.published.get(&outcome.kid).is_some_and(|at| *at <= outcome.since);
            assert!(
                !known || remembered,
                "seed {}: the issuer has the key: {outcome:?}",
                self.seed
            );
            let asked =
                |request: &&IdpRequest| request.at >= outcome.since && request.at <= outcome.at && request.no_cache;
            let proven = self.idp.received.iter().rev().any(|request| asked(&request));
            assert!(
                proven || remembered,
                "seed {}: the issuer was not asked: {outcome:?}",
                self.seed
            );
        }
    }

    /// Runs until the condition fails or the time is over. Returns whether the condition failed.
    pub(in crate::keys) fn run_while(&mut self, until: Moment, mut go_on: impl FnMut(&Self) -> bool) -> bool {
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > until {
                break;
            }
            let ((at, _), event) = entry.remove_entry();
            self.now = self.now.max(at);
            self.dispatch(event);
            if !go_on(self) {
                return true;
            }
        }
        false
    }

    fn dispatch(&mut self, event: WorldEvent) {
        let whose = match &event {
            WorldEvent::Timer(node, _) | WorldEvent::Call(node, _) | WorldEvent::Announcement(node, ..) => Some(*node),
            WorldEvent::Completed(job, _) => Some(job.node),
            WorldEvent::MemberRequest { to, .. } => Some(*to),
            WorldEvent::Execute(..) | WorldEvent::Request { .. } => None,
        };
        if let Some(node) = whose {
            let stalled = self.nodes[node].stalled_until;
            if stalled > self.now {
                return self.at(stalled, event);
            }
        }
        match event {
            // A timer that was set again has another time.
            WorldEvent::Timer(node, at) if self.nodes[node].timer == Some(at) => {
                self.nodes[node].timer = None;
                self.tick_node(node);
            }
            WorldEvent::Call(node, kid) if self.nodes[node].up => self.call(node, kid),
            WorldEvent::Announcement(node, starts, generation)
                if self.nodes[node].starts == starts && self.nodes[node].up =>
            {
                let now = self.nodes[node].moment(self.now);
                self.nodes[node].machine.record_announcement(now, generation);
                self.tick_node(node);
            }
            WorldEvent::Execute(job, op) if self.is_current(&job) => self.execute(job, op),
            WorldEvent::Request { job, no_cache, etag } if self.is_current(&job) => {
                let request = IdpRequest {
                    at: self.now,
                    node: job.node,
                    no_cache,
                };
                let (wait, response) = match self.nodes[job.node].reaches_idp {
                    true => self.idp.respond(self.now, request, etag.as_deref(), &mut self.rng),
                    false => (ms(1), IdpResponse::Refused),
                };
                self.after(wait, WorldEvent::Completed(job, Completion::Fetched(response)));
            }
            WorldEvent::Completed(job, done) if self.is_current(&job) => self.on_result(job, done),
            WorldEvent::MemberRequest { job, to, request } if self.nodes[to].up => {
                self.on_member_request(to, job, request)
            }
            _ => {}
        }
    }

    fn is_current(&self, job: &Job) -> bool {
        self.nodes[job.node].starts == job.starts
    }

    /// The node dies and loses its state.
    pub(in crate::keys) fn kill(&mut self, node: usize) {
        self.nodes[node].up = false;
        self.nodes[node].starts += 1;
    }

    /// The node restarts with a new clock.
    pub(in crate::keys) fn restart(&mut self, node: usize) {
        let starts = self.nodes[node].starts + 1;
        self.nodes[node] = KeyNode::new(node, self.policy, self.now);
        self.nodes[node].starts = starts;
        if !self.keeps_announced {
            self.announced = 0;
        }
        self.wake(node, Duration::ZERO);
    }

    /// The JWKS in L2.
    pub(in crate::keys) fn shared(&self) -> Option<JwksRecord> {
        self.l2.jwks.as_ref().map(|(jwks, _)| jwks.clone())
    }

    /// The node that holds the lock.
    pub(in crate::keys) fn holder(&self) -> Option<usize> {
        let nonce = self.l2.holder(self.now)?;
        self.nodes.iter().position(|node| node.has_lock(nonce))
    }

    /// The first running node in the order of the owners.
    pub(in crate::keys) fn owner(&self) -> usize {
        let mut order = self.order.iter().copied();
        order.find(|node| self.nodes[*node].up).unwrap_or(0)
    }

    /// How many callers got this response.
    pub(in crate::keys) fn count_of(&self, reply: CallerResult) -> usize {
        self.outcomes.iter().filter(|outcome| outcome.reply == reply).count()
    }

    /// Checks that all running nodes have a trusted JWKS with this key.
    #[track_caller]
    pub(in crate::keys) fn assert_all_hold(&self, kid: &str) {
        for node in self.nodes.iter().filter(|node| node.up) {
            assert!(
                node.trusts(self.now, kid),
                "seed {}: node {} lacks {kid}",
                self.seed,
                node.number
            );
        }
    }
}
