//! Replaces a key's value on every node, and finds out whether the other nodes have got the new one.
//!
//! ```text
//! invalidate -> await earlier invalidations -> store or lock -> (locked) store -> (unshared) is Redis down?
//! ```

use alloc::collections::VecDeque;
use core::time::Duration;

use super::{Delivery, LockReply, StoreReply};
use crate::fill::{FillConfig, Place};
use crate::ident::{ChannelId, Epoch};
use crate::time::Moment;

#[cfg(test)]
mod tests;

/// How long an insert's lock lasts.
pub const LOCK_TTL: Duration = FillConfig::DEFAULT.lock_ttl;

/// What became of an inserted value. The old value is invalidated in every case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InsertOutcome {
    /// The value is stored for all nodes that share this node's L2.
    Stored,
    /// A concurrent write has replaced the value.
    Superseded,
    /// The value is not stored, because the key's source is being written.
    Held,
    /// Only this node has the value, because Redis is known to be down, fails for a tag, or takes no such value.
    Local,
    /// The value may not be stored, although Redis is not known to be down. Another try may succeed.
    Failed,
}

/// Where a value can be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum L2Use {
    /// In L2.
    Storable,
    /// Only in L1, because L2 takes no such value.
    Unfit,
    /// Only in L1, because the namespace does not use L2.
    Off,
}

/// The facts about an [`Insert`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InsertConfig {
    /// The channel of the key.
    pub channel: ChannelId,
    /// Whether other nodes use this node's L2.
    pub shares_l2: bool,
    /// Where the value can be stored.
    pub l2: L2Use,
}

/// Inputs of an insert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// The response to [`Action::Invalidate`].
    Invalidated(Delivery),
    /// The response to [`Action::Capture`].
    Captured {
        /// The epoch of the key's channel, if this node knows one.
        epoch: Option<Epoch>,
        /// A channel whose log still lacks an invalidation of the key or of a tag.
        lagging: Option<ChannelId>,
    },
    /// The response to [`Action::StoreOrLock`].
    LockReplied(LockReply),
    /// The response to [`Action::Store`].
    StoreReplied(StoreReply),
    /// The response to [`Action::CheckOutage`] or [`Action::ProbeLog`].
    OutageChecked {
        /// Whether another try would fail too.
        is_outage: bool,
    },
}

/// Actions of an insert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Invalidate the key, and wait for its log entry; respond with [`Input::Invalidated`].
    Invalidate,
    /// Wait until the log has all known invalidations of the key and its tags, which would delete the new value. Then
    /// capture the [invalidation version](crate::freshness) and the log positions; respond with [`Input::Captured`].
    Capture,
    /// Store the record if the channel's head is this node's watermark, and otherwise lock the key for [`LOCK_TTL`];
    /// respond with [`Input::LockReplied`]. After [`Delivery::InLog`], the shard is known to respond.
    StoreOrLock(Delivery),
    /// Replace the lock with the record, bound to this place; respond with [`Input::StoreReplied`].
    Store(Place),
    /// Release the lock.
    ReleaseLock,
    /// Respond with [`Input::OutageChecked`]: whether Redis is known to be down in this channel.
    CheckOutage(ChannelId),
    /// Like [`Action::CheckOutage`], but a failed read of the channel's log also counts as an outage.
    ProbeLog(ChannelId),
    /// Store the value in L1, with the captured version.
    StoreInL1,
    /// Tell the caller. This is the last action.
    Finish(InsertOutcome),
}

/// One insert.
#[derive(Debug, Clone)]
pub struct Insert {
    config: InsertConfig,
    state: State,
    delivery: Delivery,
    epoch: Option<Epoch>,
    lagging: Option<ChannelId>,
    lock_expiry: Moment,
    actions: VecDeque<Action>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Invalidating,
    Capturing,
    Locking,
    Storing,
    CheckingOutage,
    Over,
}

/// What an insert has achieved in L2.
#[derive(Clone, Copy, PartialEq, Eq)]
enum L2Write {
    Stored,
    /// L2 has another value, or another writer has the lock or has removed ours.
    Taken,
    Failed,
}

