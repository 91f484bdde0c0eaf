//! Exports what the followers have reported, by service.

use std::sync::Arc;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrumentBuilder, Meter};

use super::endpoints::{EndpointMetrics, with_metadata};
use crate::serve::observe::services::ServiceSummary;

/// The values of a metric for one service, each with the label that tells it from the others.
type Points = Vec<(f64, Option<KeyValue>)>;
type ReadPoints = fn(&ServiceSummary) -> Points;

const COUNTERS: [(&str, ReadPoints); 5] = [
    ("authmesh.follower.checks", |service| {
        by_label(
            "outcome",
            [("hit", service.counts.hits), ("miss", service.counts.misses)],
        )
    }),
    ("authmesh.follower.stale", |service| count(service.counts.stale)),
    ("authmesh.follower.rejections", |service| {
        let rejections = service.counts.rejections.iter();
        by_label("reason", rejections.map(|(reason, count)| (reason.as_str(), *count)))
    }),
    ("authmesh.follower.miss_time", |service| seconds(service.counts.miss_ms)),
    ("authmesh.follower.blind_time", |service| {
        seconds(service.counts.blind_ms)
    }),
];

const UP_DOWN_COUNTERS: [(&str, ReadPoints); 4] = [
    ("authmesh.follower.workers", |service| {
        let blind = service.blind_workers;
        by_label("state", [("coherent", service.workers - blind), ("blind", blind)])
    }),
    ("authmesh.follower.streams", |service| count(service.streams)),
    ("authmesh.follower.cached_tokens", |service| count(service.cached)),
    ("authmesh.follower.memory", |service| {
        let sizes = [
            ("cache", service.cache_bytes),
            ("revocations", service.revocation_bytes),
        ];
        by_label("kind", sizes.map(|(kind, bytes)| (kind, bytes.unwrap_or(0))))
    }),
];

/// The metrics are reported until `endpoints` is dropped.
pub(crate) fn export(endpoints: &Arc<EndpointMetrics>, meter: &Meter) {
    for (name, read) in COUNTERS {
        observe(meter.f64_observable_counter(name), endpoints, read).build();
    }
    for (name, read) in UP_DOWN_COUNTERS {
        observe(meter.f64_observable_up_down_counter(name), endpoints, read).build();
    }
    observe(
        meter.f64_observable_gauge("authmesh.follower.last_report"),
        endpoints,
        last_reports,
    )
    .build();
}

fn last_reports(service: &ServiceSummary) -> Points {
    let times = [
        ("running", service.last_running_report),
        ("closing", service.last_closing_report),
    ];
    by_label("kind", times.map(|(kind, time)| (kind, time.unwrap_or(0))))
}

fn observe<'a, I>(
    builder: AsyncInstrumentBuilder<'a, I, f64>,
    endpoints: &Arc<EndpointMetrics>,
    read: ReadPoints,
) -> AsyncInstrumentBuilder<'a, I, f64> {
    let weak = Arc::downgrade(endpoints);
    with_metadata(builder).with_callback(move |observer| {
        let Some(endpoints) = weak.upgrade() else { return };
        for service in endpoints.service_summaries() {
            for (value, label) in read(&service) {
                let mut labels = vec![
                    KeyValue::new("node", endpoints.node.clone()),
                    KeyValue::new("follower", service.name.clone()),
                ];
                labels.extend(label);
                observer.observe(value, &labels);
            }
        }
    })
}

fn by_label<'a>(label: &'static str, counts: impl IntoIterator<Item = (&'a str, u64)>) -> Points {
    counts
        .into_iter()
        .map(|(value, count)| (count as f64, Some(KeyValue::new(label, value.to_owned()))))
        .collect()
}

fn count(count: u64) -> Points {
    vec![(count as f64, None)]
}

fn seconds(milliseconds: u64) -> Points {
    vec![(milliseconds as f64 / 1000.0, None)]
}
