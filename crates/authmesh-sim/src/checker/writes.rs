//! What Redis has really done with the key of each write, and which outcomes that allows.

use std::rc::Rc;

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::fill::{HoldOutcome, LeaseOutcome};
use authmesh_proto::ident::{EntryName, Nonce, StatementId};
use authmesh_proto::write::insert::InsertOutcome;
use authmesh_proto::write::insert_if_absent::Outcome;

use super::Excuse;
use crate::clock::{Nanos, nanos};
use crate::node::{CONTESTED_TTL, CacheKey};
use crate::redis::{Answer, Entry, Op, Payload};

pub const ONE_WINNER: &str = "cache: a key has one winner";
pub const TRUE_OUTCOMES: &str = "cache: a write's outcome is true";

/// What has happened to one key of a write since the write began.
#[derive(Debug)]
pub struct KeyHistory {
    pub write: Nonce,
    pub key: Rc<CacheKey>,
    pub began_at: Nanos,
    /// The write's own invalidations, in order.
    pub invalidations: Vec<StatementId>,
    /// Whether a log has got the first of them.
    pub is_logged: bool,
    /// When Redis stored the write's value.
    pub stored_at: Option<Nanos>,
    /// When the write's hold expires, or would have without its release.
    pub held_until: Option<Nanos>,
    /// Whether the hold could not be taken, or has expired before a renewal.
    pub has_hold_gap: bool,
    /// Whether another call has locked, stored or invalidated the key after `is_logged`.
    is_overwritten: bool,
    /// Whether a log has got a new invalidation of the key or of a tag.
    is_invalidated: bool,
    /// Whether Redis has lost or outdated the key's value, or a former primary has responded for it.
    pub is_lost: bool,
    /// The first fault that may have freed the key for a second winner.
    pub freed_by: Option<Excuse>,
}

impl KeyHistory {
    #[must_use]
    pub const fn new(write: Nonce, key: Rc<CacheKey>, began_at: Nanos) -> Self {
        Self {
            write,
            key,
            began_at,
            invalidations: Vec::new(),
            is_logged: false,
            stored_at: None,
            held_until: None,
            has_hold_gap: false,
            is_overwritten: false,
            is_invalidated: false,
            is_lost: false,
            freed_by: None,
        }
    }

    pub fn on_loss(&mut self, cause: Excuse) {
        self.is_lost = true;
        self.freed_by.get_or_insert(cause);
    }

    /// `is_repeat`: a log has had the entry's statement before.
    pub fn on_append(&mut self, entry: &Entry, is_repeat: bool) {
        match entry.payload {
            _ if entry.channel != self.key.name.slot().channel => {}
            Payload::Statement { whole: true, .. } => {}
            Payload::Statement { whole: false, .. } => self.on_loss(Excuse::WinnerAfterMigration),
            Payload::NewEpoch | Payload::Flush => self.on_loss(Excuse::WinnerAfterFlush),
        }
        let Payload::Statement { statement, .. } = &entry.payload else {
            return;
        };
        match InvalidationTarget::of(&statement.body) {
            Some(InvalidationTarget::Entry(name)) if name == self.key.name => {
                self.is_overwritten |= self.is_logged;
                self.is_logged |= self.invalidations.first() == Some(&statement.id);
            }
            Some(InvalidationTarget::Tag(tag)) if self.key.tags.contains(&tag) => {}
            _ => return,
        }
        if is_repeat {
            self.freed_by.get_or_insert(Excuse::WinnerAfterRepeat);
        } else {
            self.is_invalidated = true;
        }
    }

    pub fn on_write(&mut self, write: &L2Write, now: Nanos) {
        match write.effect {
            _ if write.name != self.key.name => {}
            _ if write.by != self.write => self.is_overwritten |= self.is_logged,
            L2Effect::Locked => {}
            L2Effect::Stored => self.stored_at = Some(now),
            L2Effect::Held(ttl) => {
                self.has_hold_gap |= self.held_until.is_some_and(|until| until <= now);
                self.held_until = self.held_until.max(Some(now + ttl));
            }
        }
    }

    /// Whether this winner's value lasts beyond `at`, if nothing removes it.
    fn has_value_after(&self, at: Nanos) -> bool {
        self.stored_at
            .is_some_and(|stored_at| at < stored_at + nanos(CONTESTED_TTL))
    }

    /// Whether this write has won its key, and its value has neither expired nor been invalidated.
    #[must_use]
    pub fn is_winner(&self, now: Nanos) -> bool {
        self.has_value_after(now) && !self.is_invalidated
    }

    /// Whether only a fault that the documentation of held writes lists has let a node cache the key until now.
    #[must_use]
    pub fn is_exposed(&self, now: Nanos) -> bool {
        self.has_hold_gap || self.is_lost || self.held_until.is_some_and(|until| until <= now)
    }

    /// `all` has the histories of all writes.
    #[must_use]
    pub fn allows_insert(&self, outcome: InsertOutcome, all: &[Self]) -> bool {
        match outcome {
            InsertOutcome::Stored => self.stored_at.is_some(),
            InsertOutcome::Superseded => self.is_overwritten,
            InsertOutcome::Held => self.rivals(all).any(|other| other.held_until > Some(self.began_at)),
            InsertOutcome::Local | InsertOutcome::Failed => true,
        }
    }

    #[must_use]
    pub fn allows_insert_if_absent(&self, outcome: Outcome, all: &[Self]) -> bool {
        match outcome {
            Outcome::Won => self.stored_at.is_some(),
            Outcome::Lost => {
                self.stored_at.is_none() && self.rivals(all).any(|other| other.has_value_after(self.began_at))
            }
            Outcome::Undecided | Outcome::AwaitingLog | Outcome::NoLog => self.stored_at.is_none(),
            Outcome::Failed => true,
        }
    }

    fn rivals<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        all.iter()
            .filter(|other| other.key.name == self.key.name && other.write != self.write)
    }
}

/// A change that a call has made to an L2 value.
#[derive(Debug)]
pub struct L2Write {
    pub name: EntryName,
    /// The nonce of the write or fill.
    pub by: Nonce,
    pub effect: L2Effect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum L2Effect {
    Locked,
    Stored,
    Held(Nanos),
}

impl L2Write {
    #[must_use]
    pub fn of(op: &Op, answer: &Answer) -> Option<Self> {
        let (Op::Lock { name, nonce: by, .. }
        | Op::StoreOrLock { name, nonce: by, .. }
        | Op::Store { name, nonce: by, .. }
        | Op::InsertIfAbsent { name, caller: by, .. }
        | Op::Hold { name, nonce: by, .. }) = *op
        else {
            return None;
        };
        let effect = match (op, answer) {
            (_, Answer::Locked(LeaseOutcome::Taken(..))) => L2Effect::Locked,
            (_, Answer::Written(true)) => L2Effect::Stored,
            (Op::Hold { ttl, .. }, Answer::Held(HoldOutcome::Taken | HoldOutcome::Renewed)) => L2Effect::Held(*ttl),
            _ => return None,
        };
        Some(Self { name, by, effect })
    }
}