impl Insert {
    /// A new insert.
    #[must_use]
    pub fn new(config: InsertConfig) -> Self {
        Self {
            config,
            state: State::Invalidating,
            delivery: Delivery::Unconfirmed,
            epoch: None,
            lagging: None,
            lock_expiry: Moment::ORIGIN,
            actions: VecDeque::from([Action::Invalidate]),
        }
    }

    /// The next action. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Handles an input. Late responses, which no longer fit the state, change nothing.
    pub fn handle(&mut self, now: Moment, input: Input) {
        match (self.state, input) {
            (State::Invalidating, Input::Invalidated(delivery)) => {
                self.delivery = delivery;
                self.enter(State::Capturing, Action::Capture);
            }
            (State::Capturing, Input::Captured { epoch, lagging }) => {
                (self.epoch, self.lagging) = (epoch, lagging);
                self.lock_expiry = now.plus(LOCK_TTL);
                match self.config.l2 {
                    L2Use::Off => self.conclude(L2Write::Failed),
                    L2Use::Storable | L2Use::Unfit => self.enter(State::Locking, Action::StoreOrLock(self.delivery)),
                }
            }
            (State::Locking, Input::LockReplied(reply)) => self.on_lock_reply(reply),
            (State::Storing, Input::StoreReplied(reply)) => self.conclude(match reply {
                StoreReply::Stored => L2Write::Stored,
                // On a node without CPU time, the lock can expire although no other writer exists.
                StoreReply::Refused if now < self.lock_expiry => L2Write::Taken,
                StoreReply::Refused | StoreReply::Failed => L2Write::Failed,
            }),
            (State::CheckingOutage, Input::OutageChecked { is_outage: true }) => self.finish(InsertOutcome::Local),
            (State::CheckingOutage, Input::OutageChecked { is_outage: false }) => self.finish(InsertOutcome::Failed),
            _ => {}
        }
    }

    fn enter(&mut self, state: State, action: Action) {
        self.state = state;
        self.actions.push_back(action);
    }

    fn on_lock_reply(&mut self, reply: LockReply) {
        match reply {
            LockReply::Stored => self.conclude(L2Write::Stored),
            // The record has log positions, which are only comparable within one epoch.
            LockReply::Locked(place) if self.epoch == Some(place.0) && self.config.l2 == L2Use::Storable => {
                self.enter(State::Storing, Action::Store(place));
            }
            // Fills must not wait for the lock.
            LockReply::Locked(_) => {
                self.actions.push_back(Action::ReleaseLock);
                self.conclude(L2Write::Failed);
            }
            LockReply::Busy => self.conclude(L2Write::Taken),
            LockReply::OnHold => self.finish(InsertOutcome::Held),
            LockReply::Failed => self.conclude(L2Write::Failed),
        }
    }

    fn conclude(&mut self, written: L2Write) {
        // Until then, L2 may have the old value or the lock of its load, and the log entry will delete the new value.
        let is_in_log = self.delivery == Delivery::InLog;
        match (written, self.lagging) {
            (L2Write::Taken, _) if is_in_log => self.finish(InsertOutcome::Superseded),
            _ if !self.config.shares_l2 => self.finish(InsertOutcome::Stored),
            (L2Write::Stored, None) if is_in_log => self.finish(InsertOutcome::Stored),
            // The key's shard has done its part, but no other node can use the value while a tag's shard fails.
            (L2Write::Stored, Some(channel)) if is_in_log => {
                self.enter(State::CheckingOutage, Action::ProbeLog(channel));
            }
            _ if self.config.l2 == L2Use::Off => self.finish(InsertOutcome::Local),
            _ if self.config.l2 == L2Use::Unfit && is_in_log => self.finish(InsertOutcome::Local),
            _ => self.enter(State::CheckingOutage, Action::CheckOutage(self.config.channel)),
        }
    }

    fn finish(&mut self, outcome: InsertOutcome) {
        // After any other outcome, this node would serve a value that the others lack.
        if matches!(outcome, InsertOutcome::Stored | InsertOutcome::Local) {
            self.actions.push_back(Action::StoreInL1);
        }
        self.enter(State::Over, Action::Finish(outcome));
    }
}
