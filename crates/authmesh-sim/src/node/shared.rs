//! The state that a simulated node's state machine writes and its lookups read.

use std::cell::{Cell, RefCell};

use authmesh_proto::clocks::Reading;
use authmesh_proto::crypto::Namer;
use authmesh_proto::freshness::{InvalidationHistory, RevocationCounter, SlotHistory};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::node::{Invalidation, ServingState, SharedState, StatementSource};
use authmesh_proto::revocations::RevocationTable;
use authmesh_proto::statement::{Revocation, Statement};
use authmesh_proto::time::{Now, Unix};

use super::action_hash::ActionHash;
use super::{Bounds, Output};
use crate::names;
use crate::rng::Rng;

/// Two keys share each slot, so the history often has to forget one.
const NAMES_PER_SLOT: usize = 1;

pub(super) struct NodeState {
    pub(super) history: InvalidationHistory<RefCell<SlotHistory>>,
    pub(super) revocation_counter: RevocationCounter,
    pub(super) revocations: RefCell<RevocationTable>,
    pub(super) serving_state: Cell<ServingState>,
    pub(super) rng: RefCell<Rng>,
    pub(super) redis_clock: Cell<Option<Reading>>,
    pub(super) has_redis_replied: bool,
    /// Events that wait to be passed to the simulation.
    pub(super) outputs: RefCell<Vec<Output>>,
    pub(super) actions: ActionHash,
    /// An injected defect (`NoBump`), which the checker must notice.
    pub(super) ignores_channel_invalidations: bool,
    overflows_history: bool,
}

impl NodeState {
    pub(super) fn new(rng: Rng, ignores_channel_invalidations: bool, bounds: Bounds) -> Self {
        Self {
            history: InvalidationHistory::new(NAMES_PER_SLOT),
            revocation_counter: RevocationCounter::new(),
            revocations: RefCell::new(RevocationTable::new(bounds.max_revocations)),
            serving_state: Cell::default(),
            rng: RefCell::new(rng),
            redis_clock: Cell::new(None),
            has_redis_replied: false,
            outputs: RefCell::default(),
            actions: ActionHash::default(),
            ignores_channel_invalidations,
            overflows_history: bounds.overflows_history,
        }
    }
}

impl SharedState for NodeState {
    fn read<T>(&self, read: impl FnOnce(&RevocationTable) -> T) -> T {
        read(&self.revocations.borrow())
    }

    fn change<T>(&self, change: impl FnOnce(&mut RevocationTable) -> T) -> T {
        change(&mut self.revocations.borrow_mut())
    }

    fn invalidate(&self, invalidation: Invalidation) {
        self.actions.add_text(invalidation);
        match invalidation {
            Invalidation::Entry(name) => {
                self.history.invalidate((&name).into());
                if self.overflows_history {
                    self.history.invalidate((&names::neighbor(name)).into());
                }
            }
            // The simulation treats an invalidation that may have been missed like a real one.
            Invalidation::Tag(tag) | Invalidation::LostTag(tag) => {
                self.history.invalidate((&tag).into());
            }
            Invalidation::Channel(_) | Invalidation::LostChannel(_) if self.ignores_channel_invalidations => {}
            Invalidation::Channel(channel) | Invalidation::LostChannel(channel) => {
                self.history.invalidate_channel(channel)
            }
        }
    }

    fn revoked(&self, scopes: &[ScopeId]) {
        self.actions.add(scopes);
        self.revocation_counter.bump();
    }

    fn publish(&self, serving_state: ServingState) {
        let ServingState {
            coherent_until,
            loaded,
            cut_off,
            forgotten,
        } = serving_state;
        self.actions.add((coherent_until, loaded, cut_off, forgotten));
        self.serving_state.set(serving_state);
    }

    /// Called before a statement takes effect on this node.
    fn applies(&self, statement: &Statement, from: StatementSource) {
        self.actions.add_statement(statement);
        self.actions.add(from as u8);
        self.outputs.borrow_mut().push(Output::Applied(statement.id));
    }

    /// Called for each revocation that this node applies.
    fn enforced(&self, revocation: &Revocation) {
        self.actions.add(revocation);
        self.outputs
            .borrow_mut()
            .push(Output::RevocationApplied(revocation.key, revocation.not_before));
    }

    /// A lower bound on the current time of Redis.
    fn other_clock(&self, now: Now) -> Option<Unix> {
        let reading = self.redis_clock.get()?;
        Some(reading.earliest(now.boot))
    }

    fn has_redis_replied(&self) -> bool {
        self.has_redis_replied
    }

    /// The keyed hash that derives the IDs of revoked users, sessions and tags.
    fn namer(&self) -> &Namer {
        names::namer()
    }

    fn random(&self) -> [u8; 16] {
        self.rng.borrow_mut().bytes()
    }
}
