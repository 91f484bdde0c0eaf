//! The simulated world: one queue of events in virtual time.

mod callers;
mod expiry;
mod faults;
mod final_checks;
mod mesh;
mod month;
mod net;

use std::collections::BTreeMap;
use std::rc::Rc;

use authmesh_proto::follower::Event as FollowerEvent;
use authmesh_proto::ident::{CHANNELS, ChannelId, EntryName, Nonce, Origin, ScopeId};
use authmesh_proto::node::Input;
use authmesh_proto::notice::Notice;
use authmesh_proto::time::Now;

use crate::bearer::{Bearer, LIFETIME};
use crate::checker::{Checker, Need, Token, Violation};
use crate::clock::{Clock, MS, SECOND, True};
use crate::names;
use crate::node::{Key, Node, Out};
use crate::redis::{Answer, Entry, Op, SealingKey, Shard, State};
use crate::rng::Rng;
use crate::rules::{Control, Rules};
use crate::scenario::{Bad, Fault, Scenario};
use crate::trace::{About, Trace};

/// How a run ended. `T` counts what happened in it.
#[derive(Debug)]
pub struct Outcome<T = Tally> {
    /// The seed.
    pub seed: u64,
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// The lines of the trace that concern the violation. Empty if the trace has no text.
    pub lines: Vec<String>,
    /// The hash of the trace.
    pub hash: u64,
    /// Events of the trace.
    pub events: u64,
    /// How often things happened.
    pub tally: T,
}

/// How often things happened. A run in which nothing happens proves nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Answers from memory.
    pub hits: u64,
    /// Answers from L2.
    pub from_l2: u64,
    /// Answers from the source.
    pub loads: u64,
    /// Tokens accepted.
    pub accepted: u64,
    /// Tokens refused because they were revoked.
    pub revoked: u64,
    /// Callers that a node refused because it was not coherent.
    pub blind: u64,
    /// Tokens accepted by a node without coherence, on a route that allows it.
    pub served_blind: u64,
    /// Dropped keys and invalidated tags.
    pub drops: u64,
    /// Revocations.
    pub marks: u64,
    /// New epochs, including the first ones.
    pub epochs: u64,
    /// Losses that nodes noticed.
    pub losses_found: u64,
    /// Log entries that a failover lost.
    pub entries_lost: u64,
    /// Statements that the log confirmed, in runs with gossip.
    pub committed: u64,
    /// Statements that all members confirmed.
    pub whole: u64,
    /// Answers of nodes that were coherent only by gossip.
    pub by_gossip: u64,
    /// Statements that were given up as lost.
    pub lost_statements: u64,
    /// Tokens refused because they live for too long.
    pub too_long: u64,
    /// In runs of a month: how often something happened.
    pub windows: u64,
    /// How many nodes were started in these windows.
    pub starts: u64,
    /// How often operators had to forget members, because as many were silent as were left after Redis had lost its data.
    pub silent_majorities: u64,
    /// How often they had to forget a member because no one had heard that it left, and there was no Redis.
    pub unheard_leaves: u64,
    /// How often a backup had brought back what a former key had sealed, so that new nodes had to wait, or operators to restart one.
    pub keys_of_backups: u64,
    /// How many tokens were refused because a clock that was ahead had revoked others for too short a time.
    pub revoked_ahead: u64,
    /// In how many windows a clock was wrong, or had just been set, so that nodes could keep and compare what had expired.
    pub wrong_clocks: u64,
}

impl Tally {
    /// Adds the numbers of another run.
    pub const fn add(&mut self, other: &Self) {
        self.hits += other.hits;
        self.from_l2 += other.from_l2;
        self.loads += other.loads;
        self.accepted += other.accepted;
        self.revoked += other.revoked;
        self.blind += other.blind;
        self.served_blind += other.served_blind;
        self.drops += other.drops;
        self.marks += other.marks;
        self.epochs += other.epochs;
        self.losses_found += other.losses_found;
        self.entries_lost += other.entries_lost;
        self.committed += other.committed;
        self.whole += other.whole;
        self.by_gossip += other.by_gossip;
        self.lost_statements += other.lost_statements;
        self.too_long += other.too_long;
        self.windows += other.windows;
        self.starts += other.starts;
        self.silent_majorities += other.silent_majorities;
        self.unheard_leaves += other.unheard_leaves;
        self.keys_of_backups += other.keys_of_backups;
        self.revoked_ahead += other.revoked_ahead;
        self.wrong_clocks += other.wrong_clocks;
    }
}

