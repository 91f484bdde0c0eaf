//! How long revocations live: as long as the longest token that any member of the cluster accepts.
//!
//! Each member knows only its own maximum token lifetime. To make all members keep revocations long enough, a member
//! publishes a *lifetime guarantee*: "since T, every revocation lives at least N hours". A guarantee is encoded as a
//! [`Revocation`] that matches no token. It therefore reaches Redis, each node's memory and snapshots.
//!
//! When the maximum token lifetime is raised, earlier revocations may expire before the tokens that they cover. Tokens
//! issued before the new guarantee therefore keep the previous limit. All such tokens expire within 7 days.

use alloc::vec::Vec;
use core::time::Duration;

use crate::announced::LONGEST_HOURS;
use crate::crypto::{Namer, ScopeKind};
use crate::ident::ScopeId;
use crate::revocations::RevocationTable;
use crate::statement::{Condition, Note, Revocation, RevocationKey, to_full_hour};
use crate::time::Unix;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const MAX_TOKEN_SECS: u64 = LONGEST_HOURS as u64 * HOUR;
/// Stands in for the issuer in the [`scope()`] of guarantees. Real issuers are URLs, so the name cannot collide.
const PSEUDO_ISSUER: &str = "authmesh:token-lifetimes";
/// A margin on each expiry: the issuer's clock may be ahead by 5 min, and this node's clock behind by 30 s.
pub(crate) const CLOCK_SKEW_SECS: u64 = 330;

/// How long a guarantee stays valid after a member last published it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuaranteeTerm {
    /// 7 to 8 days, so that the guarantee outlives every token that the member has accepted.
    Week,
    /// One day, and the guarantee has no start (`since` is 0). Used for stored data without a guarantee.
    Day,
}

impl GuaranteeTerm {
    /// The lifetime of a guarantee, and the remaining time at which it is renewed. Members reject a revocation that
    /// lives longer than 8 days, so one hour is left for rounding the expiry up.
    const fn lifetime_and_renewal_secs(self) -> (u64, u64) {
        match self {
            Self::Week => (8 * DAY - HOUR, 7 * DAY),
            Self::Day => (DAY, DAY / 2),
        }
    }
}

/// A member's promise that, from `since` on, every revocation in the cluster lives for at least `hours`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guarantee {
    /// The minimum lifetime of revocations, in hours: 1 to 168.
    pub hours: u16,
    /// When the guarantee begins, in Unix seconds. 0: it covers all earlier tokens too.
    pub since: Unix,
    /// When the guarantee expires, unless a member renews it.
    pub until: Unix,
}

/// The current wall-clock time by this node's clock and by a second one, such as Redis's. Either may be wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WallTimeRange {
    /// The earlier reading. Used for expiry, so that a guarantee does not end too early.
    pub earliest: Unix,
    /// The later reading. Used for the start, so that a guarantee does not begin too early.
    pub latest: Unix,
}

/// Rounds a maximum token lifetime up to hours, from 1 to 168.
#[must_use]
pub fn to_hours(lifetime: Duration) -> u16 {
    let hours = lifetime.as_secs().div_ceil(HOUR).clamp(1, LONGEST_HOURS.into());
    u16::try_from(hours).unwrap_or(LONGEST_HOURS)
}

/// The expiry of a revocation that must outlive every token issued up to `from` with a lifetime of `hours`.
#[must_use]
pub const fn expires(from: Unix, hours: u16) -> Unix {
    to_full_hour(from.saturating_add(hours as u64 * HOUR + CLOCK_SKEW_SECS))
}

/// The inverse of [`expires`]: the `hours` and `from` of a revocation. `from` is the later of its creation time and its
/// cutoff.
#[must_use]
pub fn hours_of(revocation: &Revocation) -> (u16, Unix) {
    let from = revocation.note.at.max(revocation.not_before);
    let hours = revocation.expires.saturating_sub(from.saturating_add(CLOCK_SKEW_SECS)) / HOUR;
    (u16::try_from(hours).unwrap_or(u16::MAX), from)
}

/// Whether a revocation is a guarantee. Announcements of a new JWKS are also stored as revocations of the kind
/// `KeySet`, but have no condition. In a real revocation, `Except` exempts a session; here it stores the hours.
#[must_use]
pub const fn is_guarantee(kind: ScopeKind, condition: &Condition) -> bool {
    matches!((kind, condition), (ScopeKind::KeySet, Condition::Except(_)))
}

