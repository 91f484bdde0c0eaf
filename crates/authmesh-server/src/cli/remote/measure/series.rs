//! Finds out from the responses of one run of `authmesh measure` when the revoked token stopped working.

use std::time::Duration;

/// Rejections count as steady when no request has been accepted for this long.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeResult {
    Accepted,
    /// The service rejected the token or redirected to a login page.
    Rejected,
    /// The request failed, or its status says nothing about the token.
    Inconclusive,
}

impl ProbeResult {
    pub(super) const fn from_status(status: u16) -> Self {
        match status {
            200..=299 => Self::Accepted,
            300..=399 | 401 | 403 => Self::Rejected,
            _ => Self::Inconclusive,
        }
    }
}

/// The responses since the revocation began. All times are relative to that moment.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// When each request was sent, and its result.
    responses: Vec<(Duration, ProbeResult)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RunOutcome {
    /// How long the revoking request or command took.
    pub(super) revocation_time: Duration,
    /// When the last accepted request was sent. `None` if that was before the revocation began.
    pub(super) last_accepted: Option<Duration>,
    /// When the first of the steady rejections was sent. `None` if the run ended before they were steady.
    pub(super) steady_from: Option<Duration>,
    pub(super) inconclusive: u64,
}

impl Series {
    /// Responses may arrive out of order.
    pub(super) fn add(&mut self, sent_at: Duration, result: ProbeResult) {
        self.responses.push((sent_at, result));
    }

    fn last_accepted(&self) -> Option<Duration> {
        self.responses
            .iter()
            .filter(|(_, result)| *result == ProbeResult::Accepted)
            .map(|(sent_at, _)| *sent_at)
            .max()
    }

    /// Returns when the rejections became steady, or `None` if they are not steady yet.
    pub(super) fn steady_from(&self, now: Duration) -> Option<Duration> {
        let last_accepted = self.last_accepted();
        self.responses
            .iter()
            .filter(|(_, result)| *result == ProbeResult::Rejected)
            .map(|(sent_at, _)| *sent_at)
            .filter(|sent_at| last_accepted.is_none_or(|last_accepted| *sent_at > last_accepted))
            .min()
            .filter(|start| *start + SETTLE_TIME <= now)
    }

    pub(super) fn outcome(&self, revocation_time: Duration, now: Duration) -> RunOutcome {
        let inconclusive = self
            .responses
            .iter()
            .filter(|(_, result)| *result == ProbeResult::Inconclusive);
        RunOutcome {
            revocation_time,
            last_accepted: self.last_accepted(),
            steady_from: self.steady_from(now),
            inconclusive: inconclusive.count() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(time: u64) -> Duration {
        Duration::from_millis(time)
    }

    #[test]
    fn rejections_are_steady_once_no_request_is_accepted_between_them() {
        let mut series = Series::default();
        let responses = [(10, 200), (20, 401), (40, 302), (30, 204), (50, 503), (60, 401)];
        for (sent_at, status) in responses {
            series.add(ms(sent_at), ProbeResult::from_status(status));
        }
        let outcome = RunOutcome {
            revocation_time: ms(5),
            last_accepted: Some(ms(30)),
            steady_from: None,
            inconclusive: 1,
        };
        assert_eq!(series.outcome(ms(5), ms(2_039)), outcome);
        let steady_from = Some(ms(40));
        assert_eq!(series.outcome(ms(5), ms(2_040)), RunOutcome { steady_from, ..outcome });
    }

    #[test]
    fn token_that_is_always_or_never_accepted_has_only_one_time() {
        let mut always = Series::default();
        let mut never = Series::default();
        for sent_at in 0..500 {
            always.add(ms(sent_at * 10), ProbeResult::Accepted);
            never.add(ms(sent_at * 10), ProbeResult::Rejected);
        }
        assert_eq!(
            (always.last_accepted(), always.steady_from(ms(9_999))),
            (Some(ms(4_990)), None)
        );
        assert_eq!(
            (never.last_accepted(), never.steady_from(ms(9_999))),
            (None, Some(ms(0)))
        );
        assert_eq!(Series::default().steady_from(ms(9_999)), None, "silence is no refusal");
    }
}
