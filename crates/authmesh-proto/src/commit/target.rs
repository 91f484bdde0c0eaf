//! What statements invalidate, and which of those invalidations the log does not show yet.

use alloc::collections::BTreeMap;

use crate::crypto::ScopeKind;
use crate::ident::{ChannelId, EntryName, ScopeId};
use crate::statement::StatementBody;

/// Each class has its own limits, so that one kind of traffic cannot crowd out another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StatementClass {
    /// Everything but invalidations.
    Revocation,
    /// An invalidation of verdicts or provider responses. A flush cannot replace it, because those stay in L1.
    VerdictInvalidation,
    /// An invalidation of an application's data or of a token record. A flush of L2 can replace its commit.
    DataInvalidation,
}

impl StatementClass {
    /// Only its origin can recognize a [`Self::VerdictInvalidation`], so this never returns that class.
    #[must_use]
    pub fn of(body: &StatementBody) -> Self {
        InvalidationTarget::of(body).map_or(Self::Revocation, |_| Self::DataInvalidation)
    }
}

/// What a statement invalidates in L2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InvalidationTarget {
    /// One entry.
    Entry(EntryName),
    /// Everything that carries a tag.
    Tag(ScopeId),
}

impl InvalidationTarget {
    /// `None`: the statement invalidates nothing in L2.
    #[must_use]
    pub fn of(body: &StatementBody) -> Option<Self> {
        match body {
            StatementBody::KeyInvalidation(name) => Some(Self::Entry(*name)),
            StatementBody::Revocation(revocation) => {
                (revocation.kind == ScopeKind::Tag).then_some(Self::Tag(revocation.key.scope))
            }
        }
    }

    /// The channels that may have an affected L2 value. Values with a tag can be in any channel.
    pub fn l2_channels(self) -> impl Iterator<Item = ChannelId> {
        ChannelId::all().filter(move |channel| match self {
            Self::Entry(name) => name.slot().channel == *channel,
            Self::Tag(_) => true,
        })
    }
}

/// The entries and tags that were invalidated by statements without a position. L2 reads for them are misses, because
/// nothing shows whether a value is older or newer than the statement.
#[derive(Debug, Clone, Default, Hash)]
pub struct Unpositioned(BTreeMap<InvalidationTarget, u32>);

impl Unpositioned {
    /// Records a statement without a position that invalidates this entry or tag.
    pub fn add(&mut self, target: InvalidationTarget) {
        *self.0.entry(target).or_insert(0) += 1;
    }

    /// Records that one of the statements that invalidate `target` now has its position.
    pub fn remove(&mut self, target: &InvalidationTarget) {
        if let Some(count) = self.0.get_mut(target) {
            *count -= 1;
            if *count == 0 {
                self.0.remove(target);
            }
        }
    }

    /// How many entries and tags were invalidated without a position.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no entry or tag waits for a position.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a statement that invalidates this entry or tag has no position yet.
    #[must_use]
    pub fn contains(&self, target: &InvalidationTarget) -> bool {
        self.0.contains_key(target)
    }
}
