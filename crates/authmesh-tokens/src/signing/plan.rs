//! The schedule of signing keys: when each is created, starts to sign, and is removed.

use std::time::Duration;

use authmesh_proto::time::Unix;

use super::Key;
use crate::new::{DAY, HOUR};
use crate::value::TokenId;

const SIGNING_PERIOD: Duration = Duration::from_secs(30 * 86_400);
/// How long a key is published before it signs, so that every verifier has read it.
const PUBLISH_LEAD_TIME: Duration = DAY;
/// The shortest lead time, for a manual rotation: verifiers may cache the JWKS for 5 min, and other nodes publish a
/// change within a minute.
const MIN_PUBLISH_LEAD_TIME: Duration = Duration::from_secs(300 + 60);
/// How long a key stays in the JWKS after its successor starts to sign: the longest token lifetime, plus an hour.
const RETENTION: Duration = Duration::from_secs(DAY.as_secs() + HOUR.as_secs());

/// A change to the JWKS that is due. A key's `signs_at` is when it starts to sign.
#[derive(Debug)]
pub(super) enum Step<'a> {
    Add { signs_at: Unix },
    Remove(&'a Key),
}

/// The keys that are in the JWKS. Removing a key sets `ended_at` in its database row.
pub(super) fn live(keys: &[Key]) -> impl Iterator<Item = &Key> + Clone {
    keys.iter().filter(|key| key.row.ended_at.is_none())
}

pub(super) fn next_step(keys: &[Key], now: Unix) -> Option<Step<'_>> {
    if !live(keys).any(|key| key.is_decryptable) {
        // There is no signing key yet, or the key ring cannot decrypt any stored private key. A new key signs at once,
        // unless this node still has an old one in memory. It then uses that until verifiers know the new key.
        let is_in_use = live(keys).any(|key| key.is_in_use);
        let signs_at = if is_in_use { earliest_start(now, now) } else { now };
        return Some(Step::Add { signs_at });
    }

    let latest_start = live(keys)
        .filter(|key| !is_future_dated(key, now))
        .map(|key| key.public.signs_at)
        .max();
    if latest_start.is_none_or(|start| now >= start.saturating_add(SIGNING_PERIOD.as_secs())) {
        return Some(Step::Add {
            signs_at: now + PUBLISH_LEAD_TIME.as_secs(),
        });
    }

    let signer = signer(live(keys), now)?;
    let is_retention_over = signer.public.signs_at.saturating_add(RETENTION.as_secs()) <= now;
    live(keys)
        .find(|key| is_retention_over && key.public.signs_at < signer.public.signs_at)
        .map(Step::Remove)
}

/// Whether a key was created by a node whose clock was ahead. The key signs when its time comes, but does not delay the
/// creation of other keys.
pub(super) fn is_future_dated(key: &Key, now: Unix) -> bool {
    key.public.signs_at > now + PUBLISH_LEAD_TIME.as_secs() + HOUR.as_secs()
}

/// The earliest time at which all verifiers know a key that was created at `created_at`.
pub(super) fn earliest_start(created_at: Unix, now: Unix) -> Unix {
    now.max(created_at.min(now) + MIN_PUBLISH_LEAD_TIME.as_secs())
}

/// The key that signs now: the one with the latest `signs_at` that is not in the future.
pub(super) fn signer<'a>(live: impl Iterator<Item = &'a Key> + Clone, now: Unix) -> Option<&'a Key> {
    let active_keys = live.clone().filter(|key| key.public.signs_at <= now);
    let latest = active_keys.max_by_key(|key| (key.public.signs_at, &key.public.kid));
    // After a clock was set back, any key is better than none.
    latest.or_else(|| live.min_by_key(|key| key.public.signs_at))
}

/// Derives the next key's ID from that of the latest key, so that racing nodes pick one ID and one insert wins.
pub(super) fn next_id(issuer: &str, keys: &[Key], now: Unix) -> TokenId {
    let latest = keys
        .iter()
        .filter(|key| !is_future_dated(key, now))
        .max_by_key(|key| (key.public.signs_at, key.row.created_at));

    let derive_from = |id: &[u8]| TokenId::derived(&[b"signing key", issuer.as_bytes(), id]);
    let mut next = derive_from(latest.map_or(&[], |key| key.row.id.as_bytes()));
    // The ID may be taken if a wrong clock has changed the order of the keys.
    while keys.iter().any(|key| key.row.id == next) {
        next = derive_from(next.as_bytes());
    }
    next
}
