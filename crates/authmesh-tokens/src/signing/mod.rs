//! The keys that sign access tokens. Each is in the JWKS before it signs, and until its last token has expired.
//!
//! Private keys are stored in the token table, encrypted with the table's key ring. A process without the ring cannot
//! sign. A key's row gets an `ended_at` time when the key is removed from the JWKS.

mod claims;
mod plan;
mod signature;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::base64url::encode;
use authmesh_core::jose::pair::KeyPair;
use authmesh_core::ports::Clock as _;
use authmesh_proto::time::Unix;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::clock::TableClock;
use crate::error::Error;
use crate::record::{SIGNING_KEY, Secret};
use crate::ring::Ring;
use crate::store::{NEVER, Row, Store};
use crate::value::TokenId;

pub use claims::Claims;
use plan::{Step, live, next_step};
pub use signature::SigningAlgorithm;

/// Limit on the keys that are read. One key is created per month, and its row stays for about two months.
const MAX_KEYS: u32 = 64;
/// How many times to try a step that races with other nodes.
const MAX_ATTEMPTS: usize = 8;

/// The public part of a signing key, stored in the `data` column.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PublicKeyInfo {
    pub(crate) kid: String,
    alg: String,
    /// When the key starts to sign.
    pub(crate) signs_at: Unix,
    jwk: Json,
}

/// A parsed row of a signing key.
#[derive(Debug, Clone)]
struct Key {
    row: Row,
    public: PublicKeyInfo,
    /// Whether the ring can decrypt the private key.
    is_decryptable: bool,
    /// Whether this process currently signs with the key.
    is_in_use: bool,
}

impl Key {
    fn decrypt(ring: &Ring, row: &Row, public: &PublicKeyInfo) -> Result<KeyPair, Error> {
        let Some(Secret::Key(sealed)) = Secret::from_row(row) else {
            return Err(Error::unavailable("a row with a signing key is damaged"));
        };

        let algorithm = public
            .alg
            .parse()
            .map_err(|_| Error::unavailable("a signing key has an algorithm that this version does not support"))?;
        let pkcs8 = Zeroizing::new(ring.open(row.id, &sealed)?);
        Ok(KeyPair::from_pkcs8(algorithm, &pkcs8)?)
    }
}

/// The result of [`SigningKeys::rotate`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rotation {
    pub(crate) replaced_kid: String,
    /// When the next key starts to sign.
    pub(crate) signs_at: Unix,
}

/// The keys as last read from the table.
#[derive(Debug, Clone)]
struct CachedKeys {
    /// The `kid` and key pair that this process signs with. `None` without the ring, or after `drop_signer`.
    signer: Option<(String, Arc<KeyPair>)>,
    /// When the key that the rotation schedule selects started to sign, even if this process cannot decrypt it.
    signing_since: Option<Unix>,
    jwks: Arc<str>,
    read_at: Instant,
}

/// Creates and rotates an issuer's signing keys, and signs with the current key.
#[derive(Debug)]
pub(crate) struct SigningKeys {
    store: Arc<dyn Store>,
    ring: Option<Arc<Ring>>,
    clock: Arc<TableClock>,
    issuer: String,
    /// The algorithm for new keys.
    signature: SigningAlgorithm,
    cached: RwLock<Option<Arc<CachedKeys>>>,
}

