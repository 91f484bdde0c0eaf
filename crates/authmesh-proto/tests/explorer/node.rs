//! A node: the real state machine, the state that it shares with its callers, and its L1.

use std::cell::{Cell, RefCell};
use std::sync::OnceLock;
use std::time::Duration;

use authmesh_proto::commit::CommitConfig;
use authmesh_proto::crypto::{KeyRing, Namer, ScopeKind};
use authmesh_proto::gossip::{GossipConfig, MemberInfo};
use authmesh_proto::ident::{ChannelId, Digest, Epoch, Origin, Position, ScopeId, StatementId};
use authmesh_proto::log_reader::LogReaderConfig;
use authmesh_proto::node::{
    CallId, Invalidation, L2Read, NodeConfig, NodeMachine, SafetyRule, SafetyRules, ServingState, SharedState,
    StatementSource,
};
use authmesh_proto::revocations::{RevocationTable, element_digest};
use authmesh_proto::statement::{Note, Revocation, RevocationKey, Statement};
use authmesh_proto::time::{Moment, Now, Unix};

use crate::explorer::redis::{Call, Log};
use crate::explorer::scenarios::{Control, Scenario};
use crate::explorer::world::channel;

const WALL: Unix = 1_700_000_000;
/// No period ends by itself.
const NEVER: Duration = Duration::MAX;

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) machine: NodeMachine<DisabledRules>,
    pub(crate) shared: NodeState,
    pub(crate) clock: Moment,
    /// Calls in flight, each with what its result depends on once it was executed.
    pub(crate) calls: Vec<(CallId, Call, Option<[u8; 2]>)>,
    /// L2 reads in flight.
    pub(crate) reads: Vec<L2Read>,
    /// The version in L1, as long as it is valid.
    pub(crate) memory: Option<u8>,
    /// The oldest version that a caller who comes now may get, by everything that this node has applied.
    pub(crate) min_version: u8,
    /// Its cached fingerprint. Each change clears it.
    pub(crate) fingerprint: Cell<Option<u128>>,
}

impl Node {
    pub(crate) fn new(scenario: &Scenario, n: usize) -> Self {
        let config = NodeConfig {
            log_reader: LogReaderConfig {
                watermark_period: NEVER,
                lease: NEVER,
                repair_period: Duration::ZERO,
                mint_period: Duration::ZERO,
                retry_period: Duration::ZERO,
                audit_period: NEVER,
            },
            commit: CommitConfig {
                lookback: Duration::ZERO,
                retention: if scenario.fails_over_soon {
                    NEVER
                } else {
                    Duration::ZERO
                },
                ..CommitConfig::default()
            },
            register_period: NEVER,
            ..NodeConfig::default()
        };
        let gossip = GossipConfig {
            period: NEVER,
            ring_life: NEVER,
            redis_limit: NEVER,
            registration_life: NEVER,
            gone_after: NEVER,
            ..GossipConfig::default()
        };
        let me = MemberInfo {
            origin: origin(n),
            address: String::new(),
            name: String::new(),
        };
        let machine = NodeMachine::new(config, origin(n), DisabledRules(scenario.without), Moment::ORIGIN);
        let mut machine = machine.of_channels(scenario.channels());
        machine.join(gossip, me);
        Self {
            machine,
            shared: NodeState::default(),
            clock: Moment::ORIGIN,
            calls: Vec::new(),
            reads: Vec::new(),
            memory: None,
            min_version: 0,
            fingerprint: Cell::new(None),
        }
    }

    pub(crate) const fn now(&self) -> Now {
        Now {
            boot: self.clock,
            wall: WALL,
        }
    }

    pub(crate) fn applied(&self, c: usize) -> Option<(Epoch, Position)> {
        self.machine.applied(channel(c))
    }

    /// Whether it has applied the logs to their ends, and knows it.
    pub(crate) fn is_current(&self, logs: &[Log]) -> bool {
        let mut logs = logs.iter().enumerate();
        logs.all(|(c, log)| {
            let settled = self.machine.log_reader().settled(channel(c));
            settled.is_some_and(|head| head.position == log.head().position)
        })
    }
}

pub(crate) const fn origin(n: usize) -> Origin {
    Origin([1 + n as u8; 16])
}

/// The rules that are disabled in a machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DisabledRules(&'static [Control]);

