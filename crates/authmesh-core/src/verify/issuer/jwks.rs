//! Parses and installs an issuer's JWKS.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use authmesh_proto::keys::{self, Source};
use parking_lot::Mutex;

use super::Issuer;
use crate::cluster::node::Node;
use crate::jose::{Algorithm, KeyIdentity, KeySet, KeySetError, KeyType, SkipReason, VerificationKey};

/// An installed JWKS.
#[derive(Debug)]
pub(crate) struct Keys {
    pub(crate) jwks: Arc<KeySet>,
    /// This node's count of changes to the JWKS. Cached verdicts store it to detect such changes.
    pub(crate) jwks_version: u64,
    /// The JWKS as nodes share it: the document, its generation, and when it was fetched.
    pub(crate) shared: Arc<keys::JwksRecord>,
    pub(super) source: Source,
    pub(crate) signers: Signers,
    /// See [`ParsedJwks::reused_kids`].
    pub(super) reused_kids: Arc<[Arc<str>]>,
}

impl Keys {
    pub(crate) fn generation(&self) -> u64 {
        self.shared.generation
    }
}

/// A parsed JWKS that is not installed yet.
#[derive(Debug, Clone)]
pub(super) struct ParsedJwks {
    pub(super) jwks: Arc<KeySet>,
    pub(super) shared: Arc<keys::JwksRecord>,
    /// The `kid`s that the issuer has reused for another key. The previous key was kept.
    pub(super) reused_kids: Arc<[Arc<str>]>,
}

impl Issuer {
    pub(super) fn parse(&self, shared: keys::JwksRecord) -> Result<ParsedJwks, KeySetError> {
        let mut jwks = KeySet::parse_for_issuer(&shared.document, &self.limits, &self.url)?;
        if self.has_local_keys() {
            jwks = jwks.with_unnamed_fallback();
        }
        let current = self
            .current_keys()
            .filter(|_| self.machine.lock().policy().refuse_changed_keys);
        let (jwks, reused_kids) = match current {
            // For each `kid` that now names another key, keeps the current key.
            Some(keys) => jwks.keeping(&keys.jwks),
            None => (jwks, Vec::new()),
        };
        Ok(ParsedJwks {
            jwks: Arc::new(jwks),
            shared: Arc::new(shared),
            reused_kids: reused_kids.into(),
        })
    }

    /// Makes a JWKS the current one. Returns whether the keys have changed.
    pub(super) fn install(&self, node: &Node, parsed: &ParsedJwks, source: Source) -> bool {
        let current = self.current.load_full();
        let is_unchanged = current.as_ref().is_some_and(|keys| *keys.jwks == *parsed.jwks);
        let is_same_document = current
            .as_ref()
            .is_some_and(|keys| keys.shared.document == parsed.shared.document);
        for kid in parsed.reused_kids.iter().filter(|_| !is_same_document) {
            node.counters.keys_refused.add();
            tracing::error!(target: "authmesh::audit", issuer = &*self.url, kid = &**kid,
                "a new key reuses the kid of a known key; the new key is rejected, and the known key stays in use");
        }
        if !is_unchanged {
            self.log_changes(node, current.as_deref(), parsed);
        }
        let jwks_version = current.as_ref().map_or(0, |keys| keys.jwks_version) + u64::from(!is_unchanged);
        self.current.store(Some(Arc::new(Keys {
            jwks: match current {
                Some(keys) if is_unchanged => Arc::clone(&keys.jwks),
                _ => Arc::clone(&parsed.jwks),
            },
            jwks_version,
            shared: Arc::clone(&parsed.shared),
            source,
            signers: Signers::default(),
            reused_kids: Arc::clone(&parsed.reused_kids),
        })));
        // Stored after the JWKS, so that a reader of the new JWKS version finds the new JWKS.
        self.jwks_version.store(jwks_version, Ordering::Release);
        let is_from_issuer = source == Source::Issuer;
        self.is_provisional
            .store(!is_from_issuer && !node.was_coherent(), Ordering::Release);
        !is_unchanged
    }

