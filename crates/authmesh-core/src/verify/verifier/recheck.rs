//! Applies [rechecks](crate::verify::recheck), which run after all other checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::time::{Moment, Now};
use parking_lot::Mutex;
use serde::Serialize;

use super::{Explanation, VerdictEntry, VerdictSource, Verifier};
use crate::base::error::VerifyError;
use crate::ports::BoxFuture;
use crate::verify::introspection::{Freshness, LaneKind, ProviderError};
use crate::verify::issuer::Issuer;
use crate::verify::recheck::{Confirmation, Rechecker, Schedule, SignedToken, is_unsupported};
use crate::verify::verdict::{Level, Outcome, Verdict, Verification};

type RecheckFuture = BoxFuture<'static, Result<(), ProviderError>>;

/// What the L1 entry of a rechecked token needs beside its verdict.
#[derive(Debug)]
pub(crate) struct RecheckState {
    pub(super) issuer: Arc<Issuer>,
    schedule: Mutex<Schedule>,
    /// When an L1 hit must next consult `schedule`, in nanoseconds of the monotonic clock. Earlier hits take no lock.
    next_action_at: AtomicU64,
}

impl RecheckState {
    #[inline]
    pub(super) fn needs_no_action(&self, now: Moment) -> bool {
        now.as_nanos() < self.next_action_at.load(Ordering::Acquire)
    }

    fn update<T>(&self, change: impl FnOnce(&mut Schedule) -> T) -> T {
        let mut schedule = self.schedule.lock();
        let result = change(&mut schedule);
        self.next_action_at
            .store(schedule.next_action_at().as_nanos(), Ordering::Release);
        result
    }
}

// An explained token is one for which a caller has requested an `Explanation`.
/// The result of the recheck of an explained token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum ExplainedRecheck {
    /// The token is too young to need a recheck.
    NotDue,
    /// The provider reports the token as active.
    Active,
    /// The provider reports the token as inactive, or did so before it became unavailable.
    Inactive,
    /// The provider cannot check this token, so its signature decides.
    Unsupported,
    /// The provider is slow or unavailable, so the signature decides.
    Overdue,
}

impl Verifier {
    /// The rechecker for the issuer that a token names, whether the token is valid or not.
    pub(super) fn rechecker_for(&self, token: &[u8]) -> Option<&Arc<Rechecker>> {
        if self.shared.rechecks.is_empty() {
            return None;
        }
        self.shared.rechecks.get(&*self.unverified_issuer(token)?)
    }

    /// Completes an L1 hit whose recheck may be due or overdue. `None`: the request has to wait for the provider.
    #[inline(never)]
    pub(super) fn finish_rechecked_hit(
        &self,
        token: &[u8],
        entry: &VerdictEntry,
        state: &Arc<RecheckState>,
        now: Now,
    ) -> Result<Option<Verification>, VerifyError> {
        // This check comes first, because a revoked token must not cause a call to the provider.
        self.check_revocations(&entry.verdict.revocable())?;
        let rechecker = self.shared.rechecks.get(&state.issuer.url);
        let outcome = rechecker
            .and_then(|rechecker| self.outcome_without_waiting(token, rechecker, state, now.boot, Outcome::Hit));
        let age = now.boot.since(entry.verified_at);
        outcome
            .map(|outcome| self.make_verification(Arc::clone(&entry.verdict), outcome, Level::L1, age))
            .transpose()
    }

    /// Rechecks a token whose signature was just verified. The `VerdictSource` says what later L1 hits must check.
    pub(super) async fn recheck(
        &self,
        token: &[u8],
        verdict: &Verdict,
        issuer: &Arc<Issuer>,
        rechecker: &Arc<Rechecker>,
    ) -> Result<(VerdictSource, Outcome), VerifyError> {
        let node = &self.shared.node;
        if !can_recheck(rechecker, verdict) {
            rechecker.count_unsupported(node);
            return Ok((VerdictSource::Keys(Arc::clone(issuer)), Outcome::Verified));
        }
        let state = self.recheck_state(token, verdict, issuer, rechecker);
        if let Some(outcome) =
            self.outcome_without_waiting(token, rechecker, &state, node.monotonic_now(), Outcome::Verified)
        {
            return Ok((VerdictSource::Rechecked(state), outcome));
        }
        let outcome = self.wait_for_provider(token, rechecker, &state).await?;
        // The token may have expired or been revoked during the wait.
        let wall = node.issuer_now(&issuer.url).wall;
        if wall >= verdict.valid_until {
            return Err(VerifyError::expired(wall, verdict.expires_at));
        }
        self.check_revocations(&verdict.revocable())?;
        Ok((VerdictSource::Rechecked(state), outcome))
    }