#[derive(Debug)]
enum Event {
    /// A call reaches a primary.
    Arrive {
        from: (usize, u32),
        job: u64,
        shard: usize,
        at_deposed: bool,
        /// How often the servers of the shard had swapped their roles when the call was sent.
        turns: u32,
        op: Op,
    },
    /// A server is asked whether it takes commits, after it has answered with its heads.
    Probe {
        from: (usize, u32),
        job: u64,
        shard: usize,
        turns: u32,
        heads: Answer,
    },
    /// A call is answered, or has timed out.
    Answer((usize, u32), u64, Option<Answer>),
    Notification((usize, u32), Rc<Entry>, (usize, u32)),
    /// A member tells a node something through Redis.
    Notice((usize, u32), Origin, Notice),
    /// A subscription was lost, and the node notices.
    Broken((usize, u32), usize),
    Subscribed((usize, u32), usize),
    Wake((usize, u32)),
    /// A node reads its key ring again.
    ReadRing((usize, u32)),
    Loaded((usize, u32), u64, Option<u64>),
    Gone((usize, u32), u64),
    /// The source was written, and the drop follows.
    Drop((usize, u32), usize),
    /// Callers reach a node before anything else after a suspend.
    Poke((usize, u32)),
    Fault(Fault),
    /// The end of a fault.
    Restart(usize),
    LinkGood(usize, usize),
    Moved(ChannelId, usize),
    Work,
    /// An event in the network of gossip.
    Mesh((usize, u32), mesh::Step),
    Swim,
}

struct Link {
    bad: Option<Bad>,
    bad_until: True,
    /// Until when this node asks the deposed primary.
    flip_at: True,
    /// Whether the node asks both servers by turns.
    wavers: bool,
    subscribed: bool,
    /// The number of the subscription. Notifications of an earlier one are dropped.
    subscription: u32,
    deaf: bool,
    /// Notifications arrive in the order in which they were sent.
    last_notification: True,
}

struct Slot {
    clock: Clock,
    node: Option<Node>,
    start: u32,
    suspended_until: True,
    /// Whether the node is leaving, so that no more callers come.
    leaving: bool,
    /// Without Redis: the node's own log.
    own: Shard,
    /// The longest lifetime of tokens that its next start accepts, in hours.
    limit: u16,
    /// Whether its last start is of an older version.
    is_older: bool,
    /// Whether that was raised, or may have been unknown before.
    raised: bool,
    /// How often another node has taken its place, at an address of its own.
    moves: u32,
    /// Which of two services runs on it. Their limits may differ.
    service: usize,
    /// Whether it has crashed, and starts again.
    returns: bool,
    /// Until when its registration is not written.
    unlisted_until: True,
    /// The origin of its last run.
    last: Option<Origin>,
    /// When its present run joined the others.
    joined: Option<True>,
    links: Vec<Link>,
    wake: Option<True>,
    reach: callers::Reach,
}

/// A node that waits for the end of a lease.
struct Waiter {
    from: (usize, u32),
    flight: u64,
    name: EntryName,
    nonce: Nonce,
}

/// A cluster in virtual time.
pub struct World {
    scenario: Scenario,
    rules: Rules,
    now: True,
    sequence: u64,
    /// Boxed, because the map moves its entries all the time.
    queue: BTreeMap<(True, u64), Box<Event>>,
    rng: Rng,
    slots: Vec<Slot>,
    shards: Vec<Shard>,
    /// The primary of each channel.
    owner: Vec<usize>,
    moving: Vec<bool>,
    waiters: Vec<Waiter>,
    keys: Rc<Vec<Key>>,
    tags: Vec<ScopeId>,
    hot: Vec<ChannelId>,
    /// The newest version of each key in the source.
    source: Vec<u64>,
    tokens: Vec<(Token, Bearer)>,
    checker: Checker,
    trace: Trace,
    tally: Tally,
    /// For each channel: how many epochs were started on the true log, and how many were needed.
    epoch_starts: Vec<(u64, u64)>,
    network: mesh::Network,
    /// How many seconds have passed at once, and when that was last.
    passed: (u64, True),
    /// The sealing keys. The first one seals.
    ring: Vec<SealingKey>,
    /// Yesterday's copy of each primary.
    backup: Vec<Vec<State>>,
    /// In a run of a month: what its operators know.
    life: month::Life,
}

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("World")
            .field("seed", &self.scenario.seed)
            .finish_non_exhaustive()
    }
}

