//! Models `hold.lua` and `unhold.lua`.

use authmesh_proto::fill::HoldOutcome;
use authmesh_proto::ident::{EntryName, Nonce};
use authmesh_proto::record::{Content, Holder, MAX_HOLDERS, Stored};

use super::{Effect, State};
use crate::clock::{MS, Nanos};

impl State {
    pub(super) fn is_on_hold(&self, name: &EntryName, now: Nanos) -> bool {
        self.current_value(name, now)
            .is_some_and(|stored| matches!(stored.content, Content::Hold(_)))
    }

    pub(super) fn hold(&self, name: EntryName, nonce: Nonce, ttl: Nanos, now: Nanos) -> (HoldOutcome, Option<Effect>) {
        if self.head().is_none() {
            return (HoldOutcome::NoLog, None);
        }
        let (own, mut others): (Vec<_>, Vec<_>) = self.holders(&name, now).partition(|holder| holder.nonce == nonce);
        if others.len() == MAX_HOLDERS {
            return (HoldOutcome::TooManyWriters, None);
        }
        let until = (now + ttl).div_ceil(MS);
        others.push(Holder { nonce, until });
        let outcome = match own.is_empty() {
            true => HoldOutcome::Taken,
            false => HoldOutcome::Renewed,
        };
        (outcome, self.put_holders(name, others))
    }

    pub(super) fn unhold(&self, name: EntryName, nonce: Nonce, now: Nanos) -> Option<Effect> {
        let others = self.holders(&name, now).filter(|holder| holder.nonce != nonce);
        self.is_on_hold(&name, now)
            .then(|| self.put_holders(name, others.collect()).unwrap_or(Effect::Delete(name)))
    }

    /// The holders that have not expired.
    fn holders(&self, name: &EntryName, now: Nanos) -> impl Iterator<Item = Holder> {
        let holders = match self.current_value(name, now).map(|stored| stored.content) {
            Some(Content::Hold(holders)) => holders,
            _ => Vec::new(),
        };
        holders.into_iter().filter(move |holder| now < holder.until * MS)
    }

    /// `None` without a holder or a log.
    fn put_holders(&self, name: EntryName, holders: Vec<Holder>) -> Option<Effect> {
        let until = holders.iter().map(|holder| holder.until * MS).max()?;
        let (epoch, generation) = self.head()?.place();
        let content = Content::Hold(holders);
        Some(Effect::Put(
            name,
            Stored {
                epoch,
                generation,
                content,
            }
            .encode(),
            until,
        ))
    }
}
