//! Copies an issuer's public keys into a [`KeyStore`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_proto::keys::Source;

use super::Issuer;
use crate::base::problems::kinds;
use crate::cluster::node::Node;
use crate::jose::VerificationKey;
use crate::ports::{KeyStore, PortError};

const KEY_STORE_RETRY_DELAY: Duration = Duration::from_secs(30);

impl Issuer {
    /// After each refresh, copies the public keys into a store that other programs read. Runs until shutdown.
    pub(crate) async fn copy_keys(issuer: Weak<Self>, node: Arc<Node>, store: Arc<dyn KeyStore>) {
        let Some(mut completed) = issuer.upgrade().map(|this| this.refreshes()) else {
            return;
        };
        let mut copied_keys = BTreeMap::new();
        loop {
            completed.mark_unchanged();
            let Some(this) = issuer.upgrade() else { return };
            let result = this.copy_keys_once(&node, &*store, &mut copied_keys).await;
            let error = result.err().map(|error| error.to_string());
            node.problems
                .set(node.now(), kinds::KEY_STORE_FAILING, Some(&this.url), error.as_deref());
            let pause = error.map_or(Duration::MAX, |_| KEY_STORE_RETRY_DELAY);
            drop(this);
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                changed = completed.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn copy_keys_once(
        &self,
        node: &Node,
        store: &dyn KeyStore,
        copied_keys: &mut BTreeMap<Arc<str>, Arc<VerificationKey>>,
    ) -> Result<(), PortError> {
        let now = node.monotonic_now();
        let Some(keys) = self.trusted_keys(now) else {
            return Ok(());
        };
        let lifetime = self.trusted_until().since(now);
        // The node that fetched the JWKS writes all keys. Other nodes only write missing and replaced keys.
        let has_fetched = keys.source == Source::Issuer;
        let mut current_keys = BTreeMap::new();
        for key in keys.jwks.iter() {
            let Some(kid) = key.kid().filter(|kid| !current_keys.contains_key(*kid)) else {
                continue;
            };
            let must_write = match copied_keys.get(kid) {
                _ if has_fetched => true,
                Some(copied) => copied != key,
                None => store.get(&self.url, kid).await?.is_none(),
            };
            if must_write {
                store.put(&self.url, kid, key.to_jwk(), lifetime).await?;
            }
            current_keys.insert(Arc::clone(kid), Arc::clone(key));
        }
        for removed_kid in copied_keys.keys().filter(|kid| !current_keys.contains_key(*kid)) {
            store.remove(&self.url, removed_kid).await?;
        }
        *copied_keys = current_keys;
        Ok(())
    }
}