/// The guarantees in a revocation table, including expired ones. `scope` is the result of [`scope()`].
#[must_use]
pub fn known(table: &RevocationTable, scope: ScopeId) -> Vec<Guarantee> {
    table
        .of_scope(scope)
        .filter_map(|revocation| Guarantee::from_revocation(&revocation))
        .collect()
}

/// The scope under which all guarantees are stored.
#[must_use]
pub fn scope(namer: &Namer) -> ScopeId {
    namer.scope(ScopeKind::KeySet, PSEUDO_ISSUER, b"")
}

/// The longest lifetime that these guarantees allow for a token. A verification policy may allow less.
#[must_use]
pub fn limit(guarantees: &[Guarantee], issued_at: Option<Unix>, now: Unix) -> Duration {
    // Any token older than the maximum lifetime has expired. A token without `iat` is assumed to be that old.
    let issued_at = issued_at.unwrap_or(0).max(now.saturating_sub(MAX_TOKEN_SECS));
    let hours = guarantees
        .iter()
        .filter(|entry| entry.since <= issued_at && entry.until > now)
        .map(|entry| entry.hours)
        .max()
        .unwrap_or(LONGEST_HOURS);
    Duration::from_secs(u64::from(hours) * HOUR)
}

/// The guarantee that a member with a maximum token lifetime of `hours` must publish now; `None` if the known
/// `guarantees` suffice. `shorter_at` is when the newest revocation that lives for less than `hours` was made
/// ([`RevocationTable::revoked_for_less`]). Such a revocation breaks the guarantee, which then begins again after it.
/// `term` selects how long the new guarantee stays valid.
#[must_use]
pub fn due(
    guarantees: &[Guarantee],
    hours: u16,
    now: WallTimeRange,
    shorter_at: Unix,
    term: GuaranteeTerm,
) -> Option<Guarantee> {
    let latest_now = now.latest;
    let now = now.earliest;
    let (lifetime, renew_within) = term.lifetime_and_renewal_secs();

    let unexpired = || guarantees.iter().filter(|entry| entry.until > now);
    let long_enough = unexpired().filter(|entry| entry.hours >= hours);
    let since = match long_enough.map(|entry| entry.since).min() {
        _ if term == GuaranteeTerm::Day => 0,
        // A sufficient guarantee exists, and no shorter revocation has broken it.
        Some(since) if since == 0 || shorter_at < since => since,
        // There is no sign that any member ever had a shorter limit.
        None if unexpired().next().is_none() => 0,
        // A shorter revocation has broken the guarantee.
        Some(_) => shorter_at + 1,
        // Only shorter guarantees exist, so the limit is being raised, and applies from now on.
        None => latest_now.max(shorter_at + 1),
    };

    let current = unexpired().find(|entry| entry.hours == hours);
    let is_due = current.is_none_or(|current| current.since < since || current.until < now + renew_within);
    is_due.then(|| Guarantee {
        hours,
        since,
        until: to_full_hour(now + lifetime),
    })
}

impl Guarantee {
    /// Encodes the guarantee as a [`Revocation`]. The table merges revocations with equal keys, so the hours go into
    /// the key's condition: only guarantees with equal hours merge.
    #[must_use]
    pub fn revocation(&self, scope: ScopeId, now: Unix) -> Revocation {
        let mut hours = [0; 16];
        hours[..2].copy_from_slice(&self.hours.to_be_bytes());
        Revocation {
            key: RevocationKey {
                scope,
                condition: Condition::Except(ScopeId(hours)),
            },
            kind: ScopeKind::KeySet,
            not_before: self.since,
            expires: self.until,
            note: Note {
                at: now,
                by: "authmesh".into(),
                why: "how long revocations live at least".into(),
            },
            extension: None,
        }
    }

    fn from_revocation(revocation: &Revocation) -> Option<Self> {
        let Condition::Except(ScopeId([high, low, ..])) = revocation.key.condition else {
            return None;
        };
        let hours = u16::from_be_bytes([high, low]);
        (1..=LONGEST_HOURS).contains(&hours).then_some(Self {
            hours,
            since: revocation.guaranteed_since(),
            until: revocation.expires,
        })
    }
}

