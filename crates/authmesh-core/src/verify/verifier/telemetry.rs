//! Counts, times, traces and logs verifications.

use std::time::Instant;

use tracing::Instrument as _;
use tracing::level_filters::LevelFilter;

use super::{TARGET, VerdictSource, Verifier};
use crate::base::error::{Fault, VerifyError};
use crate::base::telemetry::{Empty, Timing, attr_value, record_failure, span};
use crate::base::thread::{HIT_TIMING_INTERVAL, count_hit, should_time_next_hit};
use crate::verify::verdict::{Level, Outcome, Verification};

impl Verifier {
    /// Runs an L1 lookup, with timing and logging.
    #[inline]
    pub(super) fn instrument_hit(
        &self,
        hit: impl FnOnce() -> Option<Result<Verification, VerifyError>>,
    ) -> Option<Result<Verification, VerifyError>> {
        let start = should_time_next_hit().then(Instant::now);
        let result = hit();
        if let Some(Ok(verification)) = &result {
            count_hit();
            if let Some(start) = start {
                self.shared.latencies.hits.add(start.elapsed());
                self.shared
                    .misses
                    .record_hits(&verification.verdict, HIT_TIMING_INTERVAL.into());
            }
        }
        if may_log() {
            log_hit(result.as_ref());
        }
        result
    }

    #[inline]
    pub(crate) fn count_result(&self, result: &Result<Verification, VerifyError>) {
        let counters = &self.shared.node.counters;
        match result {
            Ok(verification) if verification.outcome == Outcome::Hit && verification.level == Level::L1 => {
                counters.hits.add();
            }
            Ok(verification) if verification.outcome == Outcome::Stale => counters.stale.add(),
            Ok(verification) => match (verification.blind_for.is_some(), verification.level) {
                (false, Level::L2) => counters.l2.add(),
                (false, Level::L1) => counters.hits.add(),
                (false, _) if verification.bypassed_cache => counters.bypassed.add(),
                (false, _) => counters.verified.add(),
                (true, Level::L1) => counters.blind_hits.add(),
                (true, _) => counters.blind_verified.add(),
            },
            Err(VerifyError::Revoked(_)) => counters.revoked.add(),
            Err(VerifyError::CouldNotAsk { .. } | VerifyError::ClocksDisagree) => counters.upstream_unavailable.add(),
            Err(VerifyError::Blind { .. }) => counters.blind_denied.add(),
            Err(_) => counters.refused.add(),
        }
    }

    /// Awaits the verification after an L1 miss, with tracing, timing and logging.
    pub(super) async fn instrument_miss(
        &self,
        token: &[u8],
        verifying: impl Future<Output = Result<Verification, VerifyError>>,
    ) -> Result<Verification, VerifyError> {
        let span = span!(
            "authmesh.verify",
            authmesh.outcome = Empty,
            authmesh.level = Empty,
            authmesh.issuer = Empty
        );
        let why = may_log().then(|| self.miss_reason(token));
        let node = &self.shared.node;

        let start = Instant::now();
        let timer = self.shared.node.start_timer();
        let result = verifying
            .instrument(span.clone())
            .await
            .map_err(|error| self.unless_disputed(token, error));
        self.shared.latencies.misses.add(start.elapsed());

        let outcome = outcome_label(&result);
        let level = result.as_ref().ok().map(|verification| verification.level.as_str());
        if !span.is_disabled() {
            span.record("authmesh.outcome", outcome);
            level.map(|level| span.record("authmesh.level", level));
            match &result {
                Ok(verification) => _ = span.record("authmesh.issuer", verification.verdict.issuer()),
                Err(error) if error.fault() == Fault::Service => record_failure(&span, error.code()),
                // To reject a bad token is no failure of the node.
                Err(error) => _ = span.record("error.type", error.code()),
            }
        }
        let attributes = [("outcome", attr_value(outcome)), ("level", level.and_then(attr_value))];
        node.record_timing(Timing::Verify, timer, &attributes);

        if let Some(why) = why {
            tracing::debug!(
                target: TARGET,
                why, outcome, level, error = result.as_ref().err().map(VerifyError::code),
                milliseconds = start.elapsed().as_secs_f64() * 1000.0,
                "miss"
            );
        }
        result
    }

    /// Adds a miss to the miss report. Not called when an operator explains or revokes a token.
    pub(super) fn record_miss(&self, token: &[u8], result: &Result<Verification, VerifyError>) {
        if let Ok(miss) = result
            && miss.is_miss()
        {
            let now = self.shared.node.issuer_now(miss.verdict.issuer());
            let token_hash = self.digest(token).word();
            self.shared.misses.record_miss(now, &miss.verdict, token_hash);
        }
    }

    /// Adds the request's user agent to the miss report, if its token missed L1. For authmesh's own crates.
    #[doc(hidden)]
    pub fn came_from(&self, verification: &Verification, user_agent: Option<&[u8]>) {
        if verification.is_miss() {
            let agent = String::from_utf8_lossy(user_agent.unwrap_or_default());
            self.shared
                .misses
                .record_user_agent(self.shared.node.monotonic_now(), &agent);
        }
    }

    fn miss_reason(&self, token: &[u8]) -> &'static str {
        match self.shared.verdicts.get(&self.digest(token)) {
            None => "no cached verdict",
            Some(entry) if self.shared.node.issuer_now(entry.verdict.issuer()).wall < entry.valid_from => {
                "the token is not valid yet"
            }
            Some(entry) if matches!(entry.source, VerdictSource::Provider(_)) => {
                "the cached provider response has expired"
            }
            Some(entry) if matches!(entry.source, VerdictSource::Rechecked(_)) => "the token needs a recheck",
            Some(_) => "this route requires a more recent check",
        }
    }
}

/// Whether any subscriber may want `debug` events. `tracing::enabled!` would be exact, but it leaves state behind that
/// hides the next span from layers with filters.
fn may_log() -> bool {
    LevelFilter::current() >= LevelFilter::DEBUG
}

#[cold]
fn log_hit(result: Option<&Result<Verification, VerifyError>>) {
    match result {
        Some(Ok(verification)) => tracing::debug!(
            target: TARGET,
            outcome = verification.outcome.as_str(), issuer = verification.verdict.issuer(),
            age_seconds = verification.age.as_secs(),
            "hit: accepted from the L1 cache"
        ),
        Some(Err(error)) => tracing::debug!(target: TARGET, why = error.code(), "hit: rejected from the L1 cache"),
        // The miss is logged later.
        None => {}
    }
}

fn outcome_label(result: &Result<Verification, VerifyError>) -> &'static str {
    match result {
        Ok(verification) => verification.outcome.as_str(),
        Err(VerifyError::Revoked(_)) => "revoked",
        Err(VerifyError::CouldNotAsk { .. } | VerifyError::ClocksDisagree) => "could_not_ask",
        Err(VerifyError::Blind { .. }) => "blind_denied",
        Err(_) => "refused",
    }
}
