//! Stores a value only if its key has none.
//!
//! A read may treat a doubtful record as a miss. Replacing one here would give the key a second winner, so that needs a
//! proof that the record is gone.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::StoreReply;
use crate::fill::{Place, STALE_TAG};
use crate::ident::{ChannelId, Epoch, Position};
use crate::node::L2Validity;
use crate::record::Record;
use crate::revocations::RevocationTable;
use crate::revocations::tags::is_provably_invalidated;
use crate::time::Unix;

#[cfg(test)]
mod tests;

/// A record's start and its lifetime are both rounded down, so its value ends less than this after its `expires`.
pub const EXPIRY_ROUNDING_SECS: Unix = 2;

/// The fill position of a record's tags, by their channel.
pub type Positions = BTreeMap<ChannelId, (Epoch, Position)>;

/// What speaks against a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// It has expired, or is older than an invalidation that this node has read from the log.
    Gone,
    /// One of its tags was invalidated, perhaps before it was stored.
    Inconclusive,
    /// Nothing, or the value is no record that this node can open.
    Absent,
}

impl Evidence {
    /// Judges a record that L2 has at the time `now`.
    #[must_use]
    pub fn against(record: &Record, expires: Unix, now: Unix, table: &RevocationTable) -> Self {
        // L2 removes any other record at the exact end of its lifetime, whatever the nodes' clocks say.
        let outlives_its_value = record.tags.iter().any(|tag| tag.tag == STALE_TAG);
        let has_expired = outlives_its_value && now >= expires.saturating_add(EXPIRY_ROUNDING_SECS);
        if has_expired || record.tags.iter().any(|tag| is_provably_invalidated(table, tag)) {
            Self::Gone
        } else if record.tags.iter().any(|tag| table.has_tag_invalidation(tag.tag)) {
            Self::Inconclusive
        } else {
            Self::Absent
        }
    }
}

/// The value that L2 has under the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occupant {
    /// The value as it is stored.
    pub bytes: Vec<u8>,
    /// What a read makes of it.
    pub validity: L2Validity,
    /// [`Evidence::Absent`] unless it is a record with the place of the log's head.
    pub evidence: Evidence,
}

/// The end of an [`InsertIfAbsent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The value is stored.
    Won,
    /// The key has a value, or is on hold.
    Lost,
    /// The key has a record that may or may not be invalidated.
    Undecided,
    /// The log lacks a known invalidation of the key or of a tag. Its entry would let a second caller win.
    AwaitingLog,
    /// The key's channel, or that of a tag, has no log.
    NoLog,
    /// A call to L2 has failed. The value may be stored.
    Failed,
}

/// Inputs of an insert-if-absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The response to [`Action::AwaitPositions`]: a channel whose log still lacks an invalidation.
    PositionsAwaited(Option<ChannelId>),
    /// The response to [`Action::Read`].
    Read {
        /// That of the head of the key's log. `None`: there is no log.
        place: Option<Place>,
        /// The key's value.
        occupant: Option<Occupant>,
        /// The heads of the logs of the new value's tags. `None`: one of them has no log.
        ///
        /// What this node has applied would not do: an invalidation that it has yet to read would count as later than
        /// the value, and let a second caller win.
        tag_heads: Option<Positions>,
    },
    /// The response to [`Action::Read`] if one of the reads has failed.
    ReadFailed,
    /// The response to [`Action::Insert`].
    InsertReplied(StoreReply),
}

/// Actions of an insert-if-absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Wait until the log has all known invalidations of the key and its tags; respond with
    /// [`Input::PositionsAwaited`].
    AwaitPositions,
    /// Read and validate the key's value, and read the heads of the tags' logs; respond with [`Input::Read`].
    Read,
    /// Store the record if the key has no current value; respond with [`Input::InsertReplied`].
    Insert {
        /// The place to bind the record to.
        place: Place,
        /// The positions of its tags.
        positions: Positions,
        /// The record that it may replace.
        replaces: Option<Vec<u8>>,
    },
    /// Remove the key from L1, which may have a stale value, or one that no other node has.
    ForgetInL1,
    /// Tell the caller. This is the last action.
    Finish(Outcome),
}

/// One insert-if-absent.
#[derive(Debug, Clone)]
pub struct InsertIfAbsent {
    state: State,
    actions: VecDeque<Action>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    AwaitingPositions,
    Reading,
    Inserting,
    Over,
}

impl Default for InsertIfAbsent {
    fn default() -> Self {
        Self {
            state: State::AwaitingPositions,
            actions: VecDeque::from([Action::AwaitPositions]),
        }
    }
}

impl InsertIfAbsent {
    /// The next action. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Handles an input. Late responses, which no longer fit the state, change nothing.
    pub fn handle(&mut self, input: Input) {
        match (self.state, input) {
            (State::AwaitingPositions, Input::PositionsAwaited(None)) => self.enter(State::Reading, Action::Read),
            (State::AwaitingPositions, Input::PositionsAwaited(Some(_))) => self.finish(Outcome::AwaitingLog),
            (
                State::Reading,
                Input::Read {
                    place,
                    occupant,
                    tag_heads,
                },
            ) => match plan_insert(place, occupant, tag_heads) {
                Ok(insert) => self.enter(State::Inserting, insert),
                Err(outcome) => self.finish(outcome),
            },
            (State::Inserting, Input::InsertReplied(StoreReply::Stored)) => {
                self.actions.push_back(Action::ForgetInL1);
                self.finish(Outcome::Won);
            }
            (State::Inserting, Input::InsertReplied(StoreReply::Refused)) => self.finish(Outcome::Lost),
            (State::Reading, Input::ReadFailed) | (State::Inserting, Input::InsertReplied(StoreReply::Failed)) => {
                self.finish(Outcome::Failed);
            }
            _ => {}
        }
    }

    fn enter(&mut self, state: State, action: Action) {
        self.state = state;
        self.actions.push_back(action);
    }

    fn finish(&mut self, outcome: Outcome) {
        self.enter(State::Over, Action::Finish(outcome));
    }
}

fn plan_insert(
    place: Option<Place>,
    occupant: Option<Occupant>,
    tag_heads: Option<Positions>,
) -> Result<Action, Outcome> {
    let (place, positions) = place.zip(tag_heads).ok_or(Outcome::NoLog)?;
    let replaces = occupant.map_or(Ok(None), replaceable_record)?;
    Ok(Action::Insert {
        place,
        positions,
        replaces,
    })
}

/// `None` leaves the decision to L2, which overwrites only locks and the values of another place.
fn replaceable_record(occupant: Occupant) -> Result<Option<Vec<u8>>, Outcome> {
    use L2Validity::{Behind, BehindWriter, Expired, Malformed, Miss, OnHold, Outdated, Unproven, Valid};

    match (occupant.validity, occupant.evidence) {
        (Outdated, _) | (_, Evidence::Gone) => Ok(Some(occupant.bytes)),
        (Valid(..) | Expired(..) | OnHold, _) => Err(Outcome::Lost),
        (Unproven | BehindWriter(_), _) | (_, Evidence::Inconclusive) => Err(Outcome::Undecided),
        (Behind(_) | Miss | Malformed(_), Evidence::Absent) => Ok(None),
    }
}
