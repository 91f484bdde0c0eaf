//! Reads and writes of cached data, through the SDK.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::client::Method;
use authmesh_test_support::rng::Rng;
use parking_lot::Mutex;

use super::budgets::Operation;
use super::site::{Site, require_success, send};
use crate::database::{LISTS, NO_CONNECTION, ROWS};
use crate::history::{EventKind, RecordId};

const PAGE_ROWS: usize = 20;
const PAGE_SHARE: f64 = 0.02;
/// The share of the reads and writes that concern a list.
const LIST_SHARE: f64 = 0.1;
/// The first rows never change, so they expire, and must outlast an outage of the database.
const CONSTANT_ROWS: usize = 400;
/// A value that was read this soon after a write may not have stayed in the cache.
const INVALIDATION_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct RecordUse {
    running_writes: usize,
    written_at: Option<Instant>,
    /// When each node last returned the record.
    served_at: HashMap<usize, Instant>,
}

impl RecordUse {
    /// `None` if a write may have invalidated the node's copy since.
    fn served_at(&self, node: usize) -> Option<Instant> {
        let served_at = *self.served_at.get(&node)?;
        let is_newer = self
            .written_at
            .is_none_or(|written_at| served_at > written_at + INVALIDATION_DELAY);
        (is_newer && self.running_writes == 0).then_some(served_at)
    }

    /// A write that got no connection to the database must leave the cached copies alone.
    fn end_write(&mut self, failure: Option<&str>) {
        self.running_writes -= 1;
        if !failure.is_some_and(|reason| reason.contains(NO_CONNECTION)) {
            self.written_at = Some(Instant::now());
        }
    }
}

#[derive(Debug)]
pub(super) struct DataClient {
    site: Arc<Site>,
    uses: Vec<Mutex<RecordUse>>,
}

impl DataClient {
    pub(super) fn new(site: &Arc<Site>) -> Self {
        Self {
            site: Arc::clone(site),
            uses: (0..LISTS.end).map(|_| Mutex::default()).collect(),
        }
    }

    /// Reads a page of rows, a list or a row.
    pub(super) async fn read_any(self: Arc<Self>, mut rng: Rng) {
        let records = match rng.sample() {
            chance if chance < PAGE_SHARE => ROWS.skip(rng.below(ROWS.len() - PAGE_ROWS)).take(PAGE_ROWS).collect(),
            chance if chance < PAGE_SHARE + LIST_SHARE => vec![LISTS.start + rng.below(LISTS.len())],
            _ => vec![ROWS.start + rng.below(ROWS.len())],
        };
        self.read(self.site.pick(&self.site.services, &mut rng), &records).await;
    }

    /// Reads a record at each service.
    pub(super) async fn sweep(self: Arc<Self>, record: RecordId) {
        for node in self.site.services.clone() {
            self.read(node, &[record]).await;
        }
    }

    async fn read(&self, node: usize, records: &[RecordId]) {
        let began = Instant::now();
        let response = send(self.site.request(node, Method::GET, &path(records))).await;
        let response = response.and_then(require_success);

        if let Ok(response) = &response {
            let versions: Vec<u64> = serde_json::from_str(&response.body).expect("a list of versions");
            assert_eq!(versions.len(), records.len());
            for (&record, version) in records.iter().zip(versions) {
                let event = EventKind::Read {
                    record,
                    version: Some(version),
                };
                self.site.recorder.record_since(began, Some(node), event);
                self.uses[record].lock().served_at.insert(node, began);
            }
        }

        let times = records.iter().map(|record| self.uses[*record].lock().served_at(node));
        let served_at = times.min().flatten();
        self.site
            .count(began, node, Operation::Read { served_at }, response.err());
    }

    /// Changes a row, and sometimes a list with it.
    pub(super) async fn write(self: Arc<Self>, mut rng: Rng) {
        let mut records = vec![ROWS.start + CONSTANT_ROWS + rng.below(ROWS.len() - CONSTANT_ROWS)];
        if rng.sample() < LIST_SHARE {
            records.push(LISTS.start + rng.below(LISTS.len()));
        }
        for record in &records {
            self.uses[*record].lock().running_writes += 1;
        }

        let began = Instant::now();
        let node = self.site.pick(&self.site.services, &mut rng);
        let response = send(self.site.request(node, Method::POST, &path(&records))).await;
        let response = response.and_then(require_success);
        let outcome = response.as_ref().map(|response| response.json()).unwrap_or_default();
        let committed = outcome["committed"] == true;
        let failure = response
            .err()
            .or_else(|| (!committed).then(|| "not committed".to_owned()));

        for (index, record) in records.into_iter().enumerate() {
            let version = outcome["versions"][index].as_u64();
            self.site.recorder.record_since(
                began,
                Some(node),
                EventKind::Changed {
                    record,
                    version,
                    committed,
                },
            );
            self.uses[record].lock().end_write(failure.as_deref());
        }
        self.site.count(began, node, Operation::Write, failure);
    }
}

fn path(records: &[RecordId]) -> String {
    let numbers: Vec<String> = records.iter().map(ToString::to_string).collect();
    format!("/site/{}", numbers.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_reached_the_database_excuses_a_failed_read() {
        let refused = format!("503 {NO_CONNECTION}");
        for (failure, is_excused) in [(None, true), (Some("timed out"), true), (Some(refused.as_str()), false)] {
            let mut usage = RecordUse {
                running_writes: 1,
                written_at: None,
                served_at: [(0, Instant::now())].into(),
            };
            usage.end_write(failure);
            assert_eq!(usage.served_at(0).is_none(), is_excused, "{failure:?}");
        }
    }
}
