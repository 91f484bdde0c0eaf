//! The history of requests and responses, from which the checker decides whether the guarantees were kept.
//!
//! The start and end of each operation come from one monotonic clock. An operation without a response may or may not
//! have taken effect: its outcome is unknown, not a failure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Upper limit of events in a history, more than an hour of the heaviest load.
const MAX_EVENTS: usize = 4_000_000;
const CHUNK_EVENTS: usize = 4_096;

/// The ID of a token, from its [`EventKind::Issued`].
pub type TokenId = u32;
/// The ID of a record in the [`crate::database`].
pub type RecordId = usize;

/// An event between two instants.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Start, in microseconds since the beginning of the history.
    pub from: u64,
    /// End, in microseconds since the beginning of the history.
    pub to: u64,
    /// The number of the node or [worker](EventKind::Worker) involved, if any.
    pub node: Option<usize>,
    pub what: EventKind,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// Declares that this number belongs to a worker that uses a package, and not to a node.
    Worker { name: String },
    Issued {
        token: TokenId,
        subject: u32,
        /// Numbers the sessions of this subject.
        session: u32,
        /// `false` if the token is forged, expired, or meant for another service.
        good: bool,
    },
    /// A node was asked to verify a token.
    Verify {
        token: TokenId,
        /// Whether the route is sensitive, so that blind nodes must return 503.
        sensitive: bool,
        #[serde(rename = "said")]
        decision: Decision,
    },
    /// A node was asked to revoke something.
    Revoke { scope: Scope, receipt: ReceiptState },
    /// A node was asked to change a record of the mock database, and to invalidate it in all caches.
    Changed {
        record: RecordId,
        /// The new version. `None` after an error or a timeout, in which case the record may have changed.
        version: Option<u64>,
        /// Whether the node confirmed that all other nodes will learn of the change, even if it dies.
        committed: bool,
    },
    /// A record was read through a node's cache.
    Read {
        record: RecordId,
        /// The returned version. `None` after an error or a timeout.
        version: Option<u64>,
    },
    #[serde(rename = "looked")]
    HealthCheck {
        /// Whether the node reported that it was coherent. `None` without a response.
        coherent: Option<bool>,
    },
    /// The suite had stopped or killed the node, so it could not respond.
    Down {
        /// Whether the process ended and was replaced. `false` if it was only frozen.
        killed: bool,
    },
    /// The suite injected a fault.
    Fault { name: String },
    /// All faults were over and the cluster was healthy again. From now on, the checker allows no stale response.
    #[serde(rename = "whole")]
    Recovered,
}

/// A node's response about a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    Accepted,
    /// Accepted by a node that reported that it was blind.
    AcceptedBlind,
    /// Rejected as revoked.
    Revoked,
    /// Rejected for another reason.
    Refused,
    /// The node could not decide (503).
    Unavailable,
    /// There was no response.
    Unknown,
}

/// The tokens that a revocation covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    Subject(u32),
    /// All tokens of a session: the subject, and then the number of its session.
    Session(u32, u32),
    Token(TokenId),
}

/// A node's response to a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiptState {
    /// Committed, and confirmed by a Redis replica or a second node.
    Committed,
    /// Committed, but confirmed by neither a Redis replica nor a second node, so a single failure could lose it.
    SingleCopy,
    /// In effect on the responding node, but not yet committed.
    Unconfirmed,
    /// Rejected for another reason than `Busy`.
    Refused,
    /// Rejected because too many revocations are pending.
    Busy,
    /// There was no response, or a 5xx error. The revocation may have taken effect.
    Unknown,
}

/// Records a history. Clones share it.
#[derive(Clone, Debug)]
pub struct Recorder {
    began: Instant,
    events: Arc<Mutex<Events>>,
}

/// The relays to Redis run in this process, so a pause of the recorder looks like a slow Redis to the nodes. Recording
/// and counting must therefore neither move nor visit the earlier events.
#[derive(Debug, Default)]
struct Events {
    /// All but the last have [`CHUNK_EVENTS`].
    chunks: Vec<Vec<Event>>,
    verifications: usize,
    unanswered: usize,
}

impl Events {
    fn push(&mut self, event: Event) {
        if let EventKind::Verify { decision, .. } = &event.what {
            self.verifications += 1;
            self.unanswered += usize::from(matches!(decision, Decision::Unavailable | Decision::Unknown));
        }

        match self.chunks.last_mut() {
            Some(chunk) if chunk.len() < CHUNK_EVENTS => chunk.push(event),
            _ => {
                assert!(
                    self.chunks.len() * CHUNK_EVENTS < MAX_EVENTS,
                    "more than {MAX_EVENTS} events in one history"
                );
                self.chunks.push(vec![event]);
            }
        }
    }
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            events: Arc::default(),
        }
    }
}

impl Recorder {
    /// Records an event that began at `from` and ends now.
    pub fn record_since(&self, from: Instant, node: Option<usize>, kind: EventKind) {
        self.record_between(from, Instant::now(), node, kind);
    }

    pub fn record_between(&self, from: Instant, to: Instant, node: Option<usize>, kind: EventKind) {
        self.events.lock().push(Event {
            from: self.micros_at(from),
            to: self.micros_at(to),
            node,
            what: kind,
        });
    }

    /// Converts an instant to microseconds since the beginning of the history.
    pub fn micros_at(&self, instant: Instant) -> u64 {
        micros(instant - self.began)
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn events(&self) -> Vec<Event> {
        self.events.lock().chunks.concat()
    }

    /// Number of verifications, and how many of them got 503 or no response.
    pub fn progress(&self) -> (usize, usize) {
        let events = self.events.lock();
        (events.verifications, events.unanswered)
    }
}

pub fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_history_keeps_its_events_in_order() {
        let recorder = Recorder::default();
        let nodes = (0..=2 * CHUNK_EVENTS).map(Some);
        for node in nodes.clone() {
            recorder.record_since(Instant::now(), node, EventKind::Recovered);
        }

        assert!(recorder.events().iter().map(|event| event.node).eq(nodes));
    }
}
