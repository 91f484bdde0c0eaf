//! One run of `authmesh measure`: sends requests with a token at a fixed rate, and revokes the token meanwhile. The run
//! ends when no request has been accepted for 2 s.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use reqwest::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Certificate, Client, Url};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::series::{ProbeResult, RunOutcome, Series};
use crate::cli::common::endpoint::{client_builder, client_failure, root_cause};
use crate::cli::common::io::{Failure, Token, runtime};
use crate::cli::common::text::sanitize;

const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Requests start this long before the revocation, so that all nodes have cached the token.
const WARM_UP: Duration = Duration::from_millis(300);
const MAX_IN_FLIGHT: usize = 50;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Response bodies are read up to this size, so that the connection can be reused.
const MAX_DRAINED_BYTES: usize = 256 * 1024;

#[derive(Clone, Copy)]
pub(super) enum TokenLocation<'a> {
    Header,
    Cookie(&'a str),
}

pub(super) struct Measurement {
    pub(super) outcome: RunOutcome,
    /// How long the whole run took, including the warm-up.
    pub(super) duration: Duration,
}

/// Sends requests with one token to one URL.
#[derive(Clone)]
pub(super) struct Prober {
    client: Client,
    address: Url,
    token_header: (HeaderName, HeaderValue),
}

impl Prober {
    pub(super) fn new(
        address: &Url,
        location: TokenLocation<'_>,
        token: &Token,
        private_roots: Vec<Certificate>,
    ) -> Result<Self, Failure> {
        if !matches!(address.scheme(), "http" | "https") || !address.username().is_empty() {
            return Err(Failure::new(
                "the address must begin with https:// or http://, without a user name",
            ));
        }
        let (name, value) = match location {
            TokenLocation::Header => (AUTHORIZATION, format!("Bearer {}", token.as_text())),
            TokenLocation::Cookie(cookie) => (COOKIE, format!("{cookie}={}", token.as_text())),
        };
        let mut value = HeaderValue::from_str(&value)
            .map_err(|_| Failure::new("--cookie: the name may contain only letters, digits, \"-\" and \"_\""))?;
        value.set_sensitive(true);
        let client = client_builder(private_roots)
            .timeout(TIMEOUT)
            .build()
            .map_err(client_failure)?;
        Ok(Self {
            client,
            address: address.clone(),
            token_header: (name, value),
        })
    }

    /// Calls `revoke` while it sends requests, and stops after `time_limit`.
    pub(super) fn measure(
        &self,
        time_limit: Duration,
        revoke: impl FnOnce() -> Result<(), Failure> + Send,
    ) -> Result<Measurement, Failure> {
        let runtime = runtime()?;
        let (start_sender, start_receiver) = mpsc::channel::<()>();
        let (result_sender, result_receiver) = oneshot::channel();
        thread::scope(|scope| {
            scope.spawn(move || {
                if start_receiver.recv().is_ok() {
                    // The receiver is gone if the time limit has passed.
                    let _ = result_sender.send(revoke());
                }
            });
            runtime.block_on(async {
                self.check().await?;
                self.run(time_limit, start_sender, result_receiver).await
            })
        })
    }

    /// Checks that the URL accepts the token and rejects requests without one. Otherwise there is nothing to measure.
    async fn check(&self) -> Result<(), Failure> {
        for (headers, expected, problem) in [
            (
                HeaderMap::new(),
                ProbeResult::Rejected,
                "for a request without a token, but should reject that request",
            ),
            (
                self.headers(),
                ProbeResult::Accepted,
                "for a fresh token, but should accept that token",
            ),
        ] {
            let status = self.send(headers).await.map_err(|error| {
                let address = sanitize(self.address.as_str());
                let cause = root_cause(&error);
                Failure::new(format!("{address} did not respond: {cause}"))
            })?;
            if ProbeResult::from_status(status) != expected {
                let address = sanitize(self.address.as_str());
                return Err(Failure::new(format!("{address} returned {status} {problem}")));
            }
        }
        Ok(())
    }

    /// Sends the requests. After the warm-up, `start_sender` starts the revocation. `result_receiver` gets its result.
    async fn run(
        &self,
        time_limit: Duration,
        start_sender: mpsc::Sender<()>,
        mut result_receiver: oneshot::Receiver<Result<(), Failure>>,
    ) -> Result<Measurement, Failure> {
        let started = Instant::now();
        // When the revocation began, and how long it took.
        let mut revoked_at = None::<Instant>;
        let mut revocation_time = None;
        let mut series = Series::default();
        let mut in_flight = JoinSet::new();
        let mut ticks = tokio::time::interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while started.elapsed() < time_limit {
            tokio::select! {
                _ = ticks.tick() => {
                    if revoked_at.is_none() && started.elapsed() >= WARM_UP {
                        revoked_at = Some(Instant::now());
                        let _ = start_sender.send(());
                    }
                    if in_flight.len() < MAX_IN_FLIGHT {
                        let prober = self.clone();
                        in_flight.spawn(async move { (Instant::now(), prober.send(prober.headers()).await) });
                    }
                }
                Some(Ok((sent_at, status))) = in_flight.join_next() => {
                    let result = status.map_or(ProbeResult::Inconclusive, ProbeResult::from_status);
                    // Only requests that were sent after the start of the revocation count.
                    if let Some(delay) = revoked_at.and_then(|revoked_at| sent_at.checked_duration_since(revoked_at)) {
                        series.add(delay, result);
                    }
                }
                revoke_result = &mut result_receiver, if revoked_at.is_some() && revocation_time.is_none() => {
                    revoke_result.unwrap_or_else(|_| Err(Failure::new("the revocation was interrupted")))?;
                    revocation_time = revoked_at.map(|revoked_at| revoked_at.elapsed());
                }
            }

            let elapsed = revoked_at.map(|revoked_at| revoked_at.elapsed()).unwrap_or_default();
            if let Some(revocation_time) = revocation_time.filter(|_| series.steady_from(elapsed).is_some()) {
                let outcome = series.outcome(revocation_time, elapsed);
                let duration = started.elapsed();
                return Ok(Measurement { outcome, duration });
            }
        }

        let elapsed = revoked_at.map(|revoked_at| revoked_at.elapsed()).unwrap_or_default();
        let outcome = RunOutcome {
            steady_from: None,
            ..series.outcome(revocation_time.unwrap_or(elapsed), elapsed)
        };
        let duration = started.elapsed();
        Ok(Measurement { outcome, duration })
    }

    fn headers(&self) -> HeaderMap {
        HeaderMap::from_iter([self.token_header.clone()])
    }

    async fn send(&self, headers: HeaderMap) -> reqwest::Result<u16> {
        let mut response = self.client.get(self.address.clone()).headers(headers).send().await?;
        let mut bytes_read = 0;
        while bytes_read < MAX_DRAINED_BYTES
            && let Some(chunk) = response.chunk().await?
        {
            bytes_read += chunk.len();
        }
        Ok(response.status().as_u16())
    }
}
