//! Counters of the gossip traffic, in UDP datagrams and TCP streams.

use std::sync::atomic::{AtomicU64, Ordering};

use authmesh_core::ports::GossipCounts;

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn increment(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, n: usize) {
        self.0.fetch_add(n as u64, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, n: usize) {
        self.0.store(n as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The live values behind [`GossipCounts`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) datagrams_sent: Counter,
    pub(crate) datagrams_accepted: Counter,
    pub(crate) bytes_sent: Counter,
    pub(crate) bytes_received: Counter,
    pub(crate) undecryptable: Counter,
    pub(crate) replayed: Counter,
    pub(crate) limited: Counter,
    pub(crate) malformed: Counter,
    pub(crate) challenged: Counter,
    pub(crate) dropped: Counter,
    pub(crate) streams_opened: Counter,
    pub(crate) streams_accepted: Counter,
    pub(crate) members: Counter,
}

impl Counters {
    pub(crate) fn read(&self) -> GossipCounts {
        let mut counts = GossipCounts::default();
        counts.datagrams_sent = self.datagrams_sent.get();
        counts.datagrams_accepted = self.datagrams_accepted.get();
        counts.bytes_sent = self.bytes_sent.get();
        counts.bytes_received = self.bytes_received.get();
        counts.decryption_failures = self.undecryptable.get();
        counts.replayed = self.replayed.get();
        counts.limited = self.limited.get();
        counts.malformed = self.malformed.get();
        counts.challenged = self.challenged.get();
        counts.dropped = self.dropped.get();
        counts.streams_opened = self.streams_opened.get();
        counts.streams_accepted = self.streams_accepted.get();
        counts.members = self.members.get();
        counts
    }
}
