//! The audit trail, including rejected requests. The newest events stay in memory for the status page, and all events
//! go to the configured sinks. A `tracing` event belongs to the trail if [`entry_kind`] knows its target.

mod event;
mod file;
mod sinks;

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::Serialize;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

pub(crate) use self::event::{TrailEntry, entry_kind};
pub(crate) use self::sinks::Sinks;
pub(crate) use authmesh_core::internal::client_address::{
    current_client_address, with_client_address, with_client_address_sync,
};

const MAX_EVENTS: usize = 1000;

/// Global, like the `tracing` subscriber that feeds it.
static TRAIL: Mutex<Trail> = Mutex::new(Trail {
    last_number: 0,
    entries: VecDeque::new(),
});

#[derive(Debug)]
struct Trail {
    last_number: u64,
    entries: VecDeque<NumberedEntry>,
}

/// An event with its sequence number.
#[derive(Debug, Clone, Serialize, schemars::JsonSchema)]
#[schemars(inline)]
pub(crate) struct NumberedEntry {
    /// The sequence number, which starts at 1 when the process starts.
    number: u64,
    #[serde(flatten)]
    entry: TrailEntry,
}

/// Returns the events with a higher sequence number, oldest first.
pub(crate) fn entries_after(number: u64) -> Vec<NumberedEntry> {
    let trail = TRAIL.lock();
    trail
        .entries
        .iter()
        .filter(|entry| entry.number > number)
        .cloned()
        .collect()
}

pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(sinks: Sinks) -> impl Layer<S> + Send + Sync {
    let trail_filter = filter_fn(|metadata| metadata.is_event() && entry_kind(metadata.target()).is_some());
    // Without the hint, every debug event would be passed to this filter.
    TrailLayer(sinks).with_filter(trail_filter.with_max_level_hint(LevelFilter::INFO))
}

struct TrailLayer(Sinks);

impl<S: Subscriber> Layer<S> for TrailLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(entry) = TrailEntry::from_event(event) else {
            return;
        };
        self.0.write(&entry);
        let mut trail = TRAIL.lock();
        trail.last_number += 1;
        let number = trail.last_number;
        if trail.entries.len() == MAX_EVENTS {
            trail.entries.pop_front();
        }
        trail.entries.push_back(NumberedEntry { number, entry });
    }
}
