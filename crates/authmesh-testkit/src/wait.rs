//! Waiting with a deadline.

use std::time::Duration;

/// How long the test kit waits before it panics. Long enough for a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Polls until `condition` returns true. Use it instead of a fixed sleep, for instance to wait for a revocation on
/// another node.
///
/// # Panics
/// After [`DEADLINE`], with `description` in the message.
pub async fn eventually<F: Future<Output = bool>>(description: &str, mut condition: impl FnMut() -> F) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    with_deadline(description, polling).await;
}

/// Awaits a future with a timeout.
///
/// # Panics
/// After [`DEADLINE`], with `description` in the message.
pub async fn with_deadline<T>(description: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(DEADLINE, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out after {DEADLINE:?}: {description}"),
    }
}
