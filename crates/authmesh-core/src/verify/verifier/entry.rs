//! The L1 entry for a verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use authmesh_proto::freshness::{Dependency, Stamp};
use authmesh_proto::time::{Moment, Unix};

use super::VerifierState;
use super::recheck::RecheckState;
use crate::cluster::l1::{ARC_BYTES, Row, RowState, allocated};
use crate::verify::introspection::ResponseTimes;
use crate::verify::issuer::Issuer;
use crate::verify::verdict::Verdict;

/// A verdict in L1, with everything that a hit checks.
#[derive(Debug)]
pub(crate) struct VerdictEntry {
    /// The entry's cache key and bookkeeping in L1.
    pub(crate) state: RowState,
    pub(crate) verdict: Arc<Verdict>,
    pub(crate) source: VerdictSource,
    /// The name by which an invalidation evicts the token's verdicts.
    pub(crate) name: Dependency,
    pub(crate) stamp: Stamp,
    /// The node's count of applied revocations when this verdict was last checked against them.
    pub(crate) revocation_counter: AtomicU64,
    /// The issuer's JWKS version when the signing key was last found in the JWKS.
    pub(crate) jwks_version: AtomicU64,
    /// When the signature was verified, or the provider was asked.
    pub(crate) verified_at: Moment,
    /// Both bounds include the leeway. They are copied here, so that a hit reads less memory.
    pub(crate) valid_from: Unix,
    pub(crate) valid_until: Unix,
}

impl VerdictEntry {
    /// Whether neither this verdict nor all verdicts were invalidated since the verification began.
    #[inline]
    pub(crate) fn is_current(&self, shared: &VerifierState) -> bool {
        let history = &shared.node.validity.invalidations.tokens;
        history.is_current(&self.stamp, || [self.name, Dependency::from(&shared.all_verdicts)])
    }
}

/// What a verdict depends on.
#[derive(Debug)]
pub(crate) enum VerdictSource {
    /// The issuer's JWKS.
    Keys(Arc<Issuer>),
    /// A response of the provider.
    Provider(Arc<ProviderState>),
    /// The issuer's JWKS, and regular confirmations by the provider.
    Rechecked(Arc<RecheckState>),
}

impl VerdictSource {
    /// Whether the JWKS is trusted and still has `jwks_version`, or the provider's response is still fresh.
    pub(crate) fn is_valid(&self, jwks_version: u64, now: Moment) -> bool {
        let has_same_keys = |issuer: &Issuer| issuer.is_trusted(now) && issuer.jwks_version() == jwks_version;
        match self {
            Self::Keys(issuer) => has_same_keys(issuer),
            Self::Rechecked(state) => has_same_keys(&state.issuer),
            Self::Provider(state) => state.is_fresh(now),
        }
    }
}

impl Row for VerdictEntry {
    fn state(&self) -> &RowState {
        &self.state
    }

    fn bytes(&self) -> usize {
        let source_bytes = match &self.source {
            VerdictSource::Keys(_) => 0,
            VerdictSource::Provider(_) => allocated(ARC_BYTES + size_of::<ProviderState>()),
            VerdictSource::Rechecked(_) => allocated(ARC_BYTES + size_of::<RecheckState>()),
        };
        allocated(ARC_BYTES + size_of::<Self>()) + source_bytes + self.verdict.bytes()
    }
}

/// The deadlines and refresh state of the provider's response.
#[derive(Debug)]
pub(crate) struct ProviderState {
    pub(super) times: ResponseTimes,
    /// Whether a background refresh has been started.
    pub(super) refreshing: AtomicBool,
}

impl ProviderState {
    pub(crate) fn is_fresh(&self, now: Moment) -> bool {
        now < self.times.fresh_until
    }

    /// Whether the response may be served while the provider is slow or unavailable.
    pub(crate) fn may_serve_stale(&self, now: Moment) -> bool {
        now < self.times.stale_until
    }

    /// Returns `true` to one caller once a background refresh is due.
    pub(crate) fn claim_refresh(&self, now: Moment) -> bool {
        now >= self.times.refresh_at && !self.refreshing.swap(true, Ordering::AcqRel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The figures of docs/benchmarks.md.
    #[test]
    fn a_verdict_and_its_entry_have_the_size_that_is_documented() {
        assert_eq!((size_of::<VerdictEntry>(), size_of::<Verdict>()), (128, 88));
    }
}
