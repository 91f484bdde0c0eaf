//! Calls a provider's introspection endpoint about a token, either to fill the cache or bypassing the cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_proto::ident::EntryName;
use authmesh_proto::time::Now;
use tokio::sync::oneshot;
use tracing::Instrument as _;

use super::gate::{CallPermit, GateError, LaneKind};
use super::response::ProviderResponse;
use super::{Upstream, UpstreamRules};
use crate::base::error::{CacheError, VerifyError, upstream};
use crate::base::limits;
use crate::base::problems::kinds;
use crate::base::telemetry::{Empty, Timing, attr_value, record_failure, span};
use crate::cluster::cache::{CacheValue, Loader, ValueFilter};
use crate::cluster::node::Node;
use crate::jose::json::parse_object;
use crate::ports::{ActiveToken, TokenState, UpstreamError, UpstreamFault};

const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How fresh a cached response must be for a caller.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Freshness {
    /// Unexpired, and younger than this.
    YoungerThan(Duration),
    /// Not yet due for a background refresh.
    NotDueForRefresh,
}

impl Freshness {
    pub(crate) fn is_met_by(self, response: &ProviderResponse, rules: &UpstreamRules, now: Now) -> bool {
        match self {
            Self::YoungerThan(max_age) => response.is_valid_within(rules, now, max_age),
            Self::NotDueForRefresh => now.boot < response.times(rules, now).refresh_at,
        }
    }
}

/// Why the provider did not confirm that a token is active.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ProviderError {
    #[error("inactive")]
    Inactive,
    /// The provider is unavailable, and `what` says why. This says nothing about the token.
    #[error("{what}")]
    CouldNotAsk { what: String, retry_after: Duration },
}

impl ProviderError {
    pub(crate) fn could_not_ask(what: impl Into<String>) -> Self {
        Self::CouldNotAsk {
            what: what.into(),
            retry_after: MIN_RETRY_DELAY,
        }
    }
}

impl From<ProviderError> for VerifyError {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::Inactive => Self::Inactive,
            ProviderError::CouldNotAsk { what, retry_after } => Self::CouldNotAsk {
                what,
                retry_after: retry_after.max(MIN_RETRY_DELAY),
            },
        }
    }
}

impl From<CacheError<ProviderError>> for ProviderError {
    fn from(error: CacheError<ProviderError>) -> Self {
        match error {
            CacheError::Load(error) => Arc::unwrap_or_clone(error),
            error => Self::could_not_ask(error.to_string()),
        }
    }
}

/// A request to the provider. Contains the token.
pub(crate) struct ProviderRequest {
    upstream: Arc<Upstream>,
    node: Arc<Node>,
    token: String,
    /// The cache key of the response.
    name: EntryName,
    lane: LaneKind,
    /// Decides whether a response in L2 is fresh enough for the caller. `None` if the request bypasses the caches.
    l2_filter: Option<ValueFilter<ProviderResponse>>,
    /// Whether L2 had a response that the caller could not use.
    l2_had_response: Arc<AtomicBool>,
}

impl Upstream {
    pub(crate) fn request(
        self: &Arc<Self>,
        node: &Arc<Node>,
        token: &str,
        name: EntryName,
        lane: LaneKind,
    ) -> ProviderRequest {
        ProviderRequest {
            upstream: Arc::clone(self),
            node: Arc::clone(node),
            token: token.to_owned(),
            name,
            lane,
            l2_filter: None,
            l2_had_response: Arc::default(),
        }
    }

    /// Gets the response from L2, or with one provider call for all waiting callers in the cluster (single-flight).
    ///
    /// Cancel safety: the call continues for the other callers.
    pub(crate) async fn query_shared(
        self: &Arc<Self>,
        mut request: ProviderRequest,
        freshness: Freshness,
    ) -> Result<Arc<ProviderResponse>, ProviderError> {
        let upstream = Arc::clone(self);
        let node = Arc::clone(&request.node);
        let l2_had_response = Arc::clone(&request.l2_had_response);
        request.l2_filter = Some(Arc::new(move |response: &ProviderResponse| {
            let is_fresh = freshness.is_met_by(response, &upstream.rules, node.issuer_now(upstream.issuer()));
            if is_fresh {
                // The node warns if a provider reports every token as inactive. A response from L2 disproves that too.
                upstream.record_active(&node);
            } else {
                l2_had_response.store(true, Ordering::Release);
            }
            is_fresh
        }));
        Ok(self.responses.load_with(request.name, request).await?)
    }

