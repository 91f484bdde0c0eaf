//! OpenTelemetry metrics of token records, and a wrapper that times each call to their database and reports its error.

use std::fmt;
use std::slice::from_ref;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use authmesh_core::ports::BoxFuture;
use authmesh_proto::time::Unix;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};

use crate::error::Error;
use crate::failures::Failures;
use crate::signing::SigningKeys;
use crate::store::{Row, Store, StoreError, Sweep};
use crate::value::TokenId;

/// Histogram buckets in seconds. They range from a read from the database's memory up to a timeout.
const DURATION_BUCKETS: [f64; 13] = [
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0,
];

/// The metrics of the token table. Records nothing until a meter is registered.
#[derive(Default)]
pub(crate) struct Metrics(OnceLock<Instruments>);

struct Instruments {
    node_label: KeyValue,
    calls: Counter<u64>,
    query_times: Histogram<f64>,
    /// Refresh tokens that were presented again too long after their exchange, which suggests that they were copied.
    reuses: Counter<u64>,
    /// Old rows that the background cleanup (the sweep) has deleted.
    deletions: Counter<u64>,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics(..)")
    }
}

impl Metrics {
    /// Registers the metrics of a node, once. Units and descriptions come from
    /// [`authmesh::metrics`](authmesh_core::metrics).
    pub(crate) fn register(&self, meter: &Meter, node: &str, signing: Weak<SigningKeys>) {
        let (unit, description) = describe("authmesh.tokens.database.duration");
        let query_times = meter
            .f64_histogram("authmesh.tokens.database.duration")
            .with_unit(unit)
            .with_description(description)
            .with_boundaries(DURATION_BUCKETS.to_vec());
        let node = KeyValue::new("node", node.to_owned());
        let instruments = Instruments {
            node_label: node.clone(),
            calls: counter(meter, "authmesh.tokens.calls"),
            query_times: query_times.build(),
            reuses: counter(meter, "authmesh.tokens.copied"),
            deletions: counter(meter, "authmesh.tokens.swept"),
        };

        // Export an initial zero, so that the first increase is visible.
        instruments.reuses.add(0, from_ref(&instruments.node_label));
        instruments.deletions.add(0, from_ref(&instruments.node_label));
        if self.0.set(instruments).is_err() {
            return;
        }

        let (unit, description) = describe("authmesh.tokens.signing_key.age");
        meter
            .u64_observable_gauge("authmesh.tokens.signing_key.age")
            .with_unit(unit)
            .with_description(description)
            .with_callback(move |observer| {
                if let Some(age) = signing.upgrade().and_then(|signing| signing.signer_age_secs()) {
                    observer.observe(age, from_ref(&node));
                }
            })
            .build();
    }

    /// Counts one call of [`Tokens`](crate::Tokens). `operation` and `kind` (the token's type) become labels.
    pub(crate) fn record_call<T>(&self, operation: &'static str, kind: &'static str, result: &Result<T, Error>) {
        let Some(instruments) = self.0.get() else { return };
        let result = match result {
            Ok(_) => "ok",
            Err(Error::Refused(_)) => "refused",
            Err(Error::TooMany { .. }) => "too_many",
            Err(Error::Invalid(_)) => "invalid",
            Err(Error::Unavailable { .. }) => "unavailable",
        };
        let labels = [
            instruments.node_label.clone(),
            KeyValue::new("operation", operation),
            KeyValue::new("kind", kind),
            KeyValue::new("result", result),
        ];
        instruments.calls.add(1, &labels);
    }

    pub(crate) fn record_reuse(&self) {
        if let Some(instruments) = self.0.get() {
            instruments.reuses.add(1, from_ref(&instruments.node_label));
        }
    }

    pub(crate) fn record_sweep(&self, rows: u64) {
        if let Some(instruments) = self.0.get() {
            instruments.deletions.add(rows, from_ref(&instruments.node_label));
        }
    }

    fn record_query<T>(&self, operation: &'static str, start: Instant, result: &Result<T, StoreError>) {
        let Some(instruments) = self.0.get() else { return };
        let mut labels = vec![instruments.node_label.clone(), KeyValue::new("operation", operation)];
        if let Err(error) = result {
            let error_type = match error {
                StoreError::Unavailable(_) => "unavailable",
                StoreError::Refused(_) => "refused",
                // The table is missing, or belongs to another version of authmesh.
                StoreError::Table(_) => "table",
            };
            labels.push(KeyValue::new("error.type", error_type));
        }
        instruments.query_times.record(start.elapsed().as_secs_f64(), &labels);
    }
}

/// The unit and the description of a metric.
fn describe(name: &str) -> (&'static str, &'static str) {
    authmesh_core::metrics()
        .iter()
        .find(|metric| metric.name == name)
        .map_or(("", ""), |metric| (metric.unit, metric.meaning))
}

fn counter(meter: &Meter, name: &'static str) -> Counter<u64> {
    let (unit, description) = describe(name);
    meter
        .u64_counter(name)
        .with_unit(unit)
        .with_description(description)
        .build()
}

#[derive(Debug)]
pub(crate) struct TimedStore {
    pub(crate) inner: Box<dyn Store>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) failures: Arc<Failures>,
}

impl TimedStore {
    fn timed<'a, T: Send + 'a>(
        &'a self,
        operation: &'static str,
        call: BoxFuture<'a, Result<T, StoreError>>,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            let start = Instant::now();
            let result = call.await;
            self.metrics.record_query(operation, start, &result);
            match (&result, operation) {
                (Ok(_), _) => {}
                // No request depends on recording a token's last use or on the cleanup. So their errors are only
                // logged. Other errors also show in the node's health.
                (Err(error), "touch" | "sweep") => self.failures.log(operation, error),
                (Err(error), _) => self.failures.record(operation, error),
            }
            result
        })
    }
}

impl Store for TimedStore {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.timed("insert", self.inner.insert(row))
    }

    fn insert_each<'a>(&'a self, rows: &'a [Row]) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.timed("insert", self.inner.insert_each(rows))
    }

    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        self.timed("get", self.inner.get(id))
    }

    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.timed("list", self.inner.list(owner, kind, limit))
    }

    fn get_each<'a>(&'a self, ids: &'a [TokenId]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.timed("get", self.inner.get_each(ids))
    }

    fn list_each<'a>(&'a self, owners: &'a [&'a str]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.timed("list", self.inner.list_each(owners))
    }

    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        self.timed("page", self.inner.page(after, limit))
    }

    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.timed("swap", self.inner.swap(row))
    }

    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: Unix,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.timed("end", self.inner.end(owner, kinds, now))
    }

    fn end_each<'a>(&'a self, rows: &'a [Row], now: Unix) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.timed("end", self.inner.end_each(rows, now))
    }

    fn touch(&self, id: TokenId, used_at: Unix) -> BoxFuture<'_, Result<(), StoreError>> {
        self.timed("touch", self.inner.touch(id, used_at))
    }

    fn touch_each<'a>(&'a self, ids: &'a [TokenId], used_at: Unix) -> BoxFuture<'a, Result<(), StoreError>> {
        self.timed("touch", self.inner.touch_each(ids, used_at))
    }

    fn sweep<'a>(&'a self, filter: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        self.timed("sweep", self.inner.sweep(filter, limit))
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<Unix>, StoreError>> {
        self.timed("now", self.inner.now())
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.inner.probe()
    }
}
