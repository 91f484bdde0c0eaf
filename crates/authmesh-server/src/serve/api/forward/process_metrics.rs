//! Exports process-wide counters. In development mode, all nodes share them.

use authmesh_core::internal::sign_out;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;

use crate::output;
use crate::serve::listener::slots;
use crate::serve::observe::telemetry::audit;
use crate::serve::observe::telemetry::endpoints::with_metadata;

pub(crate) fn export(node: &str, meter: &Meter) {
    let node = KeyValue::new("node", node.to_owned());
    let node_label = node.clone();
    with_metadata(meter.u64_observable_counter("authmesh.lines.dropped"))
        .with_callback(move |observer| {
            let dropped = output::dropped();
            // Report zeros too, because an alert sees no increase when a series first appears. `collector` counts the
            // audit events that did not reach the OpenTelemetry collector.
            for (kind, count) in [
                ("log", dropped.log),
                ("audit", dropped.audit),
                ("collector", audit::lost_events()),
            ] {
                observer.observe(count, &[node_label.clone(), KeyValue::new("kind", kind)]);
            }
        })
        .build();
    let node_label = node.clone();
    with_metadata(meter.u64_observable_counter("authmesh.sign_outs"))
        .with_callback(move |observer| {
            for (result, count) in sign_out::provider_call_counts() {
                observer.observe(count, &[node_label.clone(), KeyValue::new("result", result)]);
            }
        })
        .build();
    with_metadata(meter.u64_observable_counter("authmesh.connections.refused"))
        .with_callback(move |observer| observer.observe(slots::rejected_connections(), std::slice::from_ref(&node)))
        .build();
}
