//! Local keys, which belong to a node's own configuration and are never shared. The node installs those from files and
//! secrets itself, and trusts them until they are replaced. Others come from a key source that says it is local.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_proto::keys::{JwksRecord, Source};
use sha2::{Digest as _, Sha256};

use super::{Issuer, ParsedJwks};
use crate::cluster::node::Node;
use crate::jose::{KeySet, VerificationKey};
use crate::ports::{FetchedJwks, KeyFetch, UpstreamError, UpstreamFault};

/// A configured key.
#[derive(Clone, PartialEq, Eq)]
pub enum LocalKey {
    /// For an HMAC.
    Secret(Vec<u8>),
    /// For a signature by the matching private key.
    Public(VerificationKey),
}

impl LocalKey {
    fn to_verification_key(&self, node: &Node) -> Option<VerificationKey> {
        match self {
            Self::Public(key) => Some(key.clone()),
            // The digest is keyed by the key ring, so all nodes agree on it, and it reveals nothing about the secret.
            Self::Secret(secret) => {
                let digest = node.codec.namer.digest(&[b"signing secret", secret]);
                VerificationKey::from_secret(secret, Sha256::digest(digest.as_bytes()).into())
            }
        }
    }
}

impl std::fmt::Debug for LocalKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LocalKey(..)")
    }
}

fn no_key_error() -> UpstreamError {
    UpstreamError::new(
        UpstreamFault::Configuration,
        "all key files of the issuer are missing or empty",
    )
}

impl Issuer {
    pub(super) fn has_local_keys(&self) -> bool {
        self.source.as_ref().is_none_or(|source| source.is_local())
    }

    pub(crate) const fn has_source(&self) -> bool {
        self.source.is_some()
    }

    pub(super) async fn call_source(&self, request: KeyFetch) -> Result<(FetchedJwks, Duration), UpstreamError> {
        let source = self.source.as_ref().ok_or_else(no_key_error)?;
        source.fetch_with_age(request).await
    }

    /// Without any key, tokens get 503 instead of 401, because a lost volume is no verdict about them.
    pub(crate) fn set_local_keys(&self, node: &Node, keys: &[LocalKey]) {
        let parsed = ParsedJwks {
            jwks: Arc::new(KeySet::ignoring_kids(
                keys.iter().filter_map(|key| key.to_verification_key(node)),
            )),
            shared: Arc::new(JwksRecord {
                generation: self.jwks_version() + 1,
                requested_at: 0,
                max_age: None,
                etag: None,
                by: node.origin,
                document: Vec::new(),
            }),
            reused_kids: Arc::default(),
        };

        self.install(node, &parsed, Source::Issuer);
        *self.last_error.lock() = keys.is_empty().then(no_key_error);
        let trusted_until = if keys.is_empty() { 0 } else { u64::MAX };
        self.trusted_until.store(trusted_until, Ordering::SeqCst);
        // Wakes the streams, which end if their key is gone.
        self.completed.send_modify(|completed| completed.number += 1);
    }
}