impl World {
    /// A world at its beginning.
    #[must_use]
    pub fn new(scenario: Scenario, rules: Rules, text: bool) -> Self {
        let mut rng = Rng::new(scenario.seed);
        // Keys and tags are in the channels of the subjects, so that few channels are busy.
        let mut hot: Vec<ChannelId> = (0..scenario.subjects)
            .map(|n| names::subject(n).slot().channel)
            .collect();
        hot.dedup();
        let place = |rng: &mut Rng| hot[rng.index(hot.len())];
        let tags: Vec<ScopeId> = (0..3).map(|n| names::tag(n, place(&mut rng))).collect();
        let keys = (0..scenario.keys).map(|n| Key {
            name: names::key(n, place(&mut rng)),
            tags: vec![tags[0], tags[1 + n % 2]],
        });
        let keys: Rc<Vec<Key>> = Rc::new(keys.collect());
        let slots = (0..scenario.nodes).map(|_| {
            let drift = rng.between(0, 2 * scenario.drift) as i64 - scenario.drift as i64;
            let link = |_| Link {
                bad: None,
                bad_until: 0,
                flip_at: 0,
                wavers: false,
                subscribed: false,
                subscription: 0,
                deaf: false,
                last_notification: 0,
            };
            Slot {
                clock: Clock::new(rng.between(10, 100_000) * SECOND, drift),
                node: None,
                start: 0,
                suspended_until: 0,
                leaving: false,
                own: Shard::new(scenario.log_cap),
                limit: LIFETIME,
                is_older: false,
                raised: false,
                moves: 0,
                service: 0,
                returns: false,
                unlisted_until: 0,
                last: None,
                joined: None,
                links: (0..scenario.shards).map(link).collect(),
                wake: None,
                reach: callers::Reach::default(),
            }
        });
        let slots: Vec<Slot> = slots.collect();
        let mut world = Self {
            rules,
            now: 0,
            sequence: 0,
            queue: BTreeMap::new(),
            shards: (1..=scenario.shards as u32)
                .map(|number| Shard::numbered(number, scenario.log_cap))
                .collect(),
            owner: (0..CHANNELS).map(|n| n % scenario.shards).collect(),
            moving: vec![false; CHANNELS],
            waiters: Vec::new(),
            source: vec![1; keys.len()],
            tokens: Vec::new(),
            checker: Checker::new(scenario.nodes, keys.len(), scenario.mesh.is_some()),
            trace: Trace::new(text),
            tally: Tally::default(),
            epoch_starts: vec![(0, 1); CHANNELS],
            network: mesh::Network::default(),
            passed: (0, 0),
            ring: vec![0],
            backup: Vec::new(),
            life: month::Life::default(),
            slots,
            keys,
            tags,
            hot,
            rng,
            scenario,
        };
        world.plan();
        world
    }

    fn plan(&mut self) {
        let late: Vec<usize> = self
            .scenario
            .faults
            .iter()
            .filter_map(|(_, fault)| match fault {
                Fault::Join(node) => Some(*node),
                _ => None,
            })
            .collect();
        let first = self
            .scenario
            .month
            .as_ref()
            .map_or(self.slots.len(), |month| month.replicas);
        for node in (0..first).filter(|node| !late.contains(node)) {
            self.at(self.rng.clone().below(SECOND), Event::Restart(node));
            self.rng.next();
        }
        for (at, fault) in self.scenario.faults.clone() {
            self.at(at, Event::Fault(fault));
        }
        self.at(SECOND, Event::Work);
        if self.scenario.mesh.is_some() {
            self.at(0, Event::Swim);
        }
        if self.scenario.mesh.as_ref().is_some_and(|scene| !scene.has_log) {
            for shard in &mut self.shards {
                shard.down_until = True::MAX;
            }
        }
    }

    /// Runs until the end or the first violation.
    #[must_use]
    pub fn run(mut self) -> Outcome {
        match self.scenario.month.take() {
            Some(month) => self.live(&month),
            None => {
                self.run_until(self.scenario.end);
                if self.checker.violation.is_none() {
                    self.check_end();
                }
            }
        }
        let lines = match &self.checker.violation {
            Some(violation) => self.trace.about(&self.around(&violation.about)),
            None => Vec::new(),
        };
        Outcome {
            seed: self.scenario.seed,
            violation: self.checker.violation,
            lines,
            hash: self.trace.hash(),
            events: self.trace.events(),
            tally: self.tally,
        }
    }

    /// Takes all events until then, or until the first violation.
    fn run_until(&mut self, end: True) {
        while self.checker.violation.is_none()
            && let Some(next) = self.queue.first_entry()
            && next.key().0 <= end
        {
            let ((at, _), event) = next.remove_entry();
            self.now = at;
            self.take(*event);
        }
    }

