//! The ordered events of a simulation. They are always hashed, so that two simulations can be compared, and are kept as
//! text only on request.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::Hasher;

use authmesh_proto::ident::ChannelId;

use crate::clock::{Nanos, SECOND};

/// What an event is about. A violation prints the events that share a topic with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// A node, by its number.
    Node(usize),
    Channel(ChannelId),
    /// A cache key or, in the JWKS simulation, an issuer, by its number.
    Key(usize),
    /// A subject, by its number.
    Subject(usize),
    /// Lost log entries in a channel, and the new epochs that repair them.
    Repair(ChannelId),
    /// Gossip and membership.
    Gossip,
    /// An event that concerns every topic, such as a fault.
    World,
}

#[derive(Debug)]
struct Line {
    at: Nanos,
    topics: Vec<Topic>,
    text: String,
}

/// FNV-1a over 64-bit words, with an added rotation. Unlike the standard hasher, it is the same in every Rust version.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TraceHasher(u64);

impl TraceHasher {
    const fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    const fn fold(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }
}

impl Default for TraceHasher {
    fn default() -> Self {
        Self::new()
    }
}

impl Hasher for TraceHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.fold(u64::from_le_bytes(word));
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Debug)]
pub struct Trace {
    hasher: TraceHasher,
    events: u64,
    lines: Option<Vec<Line>>,
}

/// Text that occurs only in the lines that report the result of a cache lookup.
const RESPONSE_MARKER: &str = " answers key ";
const MAX_PRINTED_RESPONSES: usize = 20;
const MAX_PRINTED_LINES: usize = 60;

impl Trace {
    #[must_use]
    pub const fn new(keep_text: bool) -> Self {
        Self {
            hasher: TraceHasher::new(),
            events: 0,
            lines: if keep_text { Some(Vec::new()) } else { None },
        }
    }

    /// Records an event. `code` is any number that distinguishes it in the hash from other kinds of event.
    pub fn record(&mut self, at: Nanos, topics: &[Topic], code: u64, text: impl FnOnce() -> String) {
        self.count(at, topics, code);
        if let Some(lines) = &mut self.lines {
            let topics = topics.to_vec();
            lines.push(Line {
                at,
                topics,
                text: text(),
            });
        }
    }

    /// Counts and hashes an event. Call it directly for events that are too common for a line of text.
    pub fn count(&mut self, at: Nanos, topics: &[Topic], code: u64) {
        self.events += 1;
        self.fold(at);
        self.fold(code);
        // The upper half is the kind of the topic, and the lower half is its number.
        for topic in topics {
            self.fold(match topic {
                Topic::Node(n) => 1 << 32 | *n as u64,
                Topic::Channel(c) => 2 << 32 | c.index() as u64,
                Topic::Key(k) => 3 << 32 | *k as u64,
                Topic::Subject(s) => 4 << 32 | *s as u64,
                Topic::World => 5 << 32,
                Topic::Gossip => 7 << 32,
                Topic::Repair(c) => (6 << 32) | c.index() as u64,
            });
        }
    }

    /// Mixes a value into the hash, without counting an event.
    pub(crate) const fn fold(&mut self, value: u64) {
        self.hasher.fold(value);
    }

    #[must_use]
    pub const fn hash(&self) -> u64 {
        self.hasher.0
    }

    #[must_use]
    pub const fn events(&self) -> u64 {
        self.events
    }

    /// The newest lines about any of these topics, and all faults.
    #[must_use]
    pub fn lines_about(&self, selection: &[Topic]) -> Vec<String> {
        let selection: BTreeSet<Topic> = selection.iter().copied().chain([Topic::World]).collect();
        let lines = self.lines.iter().flatten();
        let matches: Vec<&Line> = lines
            .filter(|line| line.topics.iter().any(|topic| selection.contains(topic)))
            .collect();
        let mut texts: Vec<String> = matches
            .iter()
            .map(|line| format!("{} {}", Seconds(line.at), line.text))
            .collect();
        // One fill serves many callers at once, which gives identical lines.
        texts.dedup();
        // Cache responses are less informative than state changes, so keep only the newest ones.
        let responses = texts.iter().filter(|line| line.contains(RESPONSE_MARKER)).count();
        let mut excess = responses.saturating_sub(MAX_PRINTED_RESPONSES);
        texts.retain(|line| {
            let is_skipped = line.contains(RESPONSE_MARKER) && excess > 0;
            excess -= usize::from(is_skipped);
            !is_skipped
        });
        texts.split_off(texts.len().saturating_sub(MAX_PRINTED_LINES))
    }
}

/// Virtual time in seconds, for people to read.
#[derive(Debug, Clone, Copy)]
pub struct Seconds(pub Nanos);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>3}.{:06}", self.0 / SECOND, self.0 % SECOND / 1000)
    }
}
