//! Finds the problems with a provider, and tests the node's credentials at it.
//!
//! Anyone can send a token to which a provider responds with an error, so such a response does not show that the
//! provider or the credentials are broken. A test call does, because the node makes up its token itself.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Upstream;
use super::gate::Gate;
use crate::base::error::upstream;
use crate::base::problems::{Review, kinds};
use crate::cluster::node::Node;
use crate::ports::{TokenSource, UpstreamError, UpstreamFault};

/// The pause after a failed test call doubles from this value up to [`MAX_RETRY_DELAY`].
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The pause after a test call that found no problem. It bounds the calls that invalid tokens can cause.
const MIN_TEST_INTERVAL: Duration = Duration::from_secs(5);
/// A fault that only clients' tokens reveal is a problem for at least this long after the last such token.
const MIN_MEMORY: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct Monitor {
    state: Mutex<MonitorState>,
    call_failed: Notify,
}

#[derive(Debug, Default)]
struct MonitorState {
    /// The error of the last call about a client's token, if it failed.
    call_error: Option<UpstreamError>,
    /// When a review first saw `call_error`.
    call_error_seen_at: Option<Moment>,
    /// The error of the last test call, unless a call has succeeded since.
    test_error: Option<UpstreamError>,
    has_call_succeeded: bool,
    has_test_succeeded: bool,
    /// The number of tokens that have passed without a recheck, and when that number last grew.
    unsupported: Option<(u64, Moment)>,
}

/// Whether the provider has not responded, which no token can cause.
fn is_outage(error: &UpstreamError) -> bool {
    matches!(error.fault, UpstreamFault::Unreachable | UpstreamFault::Timeout)
}

impl Monitor {
    /// Records the result of a call about a client's token.
    pub(super) fn record_call(&self, error: Option<&UpstreamError>) {
        let mut state = self.state.lock();
        state.call_error = error.cloned();
        state.call_error_seen_at = None;
        match error {
            Some(_) => self.call_failed.notify_one(),
            None => (state.test_error, state.has_call_succeeded) = (None, true),
        }
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.state.lock().call_error.as_ref().map(|error| error.what.clone())
    }

    /// Returns whether the result of the test call shows a problem. Closes the breakers if it shows a recovery.
    fn record_test(&self, error: Option<UpstreamError>, gate: &Gate) -> bool {
        let mut state = self.state.lock();
        // A provider may fail or be slow only for real tokens. A test refutes only the failures that it would share.
        let was_unreachable = state
            .call_error
            .as_ref()
            .is_some_and(|error| error.fault == UpstreamFault::Unreachable);
        if error.is_none() && (state.test_error.is_some() || was_unreachable) {
            state.call_error = None;
            gate.close_breakers();
        }

        state.has_test_succeeded |= error.is_none();
        // Against RFC 7662 section 2.2, some providers respond to every unknown token with an error.
        let may_reject_test_tokens = state.has_call_succeeded && !state.has_test_succeeded;
        state.test_error = error.filter(|error| {
            // A flood of invalid tokens can exhaust the provider's rate limit.
            let may_be_harmless = may_reject_test_tokens || error.retry_after.is_some();
            is_outage(error) || !may_be_harmless
        });
        state.test_error.is_some()
    }

    fn retry_after(&self) -> Duration {
        let state = self.state.lock();
        let requested = state.call_error.as_ref().and_then(|error| error.retry_after);
        requested.unwrap_or_default().min(MAX_RETRY_DELAY)
    }
}

impl Upstream {
    /// Tests the credentials of `source` after `delay`, after calls have failed, and until a failed test succeeds.
    /// Test calls bypass the caches, the circuit breaker and the statistics. Runs until shutdown.
    pub(crate) async fn keep_testing(self: Arc<Self>, node: Arc<Node>, source: Arc<dyn TokenSource>, delay: Duration) {
        let test = async {
            tokio::time::sleep(delay).await;
            let mut retry_delay = MIN_RETRY_DELAY;
            loop {
                if self
                    .monitor
                    .record_test(self.test_call(&node, &*source).await, &self.gate)
                {
                    tokio::time::sleep(retry_delay).await;
                    retry_delay = MAX_RETRY_DELAY.min(2 * retry_delay);
                } else {
                    retry_delay = MIN_RETRY_DELAY;
                    tokio::time::sleep(MIN_TEST_INTERVAL).await;
                    self.monitor.call_failed.notified().await;
                    tokio::time::sleep(self.monitor.retry_after()).await;
                }
            }
        };
        node.tasks.shutdown.run_until_cancelled(test).await;
    }