    /// Adds the channels of a key and of its tags, which can void the key.
    fn around(&self, about: &[About]) -> Vec<About> {
        let keys = about.iter().filter_map(|about| match about {
            About::Key(key) => Some(&self.keys[*key]),
            _ => None,
        });
        let channels = keys.flat_map(|key| {
            let tags = key.tags.iter().map(|tag| About::Repair(tag.slot().channel));
            tags.chain([About::Repair(key.name.slot().channel)])
        });
        let node = |about: &&About| !matches!(about, About::Node(_));
        let mut all: Vec<About> = about.iter().filter(node).copied().chain(channels).collect();
        if all.is_empty() {
            all.extend(about);
        }
        all
    }

    fn at(&mut self, at: True, event: Event) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), Box::new(event));
    }

    fn after(&mut self, delay: True, event: Event) {
        self.at(self.now + delay, event);
    }

    fn local(&self, node: usize) -> Now {
        self.slots[node].clock.at(self.now)
    }

    /// Gives an event to a running node. A suspended node gets it later.
    fn with(&mut self, start: (usize, u32), event: Event, work: impl FnOnce(&mut Node, Now, Event)) {
        let slot = &mut self.slots[start.0];
        if slot.start != start.1 || slot.node.is_none() {
            return;
        }
        if slot.suspended_until > self.now {
            let at = slot.suspended_until;
            return self.at(at, event);
        }
        let now = slot.clock.at(self.now);
        let writes = self.scenario.mesh.is_none() && self.others_write(start.0);
        if let Some(node) = &mut self.slots[start.0].node {
            if writes {
                node.await_writers(now);
            }
            work(node, now, event);
        }
        self.follow_up(start);
    }

    fn others_write(&self, node: usize) -> bool {
        let mut others = self.slots.iter().enumerate().filter(|(other, _)| *other != node);
        others.any(|(_, slot)| slot.node.as_ref().is_some_and(Node::writes))
    }

    /// Carries out the requests of a node, and sets its timer.
    fn follow_up(&mut self, start: (usize, u32)) {
        loop {
            let Some(node) = &mut self.slots[start.0].node else {
                return;
            };
            let out = node.take_out();
            if out.is_empty() {
                break;
            }
            for out in out {
                self.do_for(start, out);
            }
        }
        let slot = &mut self.slots[start.0];
        let Some(node) = &slot.node else { return };
        let Some(due) = slot.clock.when(node.wake_at()) else {
            return;
        };
        let due = due.max(self.now + 1);
        if slot.wake.is_none_or(|wake| due < wake) {
            slot.wake = Some(due);
            self.at(due, Event::Wake(start));
        }
    }

    fn do_for(&mut self, start: (usize, u32), out: Out) {
        match out {
            Out::Send { job, op, timeout } => self.send(start, job, op, timeout),
            Out::Load { flight, key } => {
                // Read now and delivered late, so the value is as old as possible.
                let version = (!self.rng.per_mille(20)).then_some(self.source[key]);
                let takes = self.rng.between(MS / 10, self.scenario.load);
                self.after(takes, Event::Loaded(start, flight, version));
            }
            Out::WaitGone { flight, name, nonce } => self.waiters.push(Waiter {
                from: start,
                flight,
                name,
                nonce,
            }),
            Out::Applied(name) => {
                let mut about = vec![About::Node(start.0), About::Channel(name.channel)];
                about.extend(self.checker.keys_of(&name).map(About::Key));
                self.trace.note(self.now, &about, 1, || {
                    format!(
                        "node {} applies {:?} {} of {:?}",
                        start.0, name.channel, name.counter, name.origin
                    )
                });
                self.checker.applied(start, name);
            }
            Out::Marked(key, not_before) => self.checker.marked(start, key, not_before),
            Out::Answered {
                key,
                version,
                need,
                from,
            } => self.answered(start.0, key, version, need, from),
            Out::Again { key, need } => {
                let now = self.local(start.0);
                if let Some(node) = &mut self.slots[start.0].node {
                    node.get(now, key, need);
                }
            }
            Out::Followed(event) => self.followed(start.0, event),
            Out::Gossiped(event) => self.gossiped(start, &event),
            Out::Gossip(message) => self.send_gossip(start, message),
            Out::Notify(to, notice) => self.notify_member(start.0, to, notice),
            Out::Confirmed { name, whole } => self.confirmed(start.0, name, whole),
        }
    }

    fn answered(&mut self, node: usize, key: usize, version: u64, need: Need, from: &'static str) {
        let about = [About::Node(node), About::Key(key)];
        match from {
            // The violation itself describes a wrong answer.
            "memory" => self.trace.count(self.now, &about, 100 + version),
            _ => self.trace.note(self.now, &about, 100 + version, || {
                format!("node {node} answers key {key} from {from}: version {version}")
            }),
        }
        match from {
            "memory" => self.tally.hits += 1,
            "L2" => self.tally.from_l2 += 1,
            _ => self.tally.loads += 1,
        }
        self.checker.answered(node, key, version, need, from, self.now);
    }

    fn followed(&mut self, node: usize, event: FollowerEvent) {
        let channel = match event {
            FollowerEvent::Suspect(channel)
            | FollowerEvent::Adopted(channel)
            | FollowerEvent::Reloaded(channel)
            | FollowerEvent::LostWrites(channel) => channel,
            FollowerEvent::Refused(channel, _) | FollowerEvent::Damaged(channel) => channel,
        };
        if matches!(event, FollowerEvent::LostWrites(_)) {
            self.tally.losses_found += 1;
        }
        let about = [About::Node(node), About::Channel(channel)];
        self.trace
            .note(self.now, &about, 3, || format!("node {node} reports {event:?}"));
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Arrive {
                from,
                job,
                shard,
                at_deposed,
                turns,
                op,
            } => {
                let at_deposed = at_deposed != self.have_changed(shard, turns);
                self.arrive(from, job, shard, at_deposed, op);
            }
            Event::Probe {
                from,
                job,
                shard,
                turns,
                heads,
            } => {
                // The server was a replica when it read the heads.
                let is_primary = self.have_changed(shard, turns);
                self.send_back(from, job, shard, is_primary.then_some(heads));
            }
            Event::Work => self.work(),
            Event::Fault(fault) => self.fault(fault),
            Event::Restart(node) => self.restart(node),
            Event::LinkGood(node, shard) => self.link_good(node, shard),
            Event::Moved(channel, to) => self.moved(channel, to),
            Event::Subscribed(start, shard) => {
                let live = self.shards[shard].down_until <= self.now && self.slots[start.0].links[shard].bad.is_none();
                if !live {
                    return self.after(250 * MS, Event::Subscribed(start, shard));
                }
                if self.slots[start.0].start == start.1 {
                    self.slots[start.0].links[shard].subscribed = true;
                }
                self.with(start, event, |node, now, _| node.disconnected(now));
            }
            Event::Broken(start, shard) => {
                self.with(start, event, |node, now, _| node.disconnected(now));
                self.after(250 * MS, Event::Subscribed(start, shard));
            }
            Event::Notification(start, _, (shard, subscription)) => {
                if self.slots[start.0].links[shard].subscription == subscription {
                    self.with(start, event, |node, now, event| {
                        if let Event::Notification(_, entry, _) = event {
                            node.notification(now, &entry);
                        }
                    });
                }
            }
            Event::Notice(start, ..) => self.with(start, event, |node, now, event| {
                if let Event::Notice(_, from, notice) = event {
                    node.handle(now, Input::Notice(from, notice));
                }
            }),
            Event::Wake(start) => {
                let slot = &mut self.slots[start.0];
                if slot.wake != Some(self.now)
                    && slot.suspended_until <= self.now
                    && slot.wake.is_some_and(|at| at > self.now)
                {
                    // The timer was set again.
                    return;
                }
                if slot.suspended_until <= self.now {
                    slot.wake = None;
                }
                self.with(start, event, |node, now, _| node.tick(now));
            }
            Event::Answer(start, ..) | Event::Loaded(start, ..) | Event::Gone(start, _) => {
                self.with(start, event, |node, now, event| match event {
                    Event::Answer(_, job, answer) => node.answered(now, job, answer),
                    Event::Loaded(_, flight, version) => node.loaded(now, flight, version),
                    Event::Gone(_, flight) => node.gone(now, flight),
                    _ => {}
                })
            }
            Event::ReadRing(start) => {
                let ring = self.ring.clone();
                self.with(start, event, |node, now, _| node.set_ring(now, &ring));
            }
            Event::Drop(start, key) => self.drop_key(start, key),
            Event::Poke(start) => self.poke(start),
            Event::Swim => self.swim(),
            Event::Mesh(start, step) => {
                let until = self.slots[start.0].suspended_until;
                if until > self.now {
                    return self.at(until, Event::Mesh(start, step));
                }
                self.mesh_step(start, step);
            }
        }
    }

    fn off(&self, control: Control) -> bool {
        self.rules.off(control)
    }
}