impl SigningKeys {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        ring: Option<Arc<Ring>>,
        clock: Arc<TableClock>,
        issuer: String,
        signature: SigningAlgorithm,
    ) -> Self {
        Self {
            store,
            ring,
            clock,
            issuer,
            signature,
            cached: RwLock::default(),
        }
    }

    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
    }

    fn cached(&self) -> Option<Arc<CachedKeys>> {
        self.cached.read().clone()
    }

    /// The JWKS as last read, or `None` before the first read.
    pub(crate) fn document(&self) -> Option<Arc<str>> {
        self.cached().map(|cached| Arc::clone(&cached.jwks))
    }

    pub(crate) fn signer_kid(&self) -> Option<String> {
        Some(self.cached()?.signer.as_ref()?.0.clone())
    }

    /// Stops signing with this key. Signing resumes after the next read of the keys.
    pub(crate) fn drop_signer(&self, kid: &str) {
        let mut cached = self.cached.write();
        if let Some(current) = cached.as_ref()
            && current.signer.as_ref().is_some_and(|(signer_kid, _)| signer_kid == kid)
        {
            *cached = Some(Arc::new(CachedKeys {
                signer: None,
                ..CachedKeys::clone(current)
            }));
        }
    }

    pub(crate) fn is_cache_older_than(&self, age: Duration) -> bool {
        self.cached().is_some_and(|cached| cached.read_at.elapsed() > age)
    }

    /// How long the issuer's current key has been signing.
    pub(crate) fn signer_age_secs(&self) -> Option<Unix> {
        let signing_since = self.cached()?.signing_since?;
        Some(self.clock.now().wall.saturating_sub(signing_since))
    }

    pub(crate) fn sign(&self, claims: &Claims) -> Result<String, Error> {
        let no_signer = || match self.ring {
            Some(_) => Error::unavailable("the signing keys could not be read yet"),
            None => Error::Invalid("this process cannot sign: open the table with its key ring".into()),
        };
        let cached = self.cached().ok_or_else(no_signer)?;
        let (kid, pair) = cached.signer.as_ref().ok_or_else(no_signer)?;
        let payload = claims.to_payload(&self.issuer, self.clock.now().wall)?;
        Ok(pair.access_token(kid, payload.as_bytes())?)
    }

    async fn read_keys(&self) -> Result<Vec<Key>, Error> {
        let rows = self.store.list(&self.issuer, Some(SIGNING_KEY), MAX_KEYS).await?;
        let signer_kid = self.signer_kid();

        let mut keys = Vec::new();
        for row in rows {
            let Ok(public) = serde_json::from_str::<PublicKeyInfo>(&row.data) else {
                continue;
            };
            keys.push(Key {
                is_decryptable: row.ended_at.is_none()
                    && self
                        .ring
                        .as_deref()
                        .is_some_and(|ring| Key::decrypt(ring, &row, &public).is_ok()),
                is_in_use: signer_kid.as_ref() == Some(&public.kid),
                row,
                public,
            });
        }
        Ok(keys)
    }

    /// Reads the keys and, if this process has the ring, adds or removes keys to rotate them on schedule. Returns the
    /// JWKS, and whether this call changed any key.
    pub(crate) async fn load(&self) -> Result<(Arc<str>, bool), Error> {
        let mut has_changed = false;
        let mut retries = 1..MAX_ATTEMPTS;
        loop {
            let now = self.clock.key_schedule_time(&*self.store).await?;
            let keys = self.read_keys().await?;
            let step = self.ring.as_ref().and_then(|ring| Some((ring, next_step(&keys, now)?)));
            let Some((ring, step)) = step else {
                return Ok((self.cache_keys(&keys, now), has_changed));
            };
            // If another node won the race, the next round sees its change.
            let error = match self.run_step(ring, step, &keys, now).await {
                Ok(is_applied) => {
                    has_changed |= is_applied;
                    if retries.next().is_some() {
                        continue;
                    }
                    Error::unavailable("too many concurrent changes to the signing keys")
                }
                Err(error) => error,
            };
            // If only the write failed, as in a full or read-only database, the keys that were read are still usable.
            if live(&keys).next().is_none() {
                return Err(error);
            }
            tracing::warn!(target: "authmesh::tokens", %error, "a scheduled update of the signing keys failed: the current keys stay in use");
            return Ok((self.cache_keys(&keys, now), has_changed));
        }
    }

    /// Returns `false` if another node changed the keys first.
    async fn run_step(&self, ring: &Ring, step: Step<'_>, keys: &[Key], now: Unix) -> Result<bool, Error> {
        match step {
            Step::Add { signs_at } => {
                let id = plan::next_id(&self.issuer, keys, now);
                self.add_key(ring, id, signs_at, now).await
            }
            Step::Remove(key) => self.update(key, Some(now), key.public.signs_at).await,
        }
    }

    /// Changes a key's row by compare-and-swap. Returns `false` if the row has changed meanwhile.
    async fn update(&self, key: &Key, ended_at: Option<Unix>, signs_at: Unix) -> Result<bool, Error> {
        let public = PublicKeyInfo {
            signs_at,
            ..key.public.clone()
        };
        let row = Row {
            version: key.row.version + 1,
            ended_at,
            data: json!(public).to_string(),
            ..key.row.clone()
        };
        Ok(self.store.swap(&row).await?)
    }

    /// Generates and stores a key. Returns `false` if another node has already stored a key with this ID.
    async fn add_key(&self, ring: &Ring, id: TokenId, signs_at: Unix, now: Unix) -> Result<bool, Error> {
        let algorithm = self.signature.algorithm();
        let pair = tokio::task::spawn_blocking(move || KeyPair::generate(algorithm))
            .await
            .map_err(|_| Error::unavailable("the process is shutting down"))??;

        let kid = encode(&pair.thumbprint());
        let public = PublicKeyInfo {
            jwk: pair.jwk(&kid),
            kid,
            alg: algorithm.name().to_owned(),
            signs_at,
        };

        let row = Row {
            id,
            owner: self.issuer.clone(),
            kind: SIGNING_KEY.into(),
            version: 1,
            created_at: now,
            expires_at: NEVER,
            used_at: 0,
            ended_at: None,
            secret: Secret::Key(ring.seal(id, &Zeroizing::new(pair.to_pkcs8()?))?).to_bytes(),
            data: json!(public).to_string(),
        };
        Ok(self.store.insert(&row).await?)
    }

    /// Caches the keys for `sign` and `document`. Keys that cannot be decrypted are published too, because other nodes
    /// may have signed with them.
    fn cache_keys(&self, keys: &[Key], now: Unix) -> Arc<str> {
        let document = json!({"keys": live(keys).map(|key| &key.public.jwk).collect::<Vec<_>>()});
        let document: Arc<str> = document.to_string().into();
        let signing_key = plan::signer(live(keys).filter(|key| key.is_decryptable || key.is_in_use), now);
        let signer = signing_key.and_then(|key| {
            let kid = &key.public.kid;
            let old_signer = self.cached().and_then(|cached| cached.signer.clone());
            if let Some(old_signer) = old_signer.filter(|(signer_kid, _)| signer_kid == kid) {
                return Some(old_signer);
            }
            let pair = Key::decrypt(self.ring.as_deref()?, &key.row, &key.public).ok()?;
            Some((kid.clone(), Arc::new(pair)))
        });
        let cached = CachedKeys {
            signer,
            signing_since: plan::signer(live(keys), now).map(|key| key.public.signs_at),
            jwks: Arc::clone(&document),
            read_at: Instant::now(),
        };
        *self.cached.write() = Some(Arc::new(cached));
        document
    }

    /// Switches to another key, once that key has been in the JWKS long enough for verifiers to fetch it. The current
    /// key stays in the JWKS until its tokens have expired. With `compromised`, the key with that `kid` leaves the JWKS
    /// immediately, and its successor signs from now on. Returns `None` if no key has that `kid`.
    pub(crate) async fn rotate(&self, compromised: Option<&str>) -> Result<Option<Rotation>, Error> {
        let Some(ring) = &self.ring else {
            return Err(Error::Invalid(
                "this process cannot rotate keys: open the table with its key ring".into(),
            ));
        };

        for _ in 0..MAX_ATTEMPTS {
            let now = self.clock.key_schedule_time(&*self.store).await?;
            let keys = self.read_keys().await?;
            let signer = plan::signer(live(&keys), now);
            let old_key = match compromised {
                Some(kid) => keys.iter().find(|key| key.public.kid == kid),
                None => signer,
            };
            let Some(old_key) = old_key else {
                return Ok(None);
            };

            let kid = &old_key.public.kid;
            let is_signer = signer.is_some_and(|key| key.public.kid == *kid);
            let successor = live(&keys)
                .filter(|key| key.is_decryptable && key.public.kid != *kid && key.public.signs_at > now)
                .min_by_key(|key| key.public.signs_at);
            let start_time = |created_at| match compromised {
                Some(_) => now,
                None => plan::earliest_start(created_at, now),
            };

            let mut signs_at = now;
            // `false` means that another node changed the keys first.
            let is_scheduled = match successor {
                // The old key does not sign, so it needs no successor. This counts as a success, so that the caller
                // still tells the other nodes to stop trusting a compromised key.
                _ if old_key.row.ended_at.is_some() || !is_signer => true,
                Some(successor) => {
                    signs_at = start_time(successor.row.created_at).min(successor.public.signs_at);
                    signs_at == successor.public.signs_at || self.update(successor, None, signs_at).await?
                }
                None => {
                    signs_at = start_time(now);
                    let id = plan::next_id(&self.issuer, &keys, now);
                    self.add_key(ring, id, signs_at, now).await?
                }
            };

            let must_remove = compromised.is_some() && old_key.row.ended_at.is_none();
            if !is_scheduled || (must_remove && !self.update(old_key, Some(now), old_key.public.signs_at).await?) {
                continue;
            }

            self.load().await?;
            return Ok(Some(Rotation {
                replaced_kid: kid.clone(),
                signs_at,
            }));
        }
        Err(Error::unavailable("too many concurrent changes to the signing keys"))
    }

    /// Starts to sign with a new key now, and removes all other keys from the JWKS. Returns the removed `kid`s.
    pub(crate) async fn replace_all(&self) -> Result<Vec<String>, Error> {
        let Some(ring) = &self.ring else {
            return Err(Error::Invalid(
                "this process cannot replace keys: open the table with its key ring".into(),
            ));
        };
        let mut new_id = None;
        let mut removed_kids = Vec::new();
        for _ in 0..MAX_ATTEMPTS {
            let now = self.clock.key_schedule_time(&*self.store).await?;
            let keys = self.read_keys().await?;
            let Some(id) = new_id else {
                let id = plan::next_id(&self.issuer, &keys, now);
                let is_new = self.add_key(ring, id, now, now).await?;
                new_id = is_new.then_some(id);
                continue;
            };
            let mut is_done = true;
            for key in live(&keys).filter(|key| key.row.id != id) {
                if self.update(key, Some(now), key.public.signs_at).await? {
                    removed_kids.push(key.public.kid.clone());
                } else {
                    is_done = false;
                }
            }
            if is_done {
                self.load().await?;
                return Ok(removed_kids);
            }
        }
        Err(Error::unavailable("too many concurrent changes to the signing keys"))
    }
}
