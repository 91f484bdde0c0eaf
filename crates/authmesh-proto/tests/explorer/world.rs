//! The world: Redis, two nodes, the source of one key, and callers that read it.

use std::hash::Hash as _;
use std::rc::Rc;
use std::time::Duration;

use authmesh_proto::gossip::message::Item;
use authmesh_proto::gossip::{self, Census};
use authmesh_proto::ident::{ChannelId, EntryName, Position, ScopeId, StatementId};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::node::{self, Action, CallResult, Heads, Input, Invalidation, Members, Message, NodeMachine};
use authmesh_proto::statement::{KINDS, Statement, StatementBody};
use authmesh_proto::time::{Moment, Now};

use crate::explorer::fill::{Flight, NONCES};
use crate::explorer::node::{DisabledRules, Effect, Node, NodeState, TAG, origin, revocation, scope};
use crate::explorer::redis::{Call, Log, Payload, Value};
use crate::explorer::scenarios::{Calls, Control, Kind, Scenario};
use crate::search::FingerprintHasher;

/// The channel of the key.
pub(crate) const KEY: usize = 0;
pub(crate) const NAME: EntryName = EntryName([0; 32]);
/// Only the order of a node's instants matters.
pub(crate) const STEP: Duration = Duration::from_nanos(1);
/// Longer than a node waits before it commits a statement of another one.
const FOREIGN_COMMIT_WAIT: Duration = Duration::from_millis(2001);

pub(crate) fn channel(c: usize) -> ChannelId {
    ChannelId::new(c as u8).unwrap()
}

#[derive(Clone, Debug)]
pub(crate) struct World<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) logs: [Log; 2],
    pub(crate) value: Value,
    pub(crate) failed_over: bool,
    /// The node that has made each statement.
    origins: Vec<usize>,
    pub(crate) nodes: [Rc<Node>; 2],
    pub(crate) fills: [Option<Flight>; 2],
    /// How many fills have begun.
    pub(crate) begun: usize,
    /// How many calls have failed.
    pub(crate) failures: usize,
    /// Describes an invalid response that a caller got.
    pub(crate) violation: Option<String>,
}

