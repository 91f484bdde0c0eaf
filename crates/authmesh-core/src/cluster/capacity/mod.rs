//! Sizes the L1 caches. With [`CacheMemory::Auto`], they use a share of their container's memory, and shrink while the
//! container is nearly full.

mod container;

use std::sync::Arc;
use std::time::Duration;

use self::container::Container;
use crate::cluster::l1::Pool;
use crate::cluster::node::Node;

const MIB: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const MIN_CACHE_BYTES: u64 = MIB;

/// The memory that verdicts and your own cached data share. The most frequently used entries of either kind stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheMemory {
    /// A quarter of the container's memory limit, between 16 MiB and 4 GiB, or 128 MiB if there is no limit. When more
    /// than 90 % of the container's memory is in use, the caches are emptied and their size is halved.
    Auto,
    /// This many bytes, bookkeeping included.
    Bytes(u64),
}

impl CacheMemory {
    /// Creates the memory budget that the caches share.
    pub(crate) fn pool(self) -> Arc<Pool> {
        Pool::new(match self {
            Self::Auto => auto_size(Container::detect().map(|container| container.limit)),
            Self::Bytes(bytes) => bytes,
        })
    }
}

fn auto_size(limit: Option<u64>) -> u64 {
    limit.map_or(128 * MIB, |limit| (limit / 4).clamp(16 * MIB, 4096 * MIB))
}

/// Fits the caches to the memory of the container until the node stops.
pub(crate) async fn resize_to_container(pool: Arc<Pool>, node: Arc<Node>) {
    let Some(container) = Container::detect() else {
        return;
    };

    let max_size = pool.limit();
    let mut size = pool.limit();
    loop {
        tokio::select! {
            () = node.tasks.shutdown.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }

        let Some(used) = container.used() else { continue };
        let new_size = next_size(size, max_size, pool.bytes(), used, container.limit);
        if new_size == size {
            continue;
        }
        tracing::info!(
            target: "authmesh::cache",
            from_mib = size / MIB,
            to_mib = new_size / MIB,
            container_mib = used / MIB,
            "resizing the caches to fit the container's available memory"
        );

        let pool = Arc::clone(&pool);
        let node = Arc::clone(&node);
        // Resizing touches every entry, so it runs on a blocking thread.
        let resize = move || {
            pool.resize(new_size);
            if new_size < size {
                // A node without a cluster also has L2 in its own memory. This empties that L2.
                node.l2.free_memory();
            }
        };
        let _ = tokio::task::spawn_blocking(resize).await;
        size = new_size;
    }
}

/// The next cache size, given that the caches hold `cached` of `size` bytes and the container uses `used` of `limit`
/// bytes. Above 90 % of `limit`, the caches shrink to half of their content. They double only if usage would then stay
/// within 75 %, which prevents oscillation.
fn next_size(size: u64, max_size: u64, cached: u64, used: u64, limit: u64) -> u64 {
    if used > limit / 100 * 90 {
        return (cached / 2).clamp(MIN_CACHE_BYTES.min(size), size);
    }
    let larger = (size * 2).min(max_size);
    if used + (larger - size) <= limit / 100 * 75 {
        larger
    } else {
        size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_a_container_is_a_quarter_within_limits() {
        let shares = [None, Some(32 * MIB), Some(512 * MIB), Some(1 << 40)].map(auto_size);
        assert_eq!(shares, [128 * MIB, 16 * MIB, 128 * MIB, 4096 * MIB]);
    }

    #[test]
    fn caches_shrink_while_the_container_is_full_and_grow_back() {
        let full = 128 * MIB;
        let limit = 512 * MIB;
        // The service itself needs 250 MiB, then 480, then 250 again.
        let mut size = full;
        let mut sizes = Vec::new();
        for service in [250, 480, 480, 480, 250, 250, 250, 250, 250] {
            let held = size.min(100 * MIB);
            size = next_size(size, full, held, service * MIB + held, limit);
            sizes.push(size / MIB);
        }
        assert_eq!(sizes, [128, 50, 25, 12, 25, 50, 100, 128, 128]);
        assert_eq!(
            next_size(MIN_CACHE_BYTES, full, MIN_CACHE_BYTES, limit, limit),
            MIN_CACHE_BYTES,
            "it does not vanish"
        );
    }
}
