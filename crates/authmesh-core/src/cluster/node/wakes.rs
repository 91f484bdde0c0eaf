//! Wakes callers that wait for their token to become invalid, such as open streams.
//!
//! Waiters register first and then check the state. Writers change the state first and then wake the waiters. So no
//! wake-up is lost. A revocation only wakes the waiters of one shard, since a node with a hundred thousand streams must
//! not check all of them for each logout.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::revocations::TokenScopes;
use tokio::sync::{Notify, futures::Notified, watch};

/// Waiters are sharded by scope.
const SHARDS: usize = 512;

#[derive(Debug)]
pub(crate) struct Wakes {
    shards: Box<[Notify]>,
    /// Whether the node was coherent at the last step of its event loop.
    coherent: watch::Sender<bool>,
}

impl Wakes {
    pub(super) fn new(coherent: bool) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Notify::new()).collect(),
            coherent: watch::Sender::new(coherent),
        }
    }

    fn shard(&self, scope: ScopeId) -> &Notify {
        &self.shards[scope.slot().index() % SHARDS]
    }

    /// Wakes the waiters of a scope. Call it after its revocations have changed.
    pub(super) fn revoked(&self, scope: ScopeId) {
        self.shard(scope).notify_waiters();
    }

    pub(super) fn set_coherent(&self, is_coherent: bool) {
        self.coherent
            .send_if_modified(|coherent| std::mem::replace(coherent, is_coherent) != is_coherent);
    }

    pub(crate) fn coherence(&self) -> watch::Receiver<bool> {
        self.coherent.subscribe()
    }

    /// Registers for every change of the revocations in these scopes, even before the listener is first polled.
    pub(crate) fn listen(&self, scopes: &TokenScopes) -> RevocationListener<'_> {
        RevocationListener(
            scopes
                .iter()
                .map(|(_, scope)| Box::pin(self.shard(scope).notified()))
                .collect(),
        )
    }
}

/// One registration in each shard of a token's scopes.
pub(crate) struct RevocationListener<'a>(Vec<Pin<Box<Notified<'a>>>>);

impl RevocationListener<'_> {
    /// Resolves after the first change. Cancel safe: a registration lasts until it is dropped.
    pub(crate) async fn changed(&mut self) {
        poll_fn(|context| {
            // `notify_waiters` wakes a registration from its creation on (see the docs of `Notified`).
            let changed = self.0.iter_mut().any(|shard| shard.as_mut().poll(context).is_ready());
            if changed { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
