//! Metrics for OpenTelemetry (feature `opentelemetry`). No other module of the SDK depends on OpenTelemetry.

mod gossip;

use std::sync::{Arc, Weak};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrumentBuilder, Histogram, Meter};

use crate::Builder;
use crate::base::telemetry::{Counts, Metric, MetricKind, Timing, Timings};
use crate::cluster::node::Node;
use crate::mesh::observer::Observer;
use crate::mesh::review::review_problems;
use crate::verify::introspection::Upstream;
use crate::verify::issuer::IssuerStatus;
use crate::verify::verifier::VerifierState;

/// The histogram buckets, in seconds. They range from a signature check to a call that times out.
const BUCKET_BOUNDS: [f64; 18] = [
    0.000_025, 0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0,
    2.5, 5.0, 10.0,
];

impl Builder {
    /// Registers the node's metrics with an OpenTelemetry meter. They stop reporting when the node is dropped. Needs
    /// the feature `opentelemetry`, which is on by default. Default: no meter.
    pub fn meter(self, meter: Meter) -> Self {
        self.metrics(move |shared, observer| register(&meter, shared, observer))
    }
}

/// Creates the latency histograms, and returns the callback that records into them.
fn timings(meter: &Meter, node: &str) -> Timings {
    // `Timing::ALL` is in the order of the variants, so `timing as usize` is an index into this list.
    let histograms: Vec<_> = Timing::ALL
        .into_iter()
        .map(|(_, name)| build_histogram(meter, name))
        .collect();

    let node: Arc<str> = node.into();
    Timings::new(move |timing, duration, attributes| {
        let mut labels = Vec::with_capacity(1 + attributes.len());
        labels.push(KeyValue::new("node", Arc::clone(&node)));
        for (name, value) in attributes {
            labels.extend(value.clone().map(|value| KeyValue::new(*name, value)));
        }
        if let Some(histogram) = histograms.get(timing as usize) {
            histogram.record(duration.as_secs_f64(), &labels);
        }
    })
}

fn build_histogram(meter: &Meter, name: &'static str) -> Histogram<f64> {
    let metric = Metric::named(name).filter(|metric| metric.kind == MetricKind::Histogram);
    let (unit, meaning) = metric.map_or(("s", ""), |metric| (metric.unit, metric.meaning));
    meter
        .f64_histogram(name)
        .with_unit(unit)
        .with_description(meaning)
        .with_boundaries(BUCKET_BOUNDS.to_vec())
        .build()
}

