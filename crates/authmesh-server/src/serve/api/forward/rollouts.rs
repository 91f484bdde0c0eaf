//! Exports the counters of rollouts. In a rollout, a route uses the cache for only part of its requests (`share`), or
//! compares cache hits with direct verification (`shadow`).

use std::collections::BTreeMap;
use std::sync::Arc;

use authmesh_tower::RolloutStats;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;

use super::ForwardState;
use crate::serve::observe::telemetry::endpoints::with_metadata;

/// Registers the metric, which has a series only for routes with a rollout.
pub(crate) fn export(app: &Arc<ForwardState>, node: &str, meter: &Meter) {
    // `app` owns the meter, which owns this callback, so a strong reference would form a cycle.
    let app = Arc::downgrade(app);
    let node = node.to_owned();
    with_metadata(meter.u64_observable_counter("authmesh.rollout"))
        .with_callback(move |observer| {
            let Some(app) = app.upgrade() else { return };
            let routes = app.settings.routes.load();
            let mut sums: BTreeMap<(&str, &'static str), u64> = BTreeMap::new();
            for (path, stats) in routes.rollouts() {
                for (result, count) in results(stats) {
                    *sums.entry((path, result)).or_default() += count;
                }
            }
            for ((path, result), count) in sums {
                let labels = [
                    KeyValue::new("node", node.clone()),
                    KeyValue::new("route", path.to_owned()),
                    KeyValue::new("result", result),
                ];
                observer.observe(count, &labels);
            }
        })
        .build();
}

/// The counters by label. `drawn` requests were chosen to use the cache. `would_have_passed`: the cache accepted a
/// token that direct verification rejected.
const fn results(stats: RolloutStats) -> [(&'static str, u64); 5] {
    [
        ("in_share", stats.drawn),
        ("direct", stats.direct),
        ("compared", stats.compared),
        ("differed", stats.differed),
        ("would_have_passed", stats.would_have_passed),
    ]
}
