//! Refresh token rotation: an exchanged token stays valid for a short time, by default a minute.
//!
//! A session has a current token and its successor. During that time the current token can be exchanged repeatedly, so
//! a lost response signs no one out. The first use of the successor proves that it arrived, and makes it the current
//! token. The old token then returns the latest successor for the rest of its time, but for at most two more minutes,
//! because the requests of browser tabs arrive in any order. Any later use shows that someone has a copy.
//!
//! This module has only the rules. It reads no clock, and the caller stores the result.

#[cfg(test)]
mod tests;

use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};

/// For this many seconds, every holder of a token gets the same successor, so that two browser tabs agree.
pub(crate) const GRACE_SECS: Unix = 120;
const DEFAULT_RETRY_SECS: Unix = 60;

/// Identifies a token within its session, and is not secret. The second half is random. The first half repeats the
/// second half of the parent's tag, so a successor is recognized even after a later successor has replaced it as
/// [`Chain::next`].
pub(crate) type Tag = [u8; 8];

const HALF_TAG_BYTES: usize = 4;

fn successor_tag(parent: Tag, mut random: Tag) -> Tag {
    random[..HALF_TAG_BYTES].copy_from_slice(&parent[HALF_TAG_BYTES..]);
    random
}

/// The tokens of a session that were replaced in the last two minutes, as (tag, time of replacement), newest last.
///
/// A browser that restores many tabs sends their requests in any order. One request may arrive after another tab has
/// already used the successor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplacedTokens(Vec<(u64, Unix)>);

impl ReplacedTokens {
    /// A browser's tabs replace fewer tokens than this in two minutes.
    const MAX_ENTRIES: usize = 32;

    /// Like [`Chain::advance`], but a recently replaced token does not count as reused, and leaves the chain unchanged.
    /// Also returns the updated list.
    pub(crate) fn advance(mut self, chain: Chain, tags: Tags, now: Unix, random: Tag) -> Option<(Chain, Self)> {
        self.0.retain(|(_, at)| now.abs_diff(*at) < GRACE_SECS);
        let Some(new_chain) = chain.advance(tags, now, random) else {
            let own_tag = u64::from_be_bytes(tags.own);
            let is_recently_replaced = self.0.iter().any(|(tag, _)| *tag == own_tag);
            return is_recently_replaced.then_some((chain, self));
        };

        if new_chain.current != chain.current {
            // The replaced token is accepted for `GRACE_SECS` after `replaced_at`, but must not outlive `retry_for`.
            // So `replaced_at` is backdated if needed.
            // A database failover may have lost the time of its exchange.
            let is_exchange_known = chain.next_issued_at != 0 && tags.parent == chain.current;
            let exchanged_at = if is_exchange_known { chain.exchanged_at } else { now };
            let valid_until = exchanged_at.saturating_add(chain.retry_secs());
            let replaced_at = now.min(valid_until.saturating_sub(GRACE_SECS));

            self.0.push((u64::from_be_bytes(tags.parent), replaced_at));
            let excess = self.0.len().saturating_sub(Self::MAX_ENTRIES);
            self.0.drain(..excess);
        }
        Some((new_chain, self))
    }
}

/// The tags inside a refresh token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tags {
    /// The tag of the token that this token replaced.
    pub(crate) parent: Tag,
    pub(crate) own: Tag,
}

/// The state of a session's refresh tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The newest token that the client is known to have received.
    pub(crate) current: Tag,
    /// The latest successor of the current token.
    pub(crate) next: Tag,
    /// When `next` was issued, or 0 if there is no successor yet.
    pub(crate) next_issued_at: Unix,
    /// When the first successor of the current token was issued.
    pub(crate) exchanged_at: Unix,
    /// For how many seconds after `exchanged_at` the current token stays valid. 0 stands for the default.
    pub(crate) retry_for: u32,
}

impl Chain {
    pub(crate) const fn new(current: Tag, retry_for: u32) -> Self {
        Self {
            current,
            next: [0; 8],
            next_issued_at: 0,
            exchanged_at: 0,
            retry_for,
        }
    }

    fn retry_secs(&self) -> Unix {
        match self.retry_for {
            0 => DEFAULT_RETRY_SECS,
            secs => secs.into(),
        }
    }

    /// The token to return to the client.
    pub(crate) const fn successor(&self) -> Tags {
        Tags {
            parent: self.current,
            own: self.next,
        }
    }

    /// Returns the state after an authentic token was presented, or `None` if the token was reused. `random` is the
    /// randomness for a new successor's tag.
    pub(crate) fn advance(self, tags: Tags, now: Unix, random: Tag) -> Option<Self> {
        let has_next = self.next_issued_at != 0;
        let next = successor_tag(tags.own, random);
        if tags.own == self.current {
            // `abs_diff` also covers a clock that was set back.
            let is_too_late = now.abs_diff(self.exchanged_at) >= self.retry_secs();
            if has_next && is_too_late {
                return None;
            }
            if has_next && now.abs_diff(self.next_issued_at) < GRACE_SECS {
                return Some(self);
            }
            return Some(Self {
                next,
                next_issued_at: now,
                exchanged_at: if has_next { self.exchanged_at } else { now },
                ..self
            });
        }
        // Accept a successor of the current token, and also a successor of such a successor, because a database
        // failover may have lost the last write. Older releases made entirely random tags, so compare with `next` too.
        let parent_is_successor =
            tags.parent == self.next || tags.parent[..HALF_TAG_BYTES] == self.current[HALF_TAG_BYTES..];
        if tags.parent == self.current || (has_next && parent_is_successor) {
            return Some(Self {
                current: tags.own,
                next,
                next_issued_at: now,
                exchanged_at: now,
                ..self
            });
        }
        None
    }

    pub(crate) fn to_bytes(self) -> [u8; 36] {
        let mut bytes = [0; 36];
        bytes[..8].copy_from_slice(&self.current);
        bytes[8..16].copy_from_slice(&self.next);
        bytes[16..24].copy_from_slice(&self.next_issued_at.to_be_bytes());
        bytes[24..32].copy_from_slice(&self.exchanged_at.to_be_bytes());
        bytes[32..].copy_from_slice(&self.retry_for.to_be_bytes());
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (current, rest) = bytes.split_first_chunk()?;
        let (next, rest) = rest.split_first_chunk()?;
        let (next_issued_at, rest) = rest.split_first_chunk()?;
        let (exchanged_at, rest) = rest.split_first_chunk()?;
        Some(Self {
            current: *current,
            next: *next,
            next_issued_at: Unix::from_be_bytes(*next_issued_at),
            exchanged_at: Unix::from_be_bytes(*exchanged_at),
            retry_for: u32::from_be_bytes(rest.try_into().ok()?),
        })
    }
}