fn register(meter: &Meter, shared: &Arc<VerifierState>, observer: &Arc<Observer>) {
    let node = &shared.node;
    node.set_timings(timings(meter, &node.name));
    register_problems(meter, shared);
    register_issuers(meter, shared);
    register_upstreams(meter, node, shared.upstreams.values().map(Arc::downgrade).collect());
    register_rechecks(meter, shared);
    gossip::register(meter, node);
    register_counters(meter, node);
    register_namespaces(meter, node);
    register_rollouts(meter, node);

    type ReadGauge = Box<dyn Fn(&Node) -> u64 + Send + Sync>;
    let consistency_checker = Arc::downgrade(observer);
    let gauges: [(&'static str, ReadGauge); 5] = [
        (
            "authmesh.coherent",
            Box::new(|node| u64::from(node.coherence().is_coherent())),
        ),
        ("authmesh.blind", Box::new(|node| node.blind_for().as_secs())),
        (
            "authmesh.commit.failing",
            Box::new(|node| node.commit_failure().map_or(0, |failure| failure.duration.as_secs())),
        ),
        (
            "authmesh.revocations.loaded",
            Box::new(|node| u64::from(node.has_revocations())),
        ),
        (
            "authmesh.inconsistency.age",
            Box::new(move |_| {
                consistency_checker
                    .upgrade()
                    .map_or(0, |checker| checker.oldest_seconds())
            }),
        ),
    ];
    for (name, read) in gauges {
        observe_node(meter.u64_observable_gauge(name), node, move |node| Some(read(node))).build();
    }

    let clock = meter.i64_observable_gauge("authmesh.clock.offset");
    observe_node(clock, node, Node::clock_ahead).build();

    // One weak reference for each of the three closures below.
    let [for_count, for_size, for_limit] = [(); 3].map(|()| Arc::downgrade(shared));
    let up_down_counters: [(&'static str, ReadGauge); 5] = [
        (
            "authmesh.marks",
            Box::new(|node| node.revocations().revocation_count() as u64),
        ),
        (
            "authmesh.cache.invalidated_tags",
            Box::new(|node| node.revocations().tag_count() as u64),
        ),
        (
            "authmesh.l1.verdicts",
            Box::new(move |_| for_count.upgrade().map_or(0, |shared| shared.verdicts.entry_count())),
        ),
        (
            "authmesh.l1.size",
            Box::new(move |_| for_size.upgrade().map_or(0, |shared| shared.verdicts.weighted_size())),
        ),
        (
            "authmesh.l1.limit",
            Box::new(move |_| for_limit.upgrade().map_or(0, |shared| shared.verdicts.limit())),
        ),
    ];
    for (name, read) in up_down_counters {
        let read = move |node: &Node| Some(i64::try_from(read(node)).unwrap_or(i64::MAX));
        observe_node(meter.i64_observable_up_down_counter(name), node, read).build();
    }
}

/// Makes an instrument report the value that `read` returns for the node, if any.
fn observe_node<'a, I, M: 'static>(
    builder: AsyncInstrumentBuilder<'a, I, M>,
    node: &Arc<Node>,
    read: impl Fn(&Node) -> Option<M> + Send + Sync + 'static,
) -> AsyncInstrumentBuilder<'a, I, M> {
    let node = Arc::downgrade(node);
    with_description(builder).with_callback(move |observer| {
        let Some(node) = node.upgrade() else { return };
        if let Some(value) = read(&node) {
            observer.observe(value, &[KeyValue::new("node", node.name.clone())]);
        }
    })
}

fn with_description<I, M>(builder: AsyncInstrumentBuilder<'_, I, M>) -> AsyncInstrumentBuilder<'_, I, M> {
    match Metric::named(&builder.name) {
        Some(metric) => builder.with_unit(metric.unit).with_description(metric.meaning),
        None => builder,
    }
}

/// Registers one instrument for each metric name.
fn register_counters(meter: &Meter, node: &Arc<Node>) {
    let mut names: Vec<_> = Counts::default().rows().into_iter().map(|(name, ..)| name).collect();
    names.sort_unstable();
    names.dedup();
    for name in names {
        let node = Arc::downgrade(node);
        with_description(meter.u64_observable_counter(name))
            .with_callback(move |observer| {
                let Some(node) = node.upgrade() else { return };
                for (metric, metric_labels, count) in node.counters.read_series().rows() {
                    if metric == name {
                        let mut labels = vec![KeyValue::new("node", node.name.clone())];
                        labels.extend(metric_labels.iter().map(|(key, value)| KeyValue::new(*key, *value)));
                        observer.observe(count, &labels);
                    }
                }
            })
            .build();
    }
}

fn register_rollouts(meter: &Meter, node: &Arc<Node>) {
    let node = Arc::downgrade(node);
    with_description(meter.u64_observable_counter("authmesh.rollout"))
        .with_callback(move |observer| {
            let Some(node) = node.upgrade() else { return };
            for (route, counters) in node.counters.rollouts.collect() {
                for (result, count) in counters.by_label() {
                    let mut labels = vec![
                        KeyValue::new("node", node.name.clone()),
                        KeyValue::new("result", result),
                    ];
                    labels.extend(route.clone().map(|route| KeyValue::new("route", route)));
                    observer.observe(count, &labels);
                }
            }
        })
        .build();
}

/// The label is `cache`, because Prometheus on Kubernetes has a `namespace` of its own.
fn register_namespaces(meter: &Meter, node: &Arc<Node>) {
    let node = Arc::downgrade(node);
    with_description(meter.u64_observable_counter("authmesh.cache.events"))
        .with_callback(move |observer| {
            let Some(node) = node.upgrade() else { return };
            for namespace in node.counters.namespaces.stats(node.monotonic_now()) {
                let events = [
                    ("hit", namespace.hits),
                    ("l2", namespace.l2),
                    ("miss", namespace.misses),
                    ("loaded", namespace.loads),
                    ("load_failed", namespace.failures),
                    ("timed_out", namespace.timeouts),
                    ("stale", namespace.stale),
                    ("uncacheable", namespace.uncacheable),
                    ("unshared", namespace.unshared),
                    ("write", namespace.writes),
                    ("refused", namespace.refusals),
                ];
                for (event, count) in events {
                    let labels = [
                        KeyValue::new("node", node.name.clone()),
                        KeyValue::new("cache", namespace.name.clone()),
                        KeyValue::new("event", event),
                    ];
                    observer.observe(count, &labels);
                }
            }
        })
        .build();
}

/// Reports 0 for kinds without a problem, so that an alert's series exists before it is needed.
fn register_problems(meter: &Meter, shared: &Arc<VerifierState>) {
    let shared = Arc::downgrade(shared);
    with_description(meter.u64_observable_gauge("authmesh.problems"))
        .with_callback(move |observer| {
            let Some(shared) = shared.upgrade() else { return };
            let node = &shared.node;
            let (problems, _) = review_problems(&shared);
            for kind in node.problems.kind_names() {
                let count = problems.iter().filter(|problem| problem.kind == kind).count();
                let labels = [KeyValue::new("node", node.name.clone()), KeyValue::new("kind", kind)];
                observer.observe(count as u64, &labels);
            }
        })
        .build();
}

/// JWKS metrics. Skips issuers that only unverified tokens name, so forgeries create no labels.
fn register_issuers(meter: &Meter, shared: &Arc<VerifierState>) {
    type Gauge = (&'static str, fn(&IssuerStatus) -> Option<u64>);
    let gauges: [Gauge; 4] = [
        ("authmesh.keys.generation", |status| Some(status.generation)),
        ("authmesh.keys.trusted", |status| Some(status.trusted_seconds)),
        ("authmesh.keys.circuit_open", |status| {
            Some(u64::from(status.circuit_open))
        }),
        ("authmesh.keys.age", |status| status.age_seconds),
    ];
    for (name, read) in gauges {
        let shared = Arc::downgrade(shared);
        with_description(meter.u64_observable_gauge(name))
            .with_callback(move |observer| {
                let Some(shared) = shared.upgrade() else { return };
                let node = &shared.node;
                for issuer in shared.all_issuers().filter(|issuer| !issuer.on_trial()) {
                    if let Some(value) = read(&issuer.status(node.monotonic_now())) {
                        let labels = [
                            KeyValue::new("node", node.name.clone()),
                            KeyValue::new("issuer", issuer.url.to_string()),
                        ];
                        observer.observe(value, &labels);
                    }
                }
            })
            .build();
    }
}

/// Reports whether each provider's circuit breaker is open. Only configured issuers have one, so labels are bounded.
fn register_upstreams(meter: &Meter, node: &Arc<Node>, upstreams: Box<[Weak<Upstream>]>) {
    let node = node.name.clone();
    with_description(meter.u64_observable_gauge("authmesh.upstream.open"))
        .with_callback(move |observer| {
            for upstream in upstreams.iter().filter_map(Weak::upgrade) {
                let status = upstream.status();
                let labels = [
                    KeyValue::new("node", node.clone()),
                    KeyValue::new("issuer", status.issuer),
                ];
                observer.observe(u64::from(status.circuit_open), &labels);
            }
        })
        .build();
}

fn register_rechecks(meter: &Meter, shared: &Arc<VerifierState>) {
    let shared = Arc::downgrade(shared);
    with_description(meter.u64_observable_gauge("authmesh.recheck.lag"))
        .with_callback(move |observer| {
            let Some(shared) = shared.upgrade() else { return };
            for (issuer, rechecker) in &shared.rechecks {
                let labels = [
                    KeyValue::new("node", shared.node.name.clone()),
                    KeyValue::new("issuer", issuer.to_string()),
                ];
                observer.observe(rechecker.lag.seconds(shared.now()), &labels);
            }
        })
        .build();
}
