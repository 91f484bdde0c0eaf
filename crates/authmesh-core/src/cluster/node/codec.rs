//! Seals and opens what nodes exchange: statements, notices, and the revocations in Redis's tables.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use authmesh_proto::crypto::{
    Context, KeyRing, Kind, NONCE_BYTES, Namer, NamingKeyId, OpenError, SealKeyId, Sealer, ServerNonces,
};
use authmesh_proto::ident::{ChannelId, Origin};
use authmesh_proto::log::{LogEntry, Payload};
use authmesh_proto::log_reader::{OpenedEntry, OpenedPayload, Refused};
use authmesh_proto::notice::Notice;
use authmesh_proto::revocations::element_digest;
use authmesh_proto::statement::{Revocation, Statement};

use crate::ports::{Entropy, StoredRevocation};

/// Derives scopes and entry names, and seals and opens with the current key ring.
#[derive(Debug)]
pub(crate) struct Codec {
    pub(crate) namer: Namer,
    /// The naming key never changes, even when the ring does.
    naming_key_id: NamingKeyId,
    /// Replaced when the key ring changes. Operations that have begun finish under the old one.
    sealer: ArcSwap<Sealer>,
    /// Issues and checks the nonces that clients must put into DPoP proofs. Replaced together with `sealer`.
    nonces: ArcSwap<ServerNonces>,
    cluster: Box<str>,
    entropy: Arc<dyn Entropy>,
}

impl Codec {
    pub(crate) fn new(ring: &KeyRing, cluster: &str, entropy: Arc<dyn Entropy>) -> Self {
        Self {
            namer: Namer::new(ring, cluster),
            naming_key_id: ring.naming_id(),
            sealer: ArcSwap::from_pointee(Sealer::new(ring, cluster)),
            nonces: ArcSwap::from_pointee(ServerNonces::new(ring, cluster)),
            cluster: cluster.into(),
            entropy,
        }
    }

    pub(crate) fn sealer(&self) -> Guard<Arc<Sealer>> {
        self.sealer.load()
    }

    pub(crate) fn nonces(&self) -> Guard<Arc<ServerNonces>> {
        self.nonces.load()
    }

    /// Switches to the encryption keys of `ring`. Returns `false` and changes nothing if the naming key differs.
    pub(crate) fn set_ring(&self, ring: &KeyRing) -> bool {
        let has_same_naming_key = ring.naming_id() == self.naming_key_id;
        if has_same_naming_key {
            self.sealer.store(Arc::new(self.sealer.load().with_ring(ring)));
            self.nonces.store(Arc::new(ServerNonces::new(ring, &self.cluster)));
        }
        has_same_naming_key
    }

    pub(crate) fn fill_random(&self, bytes: &mut [u8]) {
        self.entropy.fill(bytes);
    }

    /// A random nonce for one encryption, unrelated to the DPoP nonces of [`Codec::nonces`].
    pub(crate) fn nonce(&self) -> [u8; NONCE_BYTES] {
        let mut nonce = [0; NONCE_BYTES];
        self.entropy.fill(&mut nonce);
        nonce
    }

    pub(crate) fn seal_statement(&self, statement: &Statement) -> Vec<u8> {
        let context = Context::new().channel(statement.id.channel);
        self.sealer()
            .seal(Kind::Statement, &context, self.nonce(), &statement.encode())
    }

    /// Decrypts an entry of the revocation log.
    pub(crate) fn open_entry(&self, entry: LogEntry) -> OpenedEntry {
        let payload = match &entry.payload {
            Payload::Statement(sealed) => self.open_statement(entry.channel, sealed).map(OpenedPayload::Statement),
            // A `Bare` entry was logged without updating the table, during a Redis Cluster slot migration.
            Payload::Bare(sealed) if sealed.is_empty() => Ok(OpenedPayload::Nothing),
            Payload::Bare(sealed) => self.open_statement(entry.channel, sealed).map(OpenedPayload::LogOnly),
            // The first entry after a restart of the log.
            Payload::Mint => Ok(OpenedPayload::NewEpoch),
        };

        let payload = payload.unwrap_or_else(OpenedPayload::Refused);
        OpenedEntry {
            channel: entry.channel,
            head: entry.head,
            payload,
        }
    }