    /// Calls the provider, bypassing all caches.
    ///
    /// Cancel safety: the request continues, and invalidates the token if it is inactive.
    pub(crate) async fn query_uncached(
        &self,
        request: ProviderRequest,
    ) -> Result<Arc<ProviderResponse>, ProviderError> {
        let (sender, receiver) = oneshot::channel();
        let node = Arc::clone(&request.node);
        let shutdown = node.tasks.shutdown.clone();
        let call = async move {
            tokio::select! {
                response = request.send_uncached() => {
                    // The caller may have gone.
                    let _ = sender.send(response);
                }
                () = shutdown.cancelled() => {}
            }
        };
        node.tasks.spawn(call.in_current_span());
        let response = receiver.await;
        response.unwrap_or_else(|_| Err(ProviderError::could_not_ask("the call was aborted without a result")))
    }

    /// Sends one request to the provider, and reports the result to the circuit breaker through `permit`.
    async fn call_provider(
        &self,
        node: &Node,
        token: &str,
        permit: CallPermit,
    ) -> Result<ProviderResponse, ProviderError> {
        let sent_at = node.issuer_now(self.issuer());
        let timeout = self.rules.hard_timeout;
        let span = span!(
            "authmesh.upstream",
            authmesh.issuer = self.issuer(),
            authmesh.result = Empty
        );
        let timer = node.start_timer();

        let call = tokio::time::timeout(timeout, self.source.ask(token));
        let response = call
            .instrument(span.clone())
            .await
            .unwrap_or_else(|_| {
                let what = format!("no response within {timeout:?}");
                Err(UpstreamError::new(UpstreamFault::Timeout, what))
            })
            .and_then(|state| match state {
                TokenState::Active(token) => {
                    validate_claims(&token).map(|claims| Some(ProviderResponse::new(*token, claims, sent_at)))
                }
                TokenState::Inactive => Ok(None),
            })
            .map_err(upstream::describe_token_error);

        let result = match &response {
            Ok(Some(_)) => "active",
            Ok(None) => "inactive",
            Err(_) => "failed",
        };
        let fault = response.as_ref().err().map(|error| error.fault.code());
        span.record("authmesh.result", result);
        fault.inspect(|fault| record_failure(&span, fault));
        let issuer = Some(self.issuer().to_owned().into());
        let fault = fault.and_then(attr_value);
        let attributes = [
            ("issuer", issuer),
            ("result", attr_value(result)),
            ("error.type", fault),
        ];
        node.record_timing(Timing::UpstreamCall, timer, &attributes);

        match response {
            Ok(response) => {
                permit.succeeded();
                self.monitor.record_call(None);
                if response.is_some() {
                    node.counters.upstream_active.add();
                    self.record_active(node);
                } else {
                    node.counters.upstream_inactive.add();
                    self.record_inactive(node, token.as_bytes());
                }
                response.ok_or(ProviderError::Inactive)
            }
            Err(error) => {
                let jitter = u32::from_ne_bytes(node.random());
                permit.failed(&error, node.monotonic_now(), jitter);
                node.counters.upstream_failed.add();
                tracing::debug!(target: "authmesh::upstream::ask", issuer = self.issuer(), %error, "no usable response to a token check");
                self.monitor.record_call(Some(&error));
                Err(ProviderError::CouldNotAsk {
                    what: error.what,
                    retry_after: error.retry_after.unwrap_or(MIN_RETRY_DELAY),
                })
            }
        }
    }
}

/// Returns the response's claims, which must be a JSON object of limited size.
fn validate_claims(token: &ActiveToken) -> Result<String, UpstreamError> {
    let error = |fault, what: &str| UpstreamError::new(fault, format!("the response is invalid: {what}"));
    let invalid = |what: &str| error(UpstreamFault::InvalidResponse, what);
    if token.claims.len() > limits::PROVIDER_RESPONSE {
        return Err(error(UpstreamFault::TokenSpecific, "it is larger than 64 KiB"));
    }
    parse_object(&token.claims).map_err(|error| invalid(&error.to_string()))?;
    String::from_utf8(token.claims.clone()).map_err(|_| invalid("it is not UTF-8"))
}