    fn log_changes(&self, node: &Node, current: Option<&Keys>, parsed: &ParsedJwks) {
        for skipped in parsed.jwks.skipped() {
            node.counters.keys_skipped.add();
            if skipped.reason.exposes_secret() {
                tracing::error!(target: "authmesh::audit", issuer = &*self.url, index = skipped.index, reason = skipped.reason.to_string(),
                    "the issuer publishes secret key material; the key is not used");
            } else if !matches!(
                skipped.reason,
                SkipReason::UseNotSig | SkipReason::KeyOpsWithoutVerify | SkipReason::OtherTenant
            ) {
                // Keys for other purposes are normal: every Keycloak realm publishes an encryption key.
                tracing::warn!(
                    target: "authmesh::issuer",
                    issuer = &*self.url,
                    index = skipped.index,
                    reason = skipped.reason.to_string(),
                    "skipped an unusable key in the JWKS"
                );
            }
        }

        let generation = parsed.shared.generation;
        tracing::info!(
            target: "authmesh::issuer",
            issuer = &*self.url,
            generation,
            keys = parsed.jwks.len(),
            "the issuer has a new JWKS"
        );

        let Some(current) = current else { return };
        let name = |key: &VerificationKey| key.kid().map_or_else(|| "(none)".to_owned(), ToString::to_string);
        for key in parsed.jwks.difference(&current.jwks) {
            node.counters.keys_added.add();
            tracing::info!(target: "authmesh::audit", issuer = &*self.url, generation, kid = name(key), "a signing key was added");
        }
        for key in current.jwks.difference(&parsed.jwks) {
            node.counters.keys_removed.add();
            if key.kid().is_some() && parsed.jwks.iter().any(|other| other.kid() == key.kid()) {
                tracing::warn!(target: "authmesh::audit", issuer = &*self.url, generation, kid = name(key),
                    "a signing key was replaced by another key with the same kid; tokens signed by the old key are invalid");
            } else {
                tracing::warn!(target: "authmesh::audit", issuer = &*self.url, generation, kid = name(key),
                    "a signing key was removed; tokens signed by it are invalid");
                if let Some(kid) = key.kid() {
                    // Adds the `kid` to the negative cache: its removal is known, so its tokens need no further fetch.
                    self.machine.lock().record_absent(node.monotonic_now(), kid);
                }
            }
        }
    }

    /// The newest generation in the cluster, as far as this node knows. Local keys have their own generations.
    pub(super) fn announced_generation(&self, node: &Node) -> u64 {
        if self.has_local_keys() {
            return 0;
        }
        let revocations = node.revocations();
        let generations = revocations
            .of_scope(self.names.scope)
            .map(|announcement| announcement.generation());
        generations.max().unwrap_or(0)
    }

    /// Called when the node first becomes coherent, and so knows the newest generation. Stops trusting a JWKS from L2
    /// or another node if it has an older generation, because an attacker may have planted it.
    pub(super) fn check_provisional(&self, node: &Node) {
        if !self.is_provisional.swap(false, Ordering::AcqRel) {
            return;
        }
        let announced = self.announced_generation(node);
        if self.current_keys().is_some_and(|keys| keys.generation() < announced) {
            self.trusted_until.store(0, Ordering::Release);
            tracing::error!(target: "authmesh::audit", issuer = &*self.url, stated = announced,
                "L2 had an outdated JWKS; it is not trusted");
        }
        self.machine.lock().record_announcement(node.monotonic_now(), announced);
        self.schedule_changed.notify_one();
    }
}

/// A signing key, and the generation of the JWKS in which it was found.
#[derive(Debug)]
pub(crate) struct Signer {
    pub(crate) key: KeyIdentity,
    pub(crate) generation: u64,
}

/// The keys of a JWKS that have signed tokens, one entry per key and algorithm. Verdicts share them to save memory.
#[derive(Debug, Default)]
pub(crate) struct Signers(Mutex<Vec<Arc<Signer>>>);

impl Signers {
    /// Returns the shared entry for a key and an algorithm, or `None` if the key does not support the algorithm.
    pub(crate) fn signer(&self, key: &VerificationKey, alg: Algorithm, generation: u64) -> Option<Arc<Signer>> {
        let key = key.identity(alg)?;
        let mut signers = self.0.lock();
        if let Some(signer) = signers
            .iter()
            .find(|signer| signer.key == key && signer.generation == generation)
        {
            return Some(Arc::clone(signer));
        }
        let signer = Arc::new(Signer { key, generation });
        signers.push(Arc::clone(&signer));
        Some(signer)
    }
}

/// A copy of an issuer's signing keys, from [`AuthMesh::keys`](crate::AuthMesh::keys).
#[derive(Clone)]
pub struct SigningKeys(pub(crate) Arc<Keys>);

impl SigningKeys {
    /// The public keys, ordered by `kid`. An issuer with a secret has none.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &VerificationKey> {
        self.0
            .jwks
            .iter()
            .filter(|key| key.key_type() != KeyType::Secret)
            .map(|key| &**key)
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// The key with this `kid`.
    #[must_use]
    pub fn get(&self, kid: &str) -> Option<&VerificationKey> {
        self.0.jwks.by_kid(kid).first().map(|key| &**key)
    }

    /// The cluster-wide generation of the JWKS. It increases when the JWKS changes.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.0.generation()
    }

    /// The keys as a JWK set (RFC 7517 section 5).
    #[must_use]
    pub fn to_jwks(&self) -> String {
        let keys: Vec<String> = self.iter().map(VerificationKey::to_jwk).collect();
        format!("{{\"keys\":[{}]}}", keys.join(","))
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
