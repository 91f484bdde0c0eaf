//! Finds members that have an application's key under another name. If its tokens have no `iss`, both nodes accept
//! them. But revocations are stored under the name, so each node misses the other's.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::announced::Application;
use authmesh_proto::crypto::ScopeKind;

use super::Issuer;
use crate::base::problems::kinds;
use crate::cluster::node::Node;

const COMPARISON_PERIOD: Duration = Duration::from_secs(2);

impl Issuer {
    /// For the one issuer whose tokens have no `iss`. Compares now, and then until shutdown.
    pub(crate) fn start_comparing_names(self: Arc<Self>, node: &Arc<Node>) {
        self.compare_names(node);
        node.tasks.spawn(self.keep_comparing_names(Arc::clone(node)));
    }

    async fn keep_comparing_names(self: Arc<Self>, node: Arc<Node>) {
        loop {
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = tokio::time::sleep(COMPARISON_PERIOD) => self.compare_names(&node),
            }
        }
    }

    fn compare_names(&self, node: &Node) {
        let application = self.to_application(node);
        application.write(&mut node.announcements.lock());
        node.machine().announce_application(&application);

        let now = node.now();
        let has_conflict = node
            .machine()
            .announced_kinds(now)
            .any(|kinds| application.conflicts_with(&Application::read(kinds)));
        let cause = has_conflict.then_some("a member has one of the issuer's keys under another name");
        node.problems
            .set(now, kinds::ISSUER_NAME_DIFFERS, Some(&self.url), cause);
    }

    fn to_application(&self, node: &Node) -> Application {
        let keys = self.current_keys();
        // The hash of a key must not depend on the issuer's name.
        let hashes = keys
            .iter()
            .flat_map(|keys| keys.jwks.iter())
            .map(|key| node.codec.namer.scope(ScopeKind::SigningKey, "", &key.thumbprint()));
        Application::new(self.scope(), hashes)
    }
}