#[cfg(test)]
mod tests {

    use alloc::vec;

    use super::*;

    const NOW: Unix = 500_000 * HOUR;

    fn hours(hours: u64) -> Duration {
        Duration::from_secs(hours * HOUR)
    }

    /// Adds the guarantee that is due, if any, to `known`. Returns whether one was due.
    fn publish_due(known: &mut Vec<Guarantee>, hours: u16, now: Unix, shorter: Unix) -> bool {
        let wall_time = WallTimeRange {
            earliest: now,
            latest: now,
        };
        let due = due(known, hours, wall_time, shorter, GuaranteeTerm::Week);
        if let Some(due) = due {
            known.retain(|known| known.hours != hours);
            known.push(due);
        }
        due.is_some()
    }

    #[test]
    fn a_revocation_lives_as_long_as_the_tokens_that_it_covers() {
        for lifetime in [1, 24, 168] {
            for from in [NOW, NOW + 1, NOW + 3599] {
                let ends = expires(from, lifetime);
                assert!(ends.is_multiple_of(HOUR));
                assert!(ends >= from + u64::from(lifetime) * HOUR + CLOCK_SKEW_SECS);
                let revocation = Revocation {
                    not_before: from,
                    ..Guarantee {
                        hours: 1,
                        since: 0,
                        until: ends,
                    }
                    .revocation(ScopeId([1; 16]), from)
                };
                assert_eq!(hours_of(&revocation), (lifetime, from));
            }
        }
        assert_eq!(
            [30, 3600, 3601, 604_800].map(|s| to_hours(Duration::from_secs(s))),
            [1, 1, 2, 168]
        );
    }

    #[test]
    fn the_first_limit_restricts_no_one() {
        let mut known = vec![];
        assert_eq!(limit(&known, Some(NOW), NOW), hours(168));
        assert!(publish_due(&mut known, 24, NOW, 0));
        assert!(!publish_due(&mut known, 24, NOW + HOUR, 0));
        assert_eq!(limit(&known, Some(NOW - 9 * HOUR), NOW), hours(24));
        assert!(
            !publish_due(&mut known, 24, NOW + HOUR, NOW),
            "shorter revocations break nothing"
        );
        assert!(
            publish_due(&mut known, 24, NOW + 25 * HOUR, 0),
            "a day later it is said again"
        );
        assert_eq!(known[0].since, 0);
    }

    #[test]
    fn tokens_from_before_a_raised_limit_keep_the_former_one() {
        let mut known = vec![];
        publish_due(&mut known, 24, NOW, 0);
        let raised = NOW + 30 * HOUR;
        assert!(publish_due(&mut known, 168, raised, NOW + 20 * HOUR));
        assert_eq!(limit(&known, Some(raised - 1), raised), hours(24));
        assert_eq!(limit(&known, None, raised), hours(24));
        assert_eq!(limit(&known, Some(raised), raised), hours(168));
        // A member that has not seen the new guarantee keeps making short revocations for a while.
        assert!(!publish_due(&mut known, 168, raised + 60, raised - 1));
        assert!(publish_due(&mut known, 168, raised + 120, raised + 70));
        assert_eq!(limit(&known, Some(raised + 70), raised + 120), hours(24));
        assert_eq!(limit(&known, Some(raised + 71), raised + 120), hours(168));
        assert_eq!(
            limit(&known, None, raised + 168 * HOUR + 71),
            hours(168),
            "all of them have expired"
        );
    }

    #[test]
    fn a_member_that_returns_has_the_limit_that_it_had() {
        let mut known = vec![];
        publish_due(&mut known, 168, NOW, 0);
        publish_due(&mut known, 24, NOW, 0);
        let soon = NOW + 100 * HOUR;
        assert!(!publish_due(&mut known, 168, NOW + HOUR, 0));
        assert!(publish_due(&mut known, 168, soon, 0));
        assert_eq!(limit(&known, Some(NOW - HOUR), soon), hours(168));
        // After 8 days, the guarantee has expired on every node.
        let late = soon + 9 * DAY;
        assert!(publish_due(&mut known, 24, late - HOUR, 0), "{known:?}");
        assert!(publish_due(&mut known, 168, late, 0));
        assert_eq!(limit(&known, Some(late - HOUR), late), hours(24), "{known:?}");
    }
}