    /// Rechecks a token that has no recent confirmation. If the route may accept it without one, the wait ends after
    /// `soft_timeout`, and the recheck continues in the background.
    async fn wait_for_provider(
        &self,
        token: &[u8],
        rechecker: &Arc<Rechecker>,
        state: &Arc<RecheckState>,
    ) -> Result<Outcome, ProviderError> {
        let node = &self.shared.node;
        let rules = &rechecker.upstream.rules;
        let started_at = node.monotonic_now();
        let freshness = Freshness::YoungerThan(self.lowered_max_age().unwrap_or(Duration::MAX));
        let mut confirm = self.detached_confirm(token, rechecker, state, freshness);
        let age = state.schedule.lock().age(started_at);
        if !self.accepts_overdue(age) {
            return confirm.await.map(|()| Outcome::Verified);
        }
        match tokio::time::timeout(rules.soft_timeout, &mut confirm).await {
            Ok(Ok(())) => return Ok(Outcome::Verified),
            Ok(Err(ProviderError::Inactive)) => return Err(ProviderError::Inactive),
            Ok(Err(ProviderError::CouldNotAsk { .. })) => {}
            Err(_) => {
                let has_inactive_record = rechecker.inactive_records.contains(&SignedToken::new(token)).await;
                if !has_inactive_record {
                    state.update(|schedule| schedule.stop_waiting(started_at, node.monotonic_now(), rules));
                }
                node.tasks.spawn(self.until_shutdown(confirm));
                if has_inactive_record {
                    return Err(ProviderError::Inactive);
                }
            }
        }
        // `lag` measures how overdue rechecks are. This one has only just become overdue.
        rechecker.lag.record(node.monotonic_now(), Duration::ZERO);
        Ok(Outcome::Stale)
    }

    /// Whether the route accepts a token whose recheck is overdue, and whose last confirmation has this age. An
    /// operator's temporary limit does not count here, because it must not turn an outage into errors.
    fn accepts_overdue(&self, age: Duration) -> bool {
        let has_age_limit = self.max_age < self.policy.policy.max_verdict_age;
        !self.sensitive && (!has_age_limit || age < self.max_age)
    }

    /// Returns the state in the token's L1 entry, or a new state if that entry is missing or was invalidated.
    fn recheck_state(
        &self,
        token: &[u8],
        verdict: &Verdict,
        issuer: &Arc<Issuer>,
        rechecker: &Rechecker,
    ) -> Arc<RecheckState> {
        let node = &self.shared.node;
        if let Some(entry) = self.shared.verdicts.get(&self.digest(token))
            && let VerdictSource::Rechecked(state) = &entry.source
            && entry.is_current(&self.shared)
        {
            return Arc::clone(state);
        }
        let now = node.issuer_now(&issuer.url);
        // Issuing a token counts as its first confirmation, unless the token has an inactive record.
        let schedule = match verdict.issued_at() {
            Some(issued_at) if !rechecker.inactive_records.contains_locally(&SignedToken::new(token)) => {
                let age = Duration::from_secs(now.wall.saturating_sub(issued_at));
                Schedule::issued(age, now.boot, rechecker.lifetime())
            }
            _ => Schedule::UNCONFIRMED,
        };
        Arc::new(RecheckState {
            issuer: Arc::clone(issuer),
            next_action_at: AtomicU64::new(schedule.next_action_at().as_nanos()),
            schedule: Mutex::new(schedule),
        })
    }