impl ProviderRequest {
    async fn send_uncached(mut self) -> Result<Arc<ProviderResponse>, ProviderError> {
        let permit = self.admit().await?;
        let response = self.upstream.call_provider(&self.node, &self.token, permit).await;
        if let Err(ProviderError::Inactive) = response {
            // This request has bypassed L2, where another node may have stored the token as active.
            let was_active = self.was_active() || self.upstream.responses.is_in_l2(&self.name).await;
            self.cache_as_inactive(was_active);
        }
        response.map(|response| {
            self.upstream.inactive.remove(&self.name);
            Arc::new(response)
        })
    }

    /// Whether this node has seen the token as active, or found even a stale response for it in L2 or in L1.
    fn was_active(&self) -> bool {
        // A recheck may use the reserved lane for a new token, but `cache_as_inactive` ignores this for rechecks.
        self.lane == LaneKind::Reserved
            || self.l2_had_response.load(Ordering::Acquire)
            || self.upstream.responses.holds(&self.name)
    }

    /// Records that the token is inactive. The cluster gets an invalidation only if the token was once active, because
    /// made-up tokens could otherwise flood the cluster. A recheck sends its own invalidation.
    fn cache_as_inactive(&self, was_active: bool) {
        if was_active && !self.upstream.is_for_rechecks {
            self.upstream.invalidate_everywhere(&self.node, self.name);
        }
        // The negative cache stores the current version, so that a later invalidation expires this entry.
        let version = self.node.validity.invalidations.tokens.version();
        self.upstream
            .inactive
            .add(self.name, self.node.monotonic_now(), version);
    }
}

// The cache checks L2 values with `value_filter`. On a miss, `admit` waits for a permit, and `load` calls the provider.
impl Loader<ProviderResponse, ProviderError> for ProviderRequest {
    type Permit = CallPermit;

    const LIMITS_LOADS: bool = true;

    fn value_filter(&self) -> Option<ValueFilter<ProviderResponse>> {
        self.l2_filter.clone()
    }

    /// How long to wait for another node's call. If that node dies, the wait ends earlier, when its lock expires.
    fn wait_timeout(&self) -> Duration {
        self.upstream.rules.hard_timeout
    }

    fn on_record_in_l2(&self) {
        self.l2_had_response.store(true, Ordering::Release);
    }

    fn is_rejection(error: &ProviderError) -> bool {
        matches!(error, ProviderError::Inactive)
    }

    async fn admit(&mut self) -> Result<CallPermit, ProviderError> {
        let node = &self.node;
        let admission = self.upstream.gate.enter(self.lane, self.name, || node.monotonic_now());
        // The callers give up after `hard_timeout`.
        let permit = tokio::time::timeout(self.upstream.rules.hard_timeout, admission).await;
        let rejection = match permit.unwrap_or(Err(GateError::Full)) {
            Ok(permit) => return Ok(permit),
            Err(rejection) => rejection,
        };

        node.counters.upstream_skipped.add();
        Err(match rejection {
            GateError::Full => {
                let cause = "too many concurrent calls to the provider";
                let issuer = Some(self.upstream.issuer());
                node.problems
                    .set(node.now(), kinds::PROVIDER_CALLS_DROPPED, issuer, Some(cause));
                ProviderError::could_not_ask(cause)
            }
            GateError::TokenBacksOff(backoff) => ProviderError::CouldNotAsk {
                what: backoff.last_error,
                retry_after: backoff.retry_after,
            },
            GateError::BreakerOpen { retry_after } => {
                let last_error = self.upstream.monitor.last_error().unwrap_or_default();
                ProviderError::CouldNotAsk {
                    what: format!("requests to the provider are paused after repeated failures: {last_error}"),
                    retry_after,
                }
            }
        })
    }

    async fn load(self, permit: CallPermit) -> Result<CacheValue<ProviderResponse>, CacheError<ProviderError>> {
        let response = self.upstream.call_provider(&self.node, &self.token, permit).await;
        if let Err(ProviderError::Inactive) = response {
            self.cache_as_inactive(self.was_active());
        }
        let response = response.map_err(|error| CacheError::Load(Arc::new(error)))?;
        self.upstream.inactive.remove(&self.name);
        let lifetime = response.lifetime(&self.upstream.rules);
        let stale_for = response.max_stale_age(&self.upstream.rules).saturating_sub(lifetime);
        Ok(CacheValue::new(response).lifetime(lifetime).stale_for(stale_for))
    }
}
