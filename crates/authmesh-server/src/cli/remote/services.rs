//! The table of services in `authmesh status`.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::cli::common::text::{TextTable, format_percent, format_size, or_dash, thousands};

/// The response of `GET /v1/followers`.
#[derive(Deserialize)]
pub(super) struct ServiceList {
    pub(super) services: Vec<Service>,
}

#[derive(Deserialize)]
pub(super) struct Service {
    name: String,
    workers: u64,
    blind_workers: u64,
    streams: u64,
    cache_bytes: Option<u64>,
    revocation_bytes: Option<u64>,
    packages: Vec<String>,
    counts: Counts,
}

#[derive(Deserialize)]
struct Counts {
    hits: u64,
    misses: u64,
    stale: u64,
    rejections: BTreeMap<String, u64>,
}

impl Service {
    /// Whether the service is connected but has not reported.
    pub(super) const fn is_silent(&self) -> bool {
        self.streams > 0 && self.workers == 0
    }
}

pub(super) fn services_table(services: &[Service]) -> TextTable<10> {
    let mut table = TextTable::new([
        "service (at this node)",
        "streams",
        "workers",
        "blind",
        "checks",
        "hit rate",
        "stale",
        "rejected",
        "memory",
        "package",
    ]);

    for service in services {
        let counts = &service.counts;
        let checks = counts.hits.saturating_add(counts.misses);
        let packages = (!service.packages.is_empty()).then(|| service.packages.join(", "));
        let sizes = service.cache_bytes.into_iter().chain(service.revocation_bytes);
        let memory = sizes.reduce(u64::saturating_add).map(format_size);
        table.row([
            service.name.clone(),
            thousands(service.streams),
            thousands(service.workers),
            thousands(service.blind_workers),
            thousands(checks),
            format_percent((checks > 0).then(|| counts.hits as f64 / checks as f64)),
            thousands(counts.stale),
            thousands(counts.rejections.values().copied().fold(0, u64::saturating_add)),
            or_dash(memory.as_ref()),
            or_dash(packages.as_ref()),
        ]);
    }
    table
}
