//! Changes and reads records of the mock database, through the nodes that cache them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use authmesh_test_support::client::try_send;
use authmesh_test_support::rng::Rng;
use tokio::task::JoinSet;

use super::{IDLE_PAUSE_MICROS, LoadState, NodeClient, VERIFY_TIMEOUT, wait};
use crate::database::RECORDS;
use crate::history::{EventKind, RecordId};

const READ_INTERVAL: Duration = Duration::from_millis(50);

impl NodeClient {
    /// Reads a record through the node's cache and logs the version in the history.
    pub async fn read(&self, record: RecordId) -> Option<u64> {
        let began = Instant::now();
        let request = self.http.get(self.record_url(record)).timeout(VERIFY_TIMEOUT);
        let response = try_send(request).await.ok().filter(|response| response.status == 200);
        let version = response.and_then(|response| response.body.parse().ok());
        self.recorder
            .record_since(began, Some(self.node), EventKind::Read { record, version });
        version
    }

    /// Changes a record through the node's cache and logs the result in the history.
    pub async fn change(&self, record: RecordId) {
        let began = Instant::now();
        let response = try_send(self.http.post(self.record_url(record))).await;
        let response = response.ok().filter(|response| response.status == 200);
        let response = response.map(|response| response.json()).unwrap_or_default();
        let event = EventKind::Changed {
            record,
            version: response["version"].as_u64(),
            committed: response["committed"] == true,
        };
        self.recorder.record_since(began, Some(self.node), event);
    }

    fn record_url(&self, record: RecordId) -> String {
        format!("http://{}/records/{record}", self.auth_address)
    }
}

pub(super) async fn read_loop(shared: Arc<LoadState>, node: usize, mut rng: Rng) {
    let mut running = shared.running.subscribe();
    while *running.borrow_and_update() {
        shared.clients[node].read(rng.below(RECORDS)).await;
        wait(&mut running, READ_INTERVAL).await;
    }
}

/// Changes random records at random nodes, without waiting for the previous changes.
pub(super) async fn change_loop(shared: Arc<LoadState>, mut rng: Rng) {
    let mut running = shared.running.subscribe();
    let mut in_flight = JoinSet::new();
    while *running.borrow_and_update() {
        // A pause of 0 turns the changes off. The loop then only polls for a new value.
        let pause = shared.change_pause_micros.load(Ordering::Relaxed);
        if pause > 0 {
            let client = rng.choose(&shared.clients[shared.caching_nodes.clone()]).clone();
            let record = rng.below(RECORDS);
            in_flight.spawn(async move { client.change(record).await });
        }
        while in_flight.try_join_next().is_some() {}
        let pause = if pause > 0 { pause } else { IDLE_PAUSE_MICROS };
        wait(&mut running, Duration::from_micros(pause)).await;
    }
    in_flight.join_all().await;
}

/// Reads every record once at each of these nodes that caches records.
pub(super) async fn sweep(shared: &LoadState, nodes: &[usize]) {
    for node in nodes.iter().filter(|node| shared.caching_nodes.contains(node)) {
        for record in 0..RECORDS {
            shared.clients[*node].read(record).await;
        }
    }
}