impl<'a> World<'a> {
    /// Both nodes have joined; there was no statement and no caller.
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let mut world = Self {
            scenario,
            logs: [0, 1].map(Log::new),
            value: Value::Nothing,
            failed_over: !scenario.failover,
            origins: Vec::new(),
            nodes: [0, 1].map(|n| Rc::new(Node::new(scenario, n))),
            fills: [None, None],
            begun: 0,
            failures: 0,
            violation: None,
        };
        for n in 0..2 {
            world.run(n, |machine, now, shared| machine.tick(now, shared));
            while let Some((.., done)) = world.nodes[n].calls.first() {
                match done {
                    None => world.execute(n, 0),
                    Some(_) => world.deliver_result(n, 0),
                }
            }
            assert_eq!(world.nodes[n].machine.serving_state().coherent_until, Moment::NEVER);
        }
        world
    }

    /// A node, to be changed.
    pub(crate) fn node(&mut self, n: usize) -> &mut Node {
        let node = Rc::make_mut(&mut self.nodes[n]);
        node.fingerprint.set(None);
        node
    }

    pub(crate) fn is_disabled(&self, control: Control) -> bool {
        self.scenario.without.contains(&control)
    }

    pub(crate) fn made(&self) -> u8 {
        self.origins.len() as u8
    }

    pub(crate) fn logs(&self) -> &[Log] {
        &self.logs[..self.scenario.channels()]
    }

    fn statement_id(&self, s: u8) -> StatementId {
        let of = |s: u8| (self.origins[usize::from(s)], self.scenario.kind(s).channel());
        StatementId {
            origin: origin(of(s).0),
            channel: channel(of(s).1),
            counter: (0..=s).filter(|other| of(*other) == of(s)).count() as u64,
        }
    }

    /// What a statement revokes. `None` for a key invalidation.
    pub(crate) fn scope(&self, s: u8) -> Option<ScopeId> {
        match self.scenario.kind(s) {
            Kind::Tag(c) => Some(scope(channel(c), TAG)),
            Kind::Revoke(c) => Some(scope(channel(c), s)),
            Kind::InvalidateKey | Kind::InvalidateOtherKey(_) => None,
        }
    }

    pub(crate) fn tag(&self) -> ScopeId {
        scope(channel(self.scenario.tag().unwrap_or(KEY)), TAG)
    }

    pub(crate) fn statement(&self, s: u8) -> Statement {
        let body = match (self.scope(s), self.scenario.kind(s)) {
            (Some(scope), _) => StatementBody::Revocation(revocation(scope)),
            (None, Kind::InvalidateKey) => StatementBody::KeyInvalidation(NAME),
            (None, other) => {
                let mut name = [0xff; 32];
                name[0] = (other.channel() as u8) << 2;
                StatementBody::KeyInvalidation(EntryName(name))
            }
        };
        Statement {
            id: self.statement_id(s),
            body,
        }
    }

    /// A statement that is committed again. It does not matter by whom.
    pub(crate) fn restatement(&self, s: u8) -> Statement {
        let Statement { id, body } = self.statement(s);
        Statement {
            id: StatementId::restatement(origin(2), id.channel),
            body,
        }
    }

    /// Calls a node's machine, and executes its actions.
    fn run(&mut self, n: usize, act: impl FnOnce(&mut NodeMachine<DisabledRules>, Now, &NodeState)) {
        let node = self.node(n);
        node.clock = node.clock.plus(STEP);
        let now = node.now();
        act(&mut node.machine, now, &node.shared);
        self.take_effect(n);
        while let Some(action) = self.node(n).machine.poll() {
            match action {
                Action::Call(id, call) => self.call(n, id, call),
                // A node joins only after a census. There are no seeds, so it finds nothing.
                Action::Send(Message::Census(_)) => {
                    self.handle(n, Input::Gossip(gossip::Input::Census(Some(Census::default()))));
                }
                _ => {}
            }
        }
    }

    pub(crate) fn handle(&mut self, n: usize, input: Input) {
        self.run(n, |machine, now, shared| machine.handle(now, input, shared));
    }

    /// What the machine has applied and invalidated.
    fn take_effect(&mut self, n: usize) {
        for effect in self.nodes[n].shared.effects.take() {
            match effect {
                Effect::Applied(id) => {
                    let s = (0..self.made()).find(|s| self.statement_id(*s) == id);
                    self.require(n, s.map_or(0, |s| 1 << s));
                }
                Effect::Invalidated(what) => {
                    let key = NAME.slot().channel;
                    let tag = self.tag();
                    let invalidates = match what {
                        Invalidation::Entry(name) => name == NAME,
                        Invalidation::Tag(scope) | Invalidation::LostTag(scope) => scope == tag,
                        Invalidation::Channel(channel) | Invalidation::LostChannel(channel) => {
                            let rule = match self.nodes[n].machine.log_reader().settled(channel) {
                                Some(_) => Control::InvalidateAfterLoad,
                                None => Control::InvalidateBeforeLoad,
                            };
                            !self.is_disabled(rule) && (channel == key || channel == tag.slot().channel)
                        }
                    };
                    if invalidates && (!self.is_disabled(Control::Stamps) || what == Invalidation::Entry(NAME)) {
                        self.node(n).memory = None;
                    }
                    if invalidates && !self.is_disabled(Control::Stamps) {
                        let fills = self.fills.iter_mut().flatten();
                        fills
                            .filter(|fill| fill.node == n)
                            .for_each(|fill| fill.is_invalid = true);
                    }
                }
            }
        }
        // Everything up to its watermark counts as applied, also what it has skipped by loading a table.
        for c in 0..self.scenario.channels() {
            let at = self.nodes[n]
                .applied(c)
                .and_then(|(_, position)| self.logs[c].find(&position));
            self.require(n, at.map_or(0, |at| self.logs[c].statements(at)));
        }
    }

    /// From now on no caller on this node may get what these statements invalidate.
    fn require(&mut self, n: usize, statements: u8) {
        let all = (0..self.made()).filter(|s| statements >> s & 1 == 1);
        let versions = all
            .filter(|s| self.scenario.kind(*s).invalidates_key())
            .map(|s| self.scenario.version(s + 1));
        let version = versions.max().unwrap_or(0);
        if version > self.nodes[n].min_version {
            self.node(n).min_version = version;
        }
    }

    fn call(&mut self, n: usize, id: node::CallId, call: node::Call) {
        let call = match call {
            node::Call::Heads => Call::Heads,
            node::Call::Log(channel, from) => Call::Log(channel.index(), from),
            node::Call::Table(channel, _) => Call::Table(channel.index()),
            node::Call::StartEpoch(channel, expected) => Call::StartEpoch(channel.index(), expected),
            node::Call::Commit { statement, .. } => match self.payload(n, &statement) {
                Some(payload) => Call::Commit(statement.id.channel.index(), payload),
                // It never succeeds, or seems to.
                None if statement.id.counter > 0 => return,
                None => return self.handle(n, Input::CallEnded(id, Some(CallResult::Done))),
            },
            node::Call::Members => {
                // The other node has no need to confirm anything here.
                let members = Members {
                    records: vec![(self.nodes[n].machine.origin(), record())],
                    ..Members::default()
                };
                return self.handle(n, Input::CallEnded(id, Some(CallResult::Members(members))));
            }
            node::Call::Register { .. } => {
                return self.handle(n, Input::CallEnded(id, Some(CallResult::Registered(true))));
            }
            // Only the simulator checks what a node learns from earlier entries.
            node::Call::History(..) => return self.handle(n, Input::CallEnded(id, None)),
            // This log has no log-only entries, so the node starts an epoch instead.
            node::Call::Flush(channel, _) => {
                return self.run(n, |machine, now, shared| {
                    machine.replace_flush_with_epoch(channel, shared);
                    machine.handle(now, Input::CallEnded(id, Some(CallResult::Done)), shared);
                });
            }
            node::Call::ReadStamp(_) | node::Call::WriteStamp(..) => unreachable!("starts are not searched"),
            node::Call::Forget(_) | node::Call::Purge(..) | node::Call::PublishMarker | node::Call::Writers => {
                return self.handle(n, Input::CallEnded(id, Some(CallResult::Done)));
            }
        };
        let calls = &mut self.node(n).calls;
        calls.push((id, call, None));
        let last = calls.len() - 1;
        if matches!(call, Call::Log(..) | Call::Table(_)) && self.scenario.log_calls != Calls::ThreeSteps {
            self.execute(n, last);
        }
    }

    /// What a commit writes. `None`: Redis does not take it, since a rule is disabled.
    fn payload(&self, n: usize, statement: &Statement) -> Option<Payload> {
        let mut statements = (0..self.made()).rev();
        let channel = statement.id.channel;
        if statement.id.counter > 0 {
            let payload = Payload::Statement(statements.find(|s| self.statement_id(*s) == statement.id)?);
            let again = self.logs[channel.index()]
                .entries
                .iter()
                .any(|entry| entry.payload == payload);
            let is_own = statement.id.origin == origin(n);
            return (!again || !is_own || !self.is_disabled(Control::Overtaken)).then_some(payload);
        }
        let rule = match self.nodes[n].machine.log_reader().settled(channel) {
            Some(_) => Control::RecommitAfterAdoption,
            None => Control::RecommitBeforeNewEpoch,
        };
        let same = statements.find(|s| self.statement(*s).body == statement.body)?;
        (!self.is_disabled(rule)).then_some(Payload::Restatement(same))
    }

    /// Executes a call in Redis. If calls take one step, this also delivers the result.
    pub(crate) fn execute(&mut self, n: usize, at: usize) {
        let done = self.redis(n, self.nodes[n].calls[at].1);
        self.node(n).calls[at].2 = Some(done);
        if self.scenario.log_calls == Calls::OneStep {
            self.deliver_result(n, at);
        }
    }

    /// Delivers the result of a call.
    pub(crate) fn deliver_result(&mut self, n: usize, at: usize) {
        let (id, call, done) = self.node(n).calls.remove(at);
        let done = done.unwrap();
        let result = self.call_result(n, call, done);
        self.handle(n, Input::CallEnded(id, Some(result)));
        if let Call::Table(c) = call {
            // Its revocations are in force, whatever the node makes of the log.
            let revoked = (0..self.made()).filter(|s| self.scope(*s).is_some());
            let revoked = revoked.fold(0, |all, s| all | 1 << s);
            self.require(n, self.logs[c].statements(done[0]) & revoked);
        }
    }

    pub(crate) fn fail(&mut self, n: usize, at: usize) {
        self.failures += 1;
        let (id, ..) = self.node(n).calls.remove(at);
        self.handle(n, Input::CallEnded(id, None));
    }

    /// The source is written, and a node creates the statement about it.
    pub(crate) fn create_statement(&mut self, n: usize) {
        self.origins.push(n);
        let Statement { id, body } = self.statement(self.made() - 1);
        self.run(n, |machine, now, shared| {
            machine.submit(now, vec![body], shared).unwrap();
            machine.handle(now, Input::Unawaited(id), shared);
        });
    }

    pub(crate) fn has_received(&self, s: u8, n: usize) -> bool {
        let gossip = self.nodes[n].machine.gossip();
        gossip.is_some_and(|gossip| gossip.has_applied(&self.statement_id(s)))
    }

    /// A node receives a statement by gossip.
    pub(crate) fn receive_gossip(&mut self, s: u8, n: usize) {
        let statements = vec![self.statement(s).encode()];
        self.handle(n, Input::Gossip(gossip::Input::Item(Item { statements }.encode())));
    }

    /// Whether a node will commit a statement once it has waited: its own, after a failure, or one of the other node,
    /// which has nothing left to commit.
    pub(crate) fn is_waiting(&self, n: usize) -> bool {
        let node = &self.nodes[n];
        let other = &self.nodes[1 - n].machine;
        let all = node.machine.uncommitted();
        let own = node.machine.unlogged();
        let has_failed = own > 0 && node.calls.is_empty();
        let holds = all > own && other.unlogged() == 0 && !self.is_disabled(Control::HolderCommits);
        node.is_current(self.logs()) && (has_failed || holds)
    }

    /// A node waits so long that it commits what is left to commit.
    pub(crate) fn wait(&mut self, n: usize) {
        let node = self.node(n);
        node.clock = node.clock.plus(FOREIGN_COMMIT_WAIT);
        self.run(n, |machine, now, shared| machine.tick(now, shared));
    }

    /// A node reads the heads, and learns that of one channel. If calls take three steps, it gets both later.
    pub(crate) fn compare(&mut self, n: usize, c: usize) {
        self.handle(n, Input::Disconnected);
        if self.scenario.log_calls != Calls::ThreeSteps {
            let (id, ..) = self.node(n).calls.pop().unwrap();
            let known = |c| self.nodes[n].machine.log_reader().watermark(channel(c));
            let mut heads: Vec<_> = (0..self.scenario.channels()).map(known).collect();
            heads[c] = Some(self.logs[c].head());
            let heads = Heads {
                heads,
                servers: Vec::new(),
                registered: true,
            };
            self.handle(n, Input::CallEnded(id, Some(CallResult::Heads(Some(heads)))));
        }
    }

    /// A node gets a log notification.
    pub(crate) fn notify(&mut self, n: usize, c: usize, at: u8) {
        let mut entry = self.opened(c, at);
        if self.is_disabled(Control::Link) {
            entry.head.previous = self.nodes[n].applied(c).map(|(_, position)| position);
        }
        self.handle(n, Input::Notification(entry));
    }

    /// Equal for worlds that behave alike.
    pub(crate) fn compute_fingerprint(&self) -> u128 {
        let mut hasher = FingerprintHasher::NEW;
        (&self.origins, self.failed_over, self.begun, self.failures).hash(&mut hasher);
        for (c, log) in self.logs().iter().enumerate() {
            let applied = self.nodes.iter().map(|node| self.oldest(node, c)).min();
            // A failover may bring any entry back.
            let from = applied.filter(|_| self.failed_over).unwrap_or(0);
            log.hash_state(from, &mut hasher);
        }
        [0, 1].map(|n| self.node_fingerprint(n)).hash(&mut hasher);
        // The fills are symmetric.
        let fills = [false, true].map(|swapped| {
            let mut hasher = if swapped {
                FingerprintHasher::swapping(NONCES)
            } else {
                FingerprintHasher::NEW
            };
            self.value.hash(&mut hasher);
            self.deleted().for_each(|value| value.hash(&mut hasher));
            let mut fills: Vec<&Flight> = self.fills.iter().flatten().collect();
            if swapped {
                fills.reverse();
            }
            fills.iter().for_each(|fill| fill.hash_state(&mut hasher));
            (fills.len(), hasher.finish_u128())
        });
        fills.iter().min().hash(&mut hasher);
        hasher.finish_u128()
    }

    /// The oldest entry that a node has applied, or will get with a result.
    fn oldest(&self, node: &Node, c: usize) -> u8 {
        let responses = node.calls.iter().filter_map(|(_, call, done)| match *call {
            Call::Heads => done.map(|done| done[c]),
            Call::Log(of, _) | Call::Table(of) | Call::Commit(of, _) if of == c => done.map(|done| done[0]),
            _ => None,
        });
        let watermark = node.applied(c).and_then(|(_, position)| self.logs[c].find(&position));
        responses.chain(watermark).min().unwrap_or(0)
    }

    fn node_fingerprint(&self, n: usize) -> u128 {
        let node = &self.nodes[n];
        let fingerprint = node.fingerprint.get().unwrap_or_else(|| {
            let mut hasher = FingerprintHasher::NEW;
            // By a record with a tag, or as the result of a commit.
            let is_named = |channel: ChannelId, position: &Position| {
                let responses = node.calls.iter().any(|(_, call, done)| match (call, done) {
                    (Call::Commit(c, _), Some([at, _])) => self.logs[*c].entry(*at).head.position == *position,
                    _ => false,
                });
                responses || self.scenario.tag() == Some(channel.index())
            };
            let now = node.clock.plus(STEP);
            node.machine.hash_state(now, &node.reads, is_named, &mut hasher);
            for (_, call, done) in &node.calls {
                // Entries have numbers that tell how many were lost, and nonces that do not.
                let nonce = |c: usize, at: u8| self.logs[c].entry(at).head.position.nonce;
                call.hash(&mut hasher);
                done.map(|done| match *call {
                    Call::Heads => [0, 1].map(|c| nonce(c, done[c])).hash(&mut hasher),
                    Call::Log(c, _) | Call::Table(c) | Call::Commit(c, _) => nonce(c, done[0]).hash(&mut hasher),
                    Call::StartEpoch(..) => done.hash(&mut hasher),
                })
                .hash(&mut hasher);
            }
            (&*node.shared.held.borrow(), node.memory, node.min_version).hash(&mut hasher);
            hasher.finish_u128()
        });
        node.fingerprint.set(Some(fingerprint));
        fingerprint
    }
}

/// The registration of a node without gossip.
fn record() -> MemberRecord {
    MemberRecord {
        name: String::new(),
        address: String::new(),
        version: String::new(),
        wire_versions: Vec::new(),
        statement_kinds: KINDS.to_vec(),
        sequence: 1,
        gossip: String::new(),
        view: Vec::new(),
    }
}
