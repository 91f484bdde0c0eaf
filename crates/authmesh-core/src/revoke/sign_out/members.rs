//! Finds the issuers whose provider another member calls for a sign-out, and this node does not. Sign-outs at this node
//! succeed, although they leave the refresh tokens working.
//!
//! Failing them would break sign-outs during each rollout of the setting. An embedded node compares only after its
//! first sign-out, because a service that only verifies tokens needs no credentials for the provider. Other settings
//! are not compared, because services differ in their audiences and claim rules on purpose.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::announced;
use authmesh_proto::crypto::{Namer, ScopeKind};
use tokio::sync::Notify;

use crate::base::problems::kinds;
use crate::cluster::node::Node;

/// Keeps gossip messages small.
const MAX_ANNOUNCED_PROVIDERS: usize = 16;
/// A difference is listed once two comparisons in a row have found it.
const COMPARISON_PERIOD: Duration = Duration::from_secs(5);

fn encode(namer: &Namer, issuer: &str) -> [u16; 2] {
    announced::provider(namer.scope(ScopeKind::Issuer, issuer, b""))
}

/// What a node announces if it has providers for these issuers.
pub(crate) fn announce_providers<'a>(namer: &Namer, issuers: impl Iterator<Item = &'a String>) -> Vec<u16> {
    issuers
        .take(MAX_ANNOUNCED_PROVIDERS)
        .flat_map(|issuer| encode(namer, issuer))
        .collect()
}

/// Waits until it is enabled, because a service that only verifies tokens needs no provider.
#[derive(Debug, Default)]
pub(crate) struct ProviderComparison(Notify);

impl ProviderComparison {
    /// `issuers` are those for which this node has no provider.
    pub(crate) fn start(node: &Arc<Node>, issuers: Vec<String>) -> Arc<Self> {
        let comparison = Arc::new(Self::default());
        let task = Arc::clone(&comparison).run(Arc::clone(node), issuers);
        let shutdown = node.tasks.shutdown.clone();
        node.tasks
            .spawn(async move { shutdown.run_until_cancelled(task).await });
        comparison
    }

    pub(super) fn enable(&self) {
        self.0.notify_one();
    }

    async fn run(self: Arc<Self>, node: Arc<Node>, issuers: Vec<String>) {
        self.0.notified().await;
        let hashes: Vec<_> = issuers.iter().map(|issuer| encode(&node.codec.namer, issuer)).collect();
        let mut previous = BTreeSet::<[u16; 2]>::new();
        loop {
            let now = node.now();
            let current: BTreeSet<_> = node
                .machine()
                .announced_kinds(now)
                .flat_map(announced::providers_in)
                .collect();
            for (issuer, hash) in issuers.iter().zip(&hashes) {
                if previous.contains(hash) {
                    let cause = current
                        .contains(hash)
                        .then_some("this node has no `sign_out` for the issuer");
                    node.problems.set(now, kinds::SIGN_OUT_DIFFERS, Some(issuer), cause);
                }
            }
            previous = current;
            tokio::time::sleep(COMPARISON_PERIOD).await;
        }
    }
}
