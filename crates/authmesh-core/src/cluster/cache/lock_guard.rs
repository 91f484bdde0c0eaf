//! Releases a key's single-flight lock if its holder is cancelled. Otherwise all nodes would wait for it to expire.

use std::sync::Arc;

use authmesh_proto::ident::{EntryName, Nonce};
use tokio::runtime::Handle;

use crate::cluster::node::Node;

pub(super) struct LockGuard<'a> {
    node: &'a Arc<Node>,
    lock: Option<(EntryName, Nonce)>,
}

impl<'a> LockGuard<'a> {
    /// Call this before requesting the lock, because a cancelled request may have taken it.
    pub(super) const fn new(node: &'a Arc<Node>, name: EntryName, nonce: Nonce) -> Self {
        Self {
            node,
            lock: Some((name, nonce)),
        }
    }

    /// The caller no longer holds the lock.
    pub(super) fn dismiss(mut self) {
        self.lock = None;
    }
}

impl Drop for LockGuard<'_> {
    fn drop(&mut self) {
        if let Some((name, nonce)) = self.lock
            && let Ok(runtime) = Handle::try_current()
        {
            let node = Arc::clone(self.node);
            let release = async move { node.l2.release_lock(name, nonce).await };
            self.node.tasks.spawn_on(release, &runtime);
        }
    }
}