    /// The time until a request has to start a recheck, or wait for one.
    pub(super) fn time_until_recheck(&self, state: &RecheckState, now: Moment) -> Duration {
        let max_age = self.lowered_max_age();
        let schedule = state.schedule.lock();
        let young_for = max_age.map_or(Duration::MAX, |max_age| max_age.saturating_sub(schedule.age(now)));
        schedule.next_action_at().since(now).min(young_for)
    }

    /// The maximum age of a verdict, if a route or an operator has lowered it below the policy's limit.
    fn lowered_max_age(&self) -> Option<Duration> {
        let max_age = self.max_age_now();
        (max_age < self.policy.policy.max_verdict_age).then_some(max_age)
    }

    /// The outcome, if the request need not wait for the provider. Starts a recheck in the background if one is due.
    fn outcome_without_waiting(
        &self,
        token: &[u8],
        rechecker: &Arc<Rechecker>,
        state: &Arc<RecheckState>,
        now: Moment,
        outcome_if_confirmed: Outcome,
    ) -> Option<Outcome> {
        let rules = &rechecker.upstream.rules;
        let max_age = self.lowered_max_age();
        let (outcome, is_recheck_due) = state.update(|schedule| {
            if max_age.is_some_and(|max_age| schedule.age(now) >= max_age) {
                return None;
            }
            let outcome = match schedule.confirmation(now) {
                Confirmation::Confirmed => outcome_if_confirmed,
                Confirmation::Overdue(delay) if !self.sensitive => {
                    rechecker.lag.record(now, delay);
                    Outcome::Stale
                }
                _ => return None,
            };
            // `claim_refresh` returns `true` if a recheck is due, and to only one caller.
            Some((outcome, schedule.claim_refresh(now, rules)))
        })?;
        if is_recheck_due {
            self.confirm_in_background(token, rechecker, state);
        }
        Some(outcome)
    }

    fn confirm_in_background(&self, token: &[u8], rechecker: &Arc<Rechecker>, state: &Arc<RecheckState>) {
        let node = &self.shared.node;
        let runtime = &rechecker.upstream.runtime;
        node.counters.upstream_refreshes.add();
        let confirm = self.detached_confirm(token, rechecker, state, Freshness::NotDueForRefresh);
        let inactive_records = Arc::clone(&rechecker.inactive_records);
        let token = token.to_vec();
        let task = Box::pin(async move {
            // Called for its side effect: if another node has stored an inactive record in Redis, the lookup
            // invalidates the verdict at once. Without it, the token would be accepted while the call to the provider
            // hangs.
            inactive_records.contains(&SignedToken::new(&token)).await;
            confirm.await
        });
        node.tasks.spawn_on(self.until_shutdown(task), runtime);
    }

    /// A call of [`confirm`](Self::confirm) that can outlive its request.
    fn detached_confirm(
        &self,
        token: &[u8],
        rechecker: &Arc<Rechecker>,
        state: &Arc<RecheckState>,
        freshness: Freshness,
    ) -> RecheckFuture {
        let verifier = self.clone();
        let token = token.to_vec();
        let rechecker = Arc::clone(rechecker);
        let state = Arc::clone(state);
        Box::pin(async move { verifier.confirm(&token, &rechecker, &state, freshness).await })
    }

    fn until_shutdown(&self, recheck: RecheckFuture) -> impl Future<Output = ()> + Send + use<> {
        let shutdown = self.shared.node.tasks.shutdown.clone();
        async move {
            // The recheck has already recorded its result in the schedule.
            let _ = shutdown.run_until_cancelled(recheck).await;
        }
    }

