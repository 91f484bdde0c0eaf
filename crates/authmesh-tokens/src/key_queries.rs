//! Lets the API keys that a node verifies at the same time share their queries.
//!
//! A key joins only a query that has not been sent yet, so its row is never older than its lookup. No query waits for a
//! timer, for further keys or for another query.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use authmesh_proto::time::Unix;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::yield_now;

use crate::cache::MAX_ROWS;
use crate::store::{Row, Store, StoreError};
use crate::value::TokenId;

type ReadResult = Result<Option<Row>, StoreError>;
type PendingRead = (TokenId, oneshot::Sender<ReadResult>);

#[derive(Debug)]
pub(crate) struct KeyQueries {
    store: Arc<dyn Store>,
    shares_reads: bool,
    /// The verifier's limit on concurrent lookups bounds this list.
    pending_reads: Mutex<Vec<PendingRead>>,
    pending_touches: Arc<Mutex<BTreeSet<TokenId>>>,
}

impl KeyQueries {
    /// `shares_reads` must be false if the store may read one row after the other, as [`Store::get_each`] does by
    /// default.
    pub(crate) fn new(store: Arc<dyn Store>, shares_reads: bool) -> Self {
        Self {
            store,
            shares_reads,
            pending_reads: Mutex::default(),
            pending_touches: Arc::default(),
        }
    }

    /// Like [`Store::get`].
    pub(crate) async fn read(&self, id: TokenId) -> ReadResult {
        if !self.shares_reads {
            return self.store.get(id).await;
        }
        let (sender, response) = oneshot::channel();
        self.pending_reads.lock().push((id, sender));
        // The tasks that can run right now add their keys.
        yield_now().await;
        self.read_together(self.take_reads_with(id)).await;

        match response.await {
            Ok(result) => result,
            // The key was alone, or the shared query was cancelled or rejected.
            Err(_) => self.store.get(id).await,
        }
    }

    /// Empty if another caller has taken the ID, because this caller must not wait for a later query too.
    fn take_reads_with(&self, id: TokenId) -> Vec<PendingRead> {
        let mut reads = self.pending_reads.lock();
        let is_pending = reads.iter().any(|(other, _)| *other == id);
        if is_pending { take(&mut *reads) } else { Vec::new() }
    }

    async fn read_together(&self, reads: Vec<PendingRead>) {
        if reads.len() < 2 {
            return;
        }
        let ids = Vec::from_iter(BTreeSet::from_iter(reads.iter().map(|(id, _)| *id)));
        let rows = match self.store.get_each(&ids).await {
            Ok(rows) => Ok(BTreeMap::from_iter(rows.into_iter().map(|row| (row.id, row)))),
            // Separate queries would wait for the timeout again.
            Err(error @ StoreError::Unavailable(_)) => Err(error),
            // One unreadable row must not fail the other keys.
            Err(_) => return,
        };
        for (id, caller) in reads {
            let row = rows.as_ref().map(|rows| rows.get(&id).cloned());
            // The caller may have been cancelled.
            let _ = caller.send(row.map_err(StoreError::clone));
        }
    }

    /// Records the use of a key in the background. The key's next lookup tries again if that fails.
    pub(crate) fn touch(&self, id: TokenId, now: Unix) {
        self.pending_touches.lock().insert(id);
        let (store, pending) = (Arc::clone(&self.store), Arc::clone(&self.pending_touches));
        tokio::spawn(async move {
            yield_now().await;
            let ids = Vec::from_iter(take(&mut *pending.lock()));
            for chunk in ids.chunks(MAX_ROWS) {
                let _ = store.touch_each(chunk, now).await;
            }
        });
    }
}
