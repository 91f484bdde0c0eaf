//! The documented limits on JWKS caching that the checker enforces, each with its source.

use core::time::Duration;

use authmesh_proto::keys::KeyPolicy;

use crate::clock::{Nanos, SECOND};

/// All nodes use the default settings.
pub(super) const POLICY: KeyPolicy = KeyPolicy::DEFAULT;

/// How far the clocks of nodes may differ. Source: `max_skew` of the SDK.
pub(super) const MAX_SKEW: Duration = Duration::from_secs(30);

/// How long a caller may wait: the deadline of a refresh, plus 1.5 s in case another node died with the fetch lock.
/// Source: [`KeyPolicy::deadline`], and `LOCK_GRACE` in the SDK's issuer.
pub(super) const MAX_CALLER_WAIT: Nanos = nanos(POLICY.deadline) + 3 * SECOND / 2;

/// How long nodes may wait after a fault before they fetch again: the longest back-off, plus an eighth for a node that
/// learned of the failure late, plus one refresh. Source: [`KeyPolicy::backoff_ceiling`].
pub(super) const RECOVERED_WITHIN: Nanos = nanos(POLICY.backoff_ceiling) / 8 * 9 + MAX_CALLER_WAIT;

/// How long a JWKS may be used after its fetch. Source: "24 h (`keys.max_trust_age`)" in docs/outages.md.
pub(super) const MAX_TRUST_AGE: Nanos = nanos(POLICY.max_trust_age) + nanos(MAX_SKEW);

/// How long other nodes may accept a withdrawn key after `authmesh warm`: the one refresh that the announcement of the
/// new JWKS triggers. Source: "fetches the JWKS immediately" in docs/providers/overview.md.
pub(super) const WARMED_WITHIN: Nanos = 2 * SECOND;

/// How long a node remembers that a key ID is missing from the JWKS. Source: [`KeyPolicy::absent_lifetime`].
pub(super) const ABSENT_KID_TTL: Nanos = nanos(POLICY.absent_lifetime);

/// How long a node may reject a key that replaced another under the same key ID, from the first rejection: until the
/// JWKS is old enough, plus one refresh. Source: [`KeyPolicy::unknown_kid_period`].
pub(super) const REPLACED_WITHIN: Nanos = nanos(POLICY.unknown_kid_period) + MAX_CALLER_WAIT;

/// How long a withdrawn key may be accepted while the issuer is available, given the `max_age` of its JWKS. Source:
/// "Key rotations" in docs/providers/overview.md, and [`KeyPolicy::lifetime_ceiling`].
pub(super) fn withdrawn_within(max_age: Option<Duration>) -> Nanos {
    nanos(POLICY.lifetime(max_age) + MAX_SKEW) + MAX_CALLER_WAIT
}

/// The limit on the cluster's scheduled requests to an issuer in an hour without faults. Each of the `changes` (key
/// changes, node starts and the like) allows two more: one normal request, and one that bypasses HTTP caches. Source:
/// "about 6 times an hour" in docs/providers/overview.md, and [`KeyPolicy::refresh_ahead_percent`].
pub(super) fn max_hourly_requests(max_age: Option<Duration>, changes: usize) -> usize {
    let min_interval = POLICY.lifetime(max_age) / 100 * u32::from(100 - POLICY.refresh_ahead_percent);
    3600_usize.div_ceil(min_interval.as_secs() as usize) + 1 + 2 * changes
}

/// The limit on scheduled requests to a failing issuer in an hour: the retries of one node, which waits 17 s on
/// average. Source: [`KeyPolicy::backoff`], and "back-off counts for the whole cluster" in docs/design/decisions/0013.
pub(super) const MAX_HOURLY_RETRIES: usize = 300;

/// The limit on requests for unknown keys within [`UNKNOWN_KID_WINDOW`]: two bursts, because the rate limit
/// may reset within the window, and one request for each of the `burst + 1` periods that the window touches. Each
/// request may be repeated to bypass HTTP caches. Source: "Budget" in docs/design/protocol/rules.md.
pub(super) const MAX_UNKNOWN_KID_FETCHES: usize =
    2 * (2 * POLICY.unknown_kid_burst as usize + POLICY.unknown_kid_burst as usize + 1);

/// The window in which the cluster's rate limit allows one burst. Source: "Budget" in docs/design/protocol/rules.md.
pub(super) const UNKNOWN_KID_WINDOW: Nanos = nanos(POLICY.unknown_kid_period) * POLICY.unknown_kid_burst as Nanos;

/// How long a refresh may take: it waits for the fetches of three lock holders, and then fetches the JWKS itself.
/// The fifth wait is a margin. Source: [`RefreshConfig::max_waits`](authmesh_proto::keys::RefreshConfig::max_waits).
pub(super) const MAX_REFRESH_TIME: Nanos = 5 * MAX_CALLER_WAIT;

/// How many nodes may fetch without Redis: the two [owners](authmesh_proto::keys::RefreshConfig::owners) that fetch for
/// all nodes, and one node that wrongly considers itself an owner.
pub(super) const MAX_FETCHERS_WITHOUT_REDIS: usize = 3;

pub(super) const fn nanos(duration: Duration) -> Nanos {
    duration.as_nanos() as Nanos
}