    fn open_statement(&self, channel: ChannelId, sealed: &[u8]) -> Result<Statement, Refused> {
        let context = Context::new().channel(channel);
        let bytes = self.sealer().open(Kind::Statement, &context, sealed);
        let statement = Statement::decode(&bytes.map_err(Refused::Sealed)?).map_err(Refused::Statement)?;
        if statement.id.channel != channel {
            // A statement that was copied into another channel is a forgery, even if it decrypts.
            return Err(Refused::Sealed(OpenError::Forged));
        }
        Ok(statement)
    }

    /// Encrypts a revocation for a table in Redis. Redis needs some plaintext to merge revocations: the `hour` of the
    /// expiry, the `field` of the Redis hash, and `not_before`, of which the higher one wins.
    pub(crate) fn seal_revocation(&self, revocation: &Revocation) -> StoredRevocation {
        let field = revocation.key.field();
        let channel = revocation.key.scope.slot().channel;
        StoredRevocation {
            hour: revocation.expires / 3600,
            field,
            rank: revocation.not_before,
            digest: element_digest(&self.namer, revocation),
            sealed: self.sealer().seal_in(
                revocation.version(),
                Kind::Revocation,
                &revocation_context(channel, &field, revocation.not_before),
                self.nonce(),
                &revocation.pack(),
            ),
        }
    }

    pub(crate) fn seal_notice(&self, from: Origin, to: Origin, notice: &Notice) -> Vec<u8> {
        let context = Context::new().name(to.as_bytes());
        self.sealer()
            .seal(Kind::Notice, &context, self.nonce(), &notice.encode(from))
    }

    /// Decrypts a notice to the member `to`. Returns who sent it.
    pub(crate) fn open_notice(&self, to: Origin, sealed: &[u8]) -> Result<(Origin, Notice), OpenError> {
        let context = Context::new().name(to.as_bytes());
        let bytes = self.sealer().open(Kind::Notice, &context, sealed)?;
        Notice::decode(&bytes).map_err(|_| OpenError::Forged)
    }

    /// Decrypts a revocation from a channel's table. Fails if this node lacks the key, or if the revocation was
    /// altered, was moved, or contradicts its plaintext fields.
    pub(crate) fn open_revocation(
        &self,
        channel: ChannelId,
        stored: &StoredRevocation,
    ) -> Result<Revocation, UnreadableRevocation> {
        let context = revocation_context(channel, &stored.field, stored.not_before());
        let bytes = match self.sealer().open(Kind::Revocation, &context, &stored.sealed) {
            Ok(bytes) => bytes,
            // Written by a newer version or with a newer key, so it may be valid.
            Err(OpenError::UnknownKey(id)) => return Err(UnreadableRevocation::Foreign(Some(id))),
            Err(OpenError::Version(_)) => return Err(UnreadableRevocation::Foreign(None)),
            Err(_) => return Err(UnreadableRevocation::Garbage),
        };
        // The first byte of the encrypted data is its format version.
        let version = stored.sealed.first().copied().unwrap_or_default();
        let revocation = Revocation::unpack(version, &bytes).map_err(|_| UnreadableRevocation::Garbage)?;
        let is_valid = revocation.key.field() == stored.field
            && revocation.not_before == stored.not_before()
            && Some(revocation.expires) == stored.hour.checked_mul(3600)
            && revocation.key.scope.slot().channel == channel
            && element_digest(&self.namer, &revocation) == stored.digest;
        is_valid.then_some(revocation).ok_or(UnreadableRevocation::Garbage)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnreadableRevocation {
    /// A node with this key, or of a newer version, may be able to read the revocation.
    Foreign(Option<SealKeyId>),
    /// The revocation was not written with the cluster's key ring.
    Garbage,
}

/// The associated data of a revocation. `Context` has no field for `not_before`, so it goes into its `expires`.
fn revocation_context(channel: ChannelId, field: &[u8; 33], not_before: u64) -> Context {
    Context::new().channel(channel).name(field).expires(not_before)
}
