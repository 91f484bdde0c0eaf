//! Counts the requests to the endpoints for proxies and services, and limits the long-lived ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::StatusCode;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrumentBuilder, Meter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::serve::observe::followers::ConnectedFollowers;
use crate::serve::observe::services::{ServiceSummary, Services};

/// Maximum number of long-lived requests: long polls (`/introspect` with `wait`) and revocation streams (`/follow`).
const MAX_LONG_POLLS: usize = 4096;
/// There is one counter for each HTTP status from 100 to 599.
const FIRST_STATUS: usize = 100;
const STATUS_COUNT: usize = 500;

/// The values of the label `endpoint`, in the order of [`EndpointLabel`].
const LABELS: [&str; 8] = [
    "verify",
    "check",
    "introspect",
    "revoke",
    "follow",
    "follow_verify",
    "follow_sign_out",
    "follow_report",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndpointLabel {
    /// Forward auth over HTTP.
    Verify,
    /// Forward auth by Envoy's gRPC call.
    Check,
    Introspect,
    Revoke,
    Follow,
    FollowVerify,
    FollowSignOut,
    FollowReport,
}

#[derive(Debug)]
pub(crate) struct EndpointMetrics {
    /// The node's name, for the label `node`.
    pub(super) node: String,
    /// By endpoint and status.
    counts: Box<[[AtomicU64; STATUS_COUNT]]>,
    long_polls: Arc<Semaphore>,
    pub(crate) followers: ConnectedFollowers,
    pub(crate) services: Services,
}

impl EndpointMetrics {
    /// Registers the metrics. They are reported until the returned value is dropped.
    pub(crate) fn new(meter: &Meter, node: &str) -> Arc<Self> {
        let endpoints = Arc::new(Self {
            node: node.to_owned(),
            counts: LABELS
                .iter()
                .map(|_| std::array::from_fn(|_| AtomicU64::new(0)))
                .collect(),
            long_polls: Arc::new(Semaphore::new(MAX_LONG_POLLS)),
            followers: ConnectedFollowers::default(),
            services: Services::default(),
        });
        let weak = Arc::downgrade(&endpoints);
        with_metadata(meter.u64_observable_counter("authmesh.requests"))
            .with_callback(move |observer| {
                let Some(endpoints) = weak.upgrade() else { return };
                for (endpoint, status, count) in endpoints.read() {
                    let labels = [
                        KeyValue::new("node", endpoints.node.clone()),
                        KeyValue::new("endpoint", endpoint),
                        KeyValue::new("status", status.to_string()),
                    ];
                    observer.observe(count, &labels);
                }
            })
            .build();
        let weak = Arc::downgrade(&endpoints);
        with_metadata(meter.i64_observable_up_down_counter("authmesh.waiting"))
            .with_callback(move |observer| {
                if let Some(endpoints) = weak.upgrade() {
                    let count = MAX_LONG_POLLS.saturating_sub(endpoints.long_polls.available_permits());
                    let labels = [KeyValue::new("node", endpoints.node.clone())];
                    observer.observe(i64::try_from(count).unwrap_or(i64::MAX), &labels);
                }
            })
            .build();
        endpoints
    }

    pub(crate) fn count(&self, endpoint: EndpointLabel, status: StatusCode) {
        let counts = self.counts.get(endpoint as usize);
        let count = counts.and_then(|counts| counts.get(usize::from(status.as_u16()).wrapping_sub(FIRST_STATUS)));
        if let Some(count) = count {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn service_summaries(&self) -> Vec<ServiceSummary> {
        self.services
            .summaries(&self.followers.counts(), tokio::time::Instant::now())
    }

    /// Admits a long-lived request for as long as the permit is held. Returns `None` if there are too many.
    pub(crate) fn try_admit_long_request(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.long_polls).try_acquire_owned().ok()
    }

    /// Returns the endpoint, status and value of each non-zero counter.
    fn read(&self) -> Vec<(&'static str, usize, u64)> {
        let mut rows = Vec::new();
        for (endpoint, counts) in LABELS.iter().zip(&self.counts) {
            for (at, count) in counts.iter().enumerate() {
                let count = count.load(Ordering::Relaxed);
                if count > 0 {
                    rows.push((*endpoint, FIRST_STATUS + at, count));
                }
            }
        }
        rows
    }
}

/// Gives an instrument its unit and description from the SDK's catalog of metrics.
pub(crate) fn with_metadata<I, M>(builder: AsyncInstrumentBuilder<'_, I, M>) -> AsyncInstrumentBuilder<'_, I, M> {
    match authmesh_core::metrics()
        .iter()
        .find(|metric| metric.name == builder.name)
    {
        Some(metric) => builder.with_unit(metric.unit).with_description(metric.meaning),
        None => builder,
    }
}