    async fn test_call(&self, node: &Node, source: &dyn TokenSource) -> Option<UpstreamError> {
        let token = hex::encode(node.random::<32>());
        let timeout = self.rules.hard_timeout;
        match tokio::time::timeout(timeout, source.ask(&token)).await {
            Ok(result) => result.err().map(upstream::describe_token_error),
            Err(_) => Some(UpstreamError::new(
                UpstreamFault::Timeout,
                format!("no response within {timeout:?}"),
            )),
        }
    }

    /// Returns whether calls to the provider fail in general.
    pub(crate) fn find_problems(&self, review: &mut Review<'_>) -> bool {
        let issuer = self.issuer();
        let subject = Some(self.issuer());
        // Only tokens with a valid signature are rechecked, so a stranger cannot influence those results.
        let (failing, all_inactive) = if self.is_for_rechecks {
            (kinds::RECHECKS_FAILING, kinds::RECHECKS_REJECT_ALL)
        } else {
            (kinds::PROVIDER_FAILING, kinds::TOKENS_INACTIVE)
        };
        if !self.is_for_rechecks {
            self.provider
                .spelling
                .find_problem(review, issuer, || self.source.other_issuer_name());
        }
        self.forget_old_faults(review.now.boot);
        if let Some(diagnosis) = self.diagnosis() {
            review.raise(all_inactive, subject, &diagnosis);
        }
        let (_, is_open) = self.gate.breaker_state();
        let is_proven = |error: &UpstreamError| {
            self.gate.is_reserved_breaker_open() || (is_open && (self.is_for_rechecks || is_outage(error)))
        };
        let state = self.monitor.state.lock();
        let (kind, error) = match (&state.test_error, &state.call_error) {
            (Some(error), _) if error.fault == UpstreamFault::Configuration => (kinds::CREDENTIALS_REJECTED, error),
            (Some(error), _) => (failing, error),
            (None, Some(error)) if is_proven(error) => (failing, error),
            (None, Some(error)) => {
                review.raise(kinds::TOKEN_CHECKS_FAILING, subject, &error.what);
                return false;
            }
            (None, None) => return false,
        };
        review.raise(kind, subject, &error.what);
        true
    }

    /// A token that stays in use causes one call per lifetime.
    fn memory(&self) -> Duration {
        MIN_MEMORY.max(self.rules.lifetime.saturating_mul(2))
    }

    /// Without further tokens, no call would show that these faults have ended.
    fn forget_old_faults(&self, now: Moment) {
        self.streak.lock().expire(now, self.memory());
        let mut state = self.monitor.state.lock();
        let age = now.since(*state.call_error_seen_at.get_or_insert(now));
        if age >= self.memory() && state.test_error.is_none() && state.call_error.take().is_some() {
            self.gate.close_breakers();
        }
    }

    /// Raises a problem if the total of tokens that passed without a recheck has grown recently.
    pub(crate) fn find_unsupported_tokens(&self, review: &mut Review<'_>, unchecked_tokens: u64) {
        let now = review.now.boot;
        let mut state = self.monitor.state.lock();
        if unchecked_tokens > state.unsupported.map_or(0, |(known_count, _)| known_count) {
            state.unsupported = Some((unchecked_tokens, now));
        }
        if state.unsupported.is_some_and(|(_, at)| now.since(at) < self.memory()) {
            let cause = "a userinfo endpoint only accepts bearer tokens with the scope `openid`";
            review.raise(kinds::RECHECKS_UNSUPPORTED, Some(self.issuer()), cause);
        }
    }
}