impl SafetyRules for DisabledRules {
    fn on(&self, rule: SafetyRule) -> bool {
        // Registrations, receipts, starts and deposed primaries are not searched.
        let is_searched = !matches!(
            rule,
            SafetyRule::ProofsOfMembers
                | SafetyRule::CheckStamps
                | SafetyRule::FlushAfterLoss
                | SafetyRule::AwaitMembers
                | SafetyRule::MarkerForWriteBacks
                | SafetyRule::MarkerForOpenSlots
                | SafetyRule::AwaitWriters
        );
        is_searched && !self.0.iter().any(|control| control.rule() == Some(rule))
    }
}

/// What a node shares with its callers.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeState {
    /// Its revocations by their scopes; those of tags with the position of the newest statement.
    pub(crate) held: RefCell<Held>,
    pub(crate) effects: RefCell<Vec<Effect>>,
}

type Held = Vec<(ScopeId, Option<(Epoch, Position)>)>;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    Applied(StatementId),
    Invalidated(Invalidation),
}

thread_local! {
    /// One real table serves all nodes: it is large, and has few revocations.
    static TABLE: RefCell<(Held, RevocationTable)> = RefCell::new((Held::new(), RevocationTable::new(16)));
    static DIGESTS: RefCell<Vec<(ScopeId, Digest)>> = const { RefCell::new(Vec::new()) };
}

fn namer() -> &'static Namer {
    static NAMER: OnceLock<Namer> = OnceLock::new();
    NAMER.get_or_init(|| Namer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), "search"))
}

/// The scope of a statement; [`TAG`]: that of the key's tag.
pub(crate) const fn scope(channel: ChannelId, number: u8) -> ScopeId {
    let mut scope = [number; 16];
    scope[0] = channel.number() << 2;
    ScopeId(scope)
}

pub(crate) const TAG: u8 = 0xff;

/// The revocation of a scope. Those of one tag are equal.
pub(crate) fn revocation(scope: ScopeId) -> Revocation {
    Revocation {
        key: RevocationKey::from(scope),
        kind: match scope.0[1] {
            TAG => ScopeKind::Tag,
            _ => ScopeKind::Subject,
        },
        not_before: WALL,
        expires: WALL.next_multiple_of(3600),
        note: Note::default(),
        extension: None,
    }
}

/// The same with its digest, which takes long to compute.
pub(crate) fn digested(scope: ScopeId) -> (Revocation, Digest) {
    let revocation = revocation(scope);
    let digest = DIGESTS.with_borrow_mut(|digests| {
        let known = digests.iter().find(|(of, _)| *of == scope);
        known.map(|(_, digest)| *digest).unwrap_or_else(|| {
            digests.push((scope, element_digest(namer(), &revocation)));
            digests[digests.len() - 1].1
        })
    });
    (revocation, digest)
}

impl SharedState for NodeState {
    fn read<T>(&self, read: impl FnOnce(&RevocationTable) -> T) -> T {
        self.change(|table| read(table))
    }

    fn change<T>(&self, change: impl FnOnce(&mut RevocationTable) -> T) -> T {
        TABLE.with_borrow_mut(|(held, table)| {
            if *held != *self.held.borrow() {
                let now = |boot, wall| Now { boot, wall };
                for (scope, _) in held.iter() {
                    table.remove_expired_in(scope.slot().channel, now(Moment::NEVER, Unix::MAX), 0, namer());
                }
                held.clone_from(&self.held.borrow());
                for (scope, position) in held.iter() {
                    table.apply_digested(now(Moment::ORIGIN, WALL), digested(*scope), *position, namer());
                }
            }
            let result = change(table);
            if !table.is_empty() {
                held.clear();
                for channel in ChannelId::all().take(2) {
                    let tags: Held = table.tags_of(channel).collect();
                    let position = |scope| tags.iter().find(|(tag, _)| *tag == scope).and_then(|(_, at)| *at);
                    let scopes = table.of_channel(channel).map(|revocation| revocation.key.scope);
                    held.extend(scopes.map(|scope| (scope, position(scope))));
                }
                self.held.borrow_mut().clone_from(held);
            }
            result
        })
    }

    fn invalidate(&self, what: Invalidation) {
        self.effects.borrow_mut().push(Effect::Invalidated(what));
    }

    fn revoked(&self, _scopes: &[ScopeId]) {}

    fn publish(&self, _state: ServingState) {}

    fn applies(&self, statement: &Statement, _from: StatementSource) {
        self.effects.borrow_mut().push(Effect::Applied(statement.id));
    }

    fn namer(&self) -> &Namer {
        namer()
    }

    fn random(&self) -> [u8; 16] {
        [0; 16]
    }
}
