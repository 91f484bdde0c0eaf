//! Takes a random sample of L1 for the consistency check (`authmesh observe`), which compares it with the revocation
//! table, L2 and other nodes.

use std::sync::Arc;

use authmesh_proto::ident::EntryName;
use rand::seq::IteratorRandom as _;

use crate::cluster::cache::Entry;
use crate::verify::verifier::{VerdictEntry, VerifierState};

#[derive(Default)]
pub(super) struct Sample {
    pub(super) verdicts: Vec<Arc<VerdictEntry>>,
    pub(super) entries: Vec<(EntryName, Arc<Entry>)>,
}

/// Takes a uniform sample of `size` verdicts and `size` entries of the application's own cached data. This scans all
/// of L1.
pub(super) async fn take(shared: &Arc<VerifierState>, size: usize) -> Sample {
    let mut rng = shared.node.rng();
    let shared = Arc::clone(shared);
    let task = tokio::task::spawn_blocking(move || {
        // Skip provider responses, which are refreshed before they expire: nodes may hold different valid values.
        let entries = shared
            .caches
            .entries
            .rows()
            .filter(|entry| !entry.summary.holds_provider_responses);
        Sample {
            verdicts: shared.verdicts.rows().sample(&mut rng, size),
            entries: entries.map(|entry| (entry.name, entry)).sample(&mut rng, size),
        }
    });
    // `Err`: the runtime is shutting down.
    task.await.unwrap_or_default()
}