    /// Gets the provider's response from L1, L2 or the provider, counts the result, and records it in the token's
    /// schedule. Without a response, a token that was recorded as inactive stays so.
    async fn confirm(
        &self,
        token: &[u8],
        rechecker: &Rechecker,
        state: &RecheckState,
        freshness: Freshness,
    ) -> Result<(), ProviderError> {
        let node = &self.shared.node;
        let upstream = &rechecker.upstream;
        let started_at = node.monotonic_now();
        let signed = SignedToken::new(token);
        // A JWS is ASCII.
        let text = String::from_utf8_lossy(token);

        // Sensitive routes have a reserved part of the concurrency limit, so a backlog of rechecks cannot fail them.
        let lane = if self.sensitive {
            LaneKind::Reserved
        } else {
            LaneKind::General
        };
        let call = self.upstream_response(upstream, &text, upstream.entry_name(token), freshness, lane);
        let timeout = upstream.rules.hard_timeout;
        let result = tokio::time::timeout(timeout, call)
            .await
            .unwrap_or_else(|_| Err(ProviderError::could_not_ask(format!("no response within {timeout:?}"))));

        let retry_later = || {
            let jitter = u32::from_ne_bytes(node.random());
            state.update(|schedule| schedule.fail(started_at, node.monotonic_now(), rechecker.lifetime(), jitter));
        };
        match &result {
            Ok((response, _)) => {
                let now = node.issuer_now(upstream.issuer());
                let times = response.times(&upstream.rules, now);
                if is_unsupported(response) {
                    rechecker.count_unsupported(node);
                } else {
                    rechecker.count_active(node);
                    rechecker.inactive_records.clear_locally(&signed, times.called_at);
                }
                if now.boot < times.fresh_until {
                    state.update(|schedule| schedule.confirm(&times));
                } else {
                    // The call took longer than the lifetime of its response.
                    retry_later();
                }
            }
            Err(ProviderError::Inactive) => {
                rechecker.count_inactive(node, token);
                state.update(|schedule| *schedule = Schedule::UNCONFIRMED);
            }
            Err(ProviderError::CouldNotAsk { .. }) => {
                node.counters.rechecks_failed.add();
                if rechecker.inactive_records.contains(&signed).await {
                    state.update(|schedule| *schedule = Schedule::UNCONFIRMED);
                    return Err(ProviderError::Inactive);
                }
                retry_later();
            }
        }
        result.map(drop)
    }

    /// Adds the result of the recheck to an explanation, if the token got as far as its recheck.
    pub(super) fn explain_recheck(
        &self,
        token: &[u8],
        result: &Result<Verification, VerifyError>,
        explanation: &mut Explanation,
    ) {
        let Some(rechecker) = self.rechecker_for(token) else {
            return;
        };
        let upstream = &rechecker.upstream;
        let now = self.shared.node.issuer_now(upstream.issuer());
        let name = upstream.entry_name(token);
        let status = upstream.status();
        let response = upstream.responses.cached(&name);

        explanation.recheck = Some(match (result, &response) {
            (Err(VerifyError::Inactive), _) => {
                explanation.hint = upstream
                    .advise_on_inactive(token, now.wall)
                    .filter(|_| !status.all_inactive);
                ExplainedRecheck::Inactive
            }
            (Err(_), _) => return,
            (Ok(verification), _) if verification.outcome == Outcome::Stale => {
                explanation.reason = "accepted on its signature: the provider has not answered the recheck".to_owned();
                ExplainedRecheck::Overdue
            }
            (Ok(verification), _) if !can_recheck(rechecker, &verification.verdict) => ExplainedRecheck::Unsupported,
            (Ok(_), Some(response)) if is_unsupported(response) => ExplainedRecheck::Unsupported,
            (Ok(verification), None) if is_young(&verification.verdict, now, rechecker) => ExplainedRecheck::NotDue,
            (Ok(_), _) => ExplainedRecheck::Active,
        });

        let called_at = response
            .map(|response| response.called_at(now))
            .or_else(|| upstream.inactive.called_at(&name));
        explanation.provider = Some(super::ExplainedProvider {
            response_age_seconds: called_at.map(|at| now.boot.since(at).as_secs()),
            failures: status.failures,
            circuit_open: status.circuit_open,
            last_error: status.last_error,
        });
    }
}

/// Some providers cannot check a token that is bound to a key or certificate.
fn can_recheck(rechecker: &Rechecker, verdict: &Verdict) -> bool {
    rechecker.accepts_bound_tokens || verdict.binding().is_none()
}

/// Whether the token was issued so recently that it needs no recheck yet.
fn is_young(verdict: &Verdict, now: Now, rechecker: &Rechecker) -> bool {
    let age = verdict.issued_at().map(|issued_at| now.wall.saturating_sub(issued_at));
    age.is_some_and(|age| Duration::from_secs(age) <= rechecker.lifetime())
}
