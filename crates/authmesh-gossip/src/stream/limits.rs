//! Limits for incoming TCP connections. Stricter ones apply until the peer shows that it has the key ring.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

pub(crate) const MAX_STREAMS: usize = 64;
/// The other slots are reserved for members.
pub(crate) const MAX_UNPROVEN: usize = 48;
pub(crate) const MAX_UNPROVEN_PER_IP: usize = 8;

#[derive(Debug, Default)]
struct OpenStreams {
    total: usize,
    /// The number of unproven streams from each address.
    unproven: BTreeMap<IpAddr, usize>,
}

/// Counts the open streams. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamLimits(Arc<Mutex<OpenStreams>>);

/// A slot for one stream, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    limits: StreamLimits,
    /// The peer's address, while the stream counts as unproven.
    unproven: Option<IpAddr>,
}

impl StreamLimits {
    /// Reserves a slot for a new stream. Returns `None` if a limit is reached.
    pub(crate) fn admit(&self, from: IpAddr) -> Option<Permit> {
        let mut streams = self.0.lock();
        let from_this_ip = streams.unproven.get(&from).copied().unwrap_or(0);
        let unproven: usize = streams.unproven.values().sum();
        if streams.total >= MAX_STREAMS || unproven >= MAX_UNPROVEN || from_this_ip >= MAX_UNPROVEN_PER_IP {
            return None;
        }
        streams.total += 1;
        *streams.unproven.entry(from).or_default() += 1;
        Some(Permit {
            limits: self.clone(),
            unproven: Some(from),
        })
    }
}

impl Permit {
    /// Records that the peer has the key ring and is alive.
    pub(crate) fn mark_proven(&mut self) {
        if let Some(from) = self.unproven.take() {
            let mut streams = self.limits.0.lock();
            if let Some(count) = streams.unproven.get_mut(&from) {
                *count -= 1;
                if *count == 0 {
                    streams.unproven.remove(&from);
                }
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        // Proves nothing here: it only removes the stream from the unproven counts, if it is still in them.
        self.mark_proven();
        self.limits.0.lock().total -= 1;
    }
}
