//! Captures the events and spans of a test that runs beside other tests.

use std::sync::OnceLock;

use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

/// Subscribes to the events and spans of this thread.
///
/// This also registers a second subscriber. With only one, tracing-core 0.1 decides about a call site by the first
/// thread that reaches it, and a thread without a subscriber disables the site for all threads (`callsite.rs`,
/// `has_just_one`).
pub fn subscribe(subscriber: impl Into<Dispatch>) -> DefaultGuard {
    static SECOND: OnceLock<Dispatch> = OnceLock::new();
    SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
    tracing::dispatcher::set_default(&subscriber.into())
}
