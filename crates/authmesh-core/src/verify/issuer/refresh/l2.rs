//! Stores in L2 each issuer's JWKS with its JWKS generation, and its budget for fetches. A third entry holds the
//! single-flight lock during a fetch, and then the fetch record.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::{Namer, OpenError, ScopeKind};
use authmesh_proto::fill::{LeaseOutcome, Place};
use authmesh_proto::ident::{EntryName, Nonce, ScopeId};
use authmesh_proto::keys::{self, FetchRecord, FetchState, LockOutcome, SharedJwks};
use authmesh_proto::log::Head;
use authmesh_proto::record::{Content, RecordError, Stored};
use authmesh_proto::write::StoreReply;

use super::super::{Issuer, ParsedJwks};
use crate::base::reports::label_for_record_error;
use crate::cluster::cache::scope_revocation;
use crate::cluster::l2::NewRecord;
use crate::cluster::node::{Admission, Node};
use crate::jose::KeySet;
use crate::ports::StoreRead;

const JWKS_NAMESPACE: &str = "authmesh/keys";
const FETCH_RECORD_NAMESPACE: &str = "authmesh/keys/ticket";
const BUDGET_NAMESPACE: &str = "authmesh/keys/budget";
const OVER_BUDGET_NAMESPACE: &str = "authmesh/keys/drip";
/// By how much the announcement of a generation may outlive the trust in its JWKS. An announcement is stored as a
/// revocation with the generation in `not_before`, and nodes reject revocations that live longer than 8 days.
const MAX_ANNOUNCEMENT_MARGIN: Duration = Duration::from_secs(12 * 3_600);

/// The keyed hashes that identify an issuer's data: `scope` in the revocation table, and the others in L2.
#[derive(Debug)]
pub(in super::super) struct IssuerNames {
    pub(in super::super) scope: ScopeId,
    jwks: EntryName,
    pub(super) fetch_record: EntryName,
    /// Counts the fetches for unknown `kid`s in a fixed window.
    budget: EntryName,
    /// Counts the attempts per period once `budget` is spent. Only the first attempt of a period may fetch.
    over_budget: EntryName,
}

impl IssuerNames {
    pub(in super::super) fn new(namer: &Namer, issuer: &str) -> Self {
        let entry = |namespace| namer.entry(namespace, issuer.as_bytes());
        Self {
            scope: namer.scope(ScopeKind::KeySet, issuer, b""),
            jwks: entry(JWKS_NAMESPACE),
            fetch_record: entry(FETCH_RECORD_NAMESPACE),
            budget: entry(BUDGET_NAMESPACE),
            over_budget: entry(OVER_BUDGET_NAMESPACE),
        }
    }
}

#[derive(Debug)]
pub(super) struct L2State {
    /// The JWKS in L2, if it can be trusted: a summary for the state machine of the refresh, and the parsed keys.
    pub(super) jwks: Option<(SharedJwks, ParsedJwks)>,
    pub(super) fetch_record: FetchState,
    pub(super) stored: StoredJwks,
}

/// The JWKS entry as it was read from L2. A compare-and-swap needs it as the expected value.
#[derive(Debug, Default)]
pub(super) struct StoredJwks {
    bytes: Option<Vec<u8>>,
    /// The ID of the channel's log and its L2 version. They change when Redis loses writes or L2 is cleared, and an L2
    /// value is valid only with the pair that it was stored with. `None` if L2 did not report them.
    place: Option<Place>,
    /// The generation of the stored JWKS, even if this node rejected that JWKS.
    pub(super) generation: u64,
}

impl Issuer {
    /// Reads the fetch record, then the JWKS. In the opposite order, the fetch record could be newer than the JWKS.
    /// `has_key` checks whether a JWKS has the key that callers need.
    pub(super) async fn read_l2(&self, node: &Node, has_key: &(dyn Fn(&KeySet) -> bool + Send + Sync)) -> L2State {
        let fetch_record = node.l2.read(self.names.fetch_record).await;
        let jwks = match fetch_record {
            Some(_) => node.l2.read(self.names.jwks).await,
            None => None,
        };
        let fetch_record = fetch_record.map_or(FetchState::Unknown, |read| self.decode_fetch_record(node, read));
        let Some(read) = jwks else {
            return L2State {
                jwks: None,
                fetch_record,
                stored: StoredJwks::default(),
            };
        };

        let decrypted = read.value.as_deref().and_then(|bytes| self.decrypt_jwks(node, bytes));
        let stored = StoredJwks {
            place: read.head.as_ref().map(Head::place),
            generation: decrypted.as_ref().map_or(0, |jwks| jwks.generation),
            bytes: read.value,
        };
        let jwks = decrypted.and_then(|jwks| self.accept_shared(node, jwks, /* is_new_fetch */ false, has_key));
        L2State {
            jwks,
            fetch_record,
            stored,
        }
    }

    /// Validates a JWKS from another node, and summarizes it for the state machine. `None` if it cannot be trusted.
    /// `is_new_fetch` says that the issuer was called after this node asked for the JWKS.
    pub(super) fn accept_shared(
        &self,
        node: &Node,
        jwks: keys::JwksRecord,
        is_new_fetch: bool,
        has_key: &(dyn Fn(&KeySet) -> bool + Send + Sync),
    ) -> Option<(SharedJwks, ParsedJwks)> {
        let current = self.current_keys();
        let own_generation = current.as_ref().map_or(0, |keys| keys.generation());
        if jwks.generation < self.announced_generation(node).max(own_generation) {
            return None;
        }

        let age = jwks.age(node.now().wall, node.max_skew);
        let max_trust_age = self.machine.lock().policy().max_trust_age;
        let Some(age) = age.filter(|age| *age < max_trust_age) else {
            // The JWKS seems too old, or fetched in the future. A fetch of the same keys reuses its generation.
            let parsed = self.parse(jwks).ok();
            *self.skewed_jwks.lock() = parsed.map(|parsed| (parsed.shared.generation, parsed.jwks));
            return None;
        };

        let parsed = match self.parse(jwks) {
            Ok(parsed) => parsed,
            Err(error) => {
                tracing::warn!(target: "authmesh::issuer::level2", issuer = &*self.url, %error, "a JWKS from another node is invalid");
                return None;
            }
        };

        let shared = &parsed.shared;
        let jwks = SharedJwks {
            generation: shared.generation,
            age,
            max_age: shared.max_age(),
            newer: current.is_none_or(|keys| {
                shared.requested_at > keys.shared.requested_at || shared.generation > keys.generation()
            }),
            has_kid: has_key(&parsed.jwks),
            proof: is_new_fetch,
        };
        Some((jwks, parsed))
    }

    fn decrypt_jwks(&self, node: &Node, bytes: &[u8]) -> Option<keys::JwksRecord> {
        let Ok(Stored {
            epoch,
            generation,
            content: Content::Record { expires, sealed },
        }) = Stored::decode(bytes)
        else {
            return None;
        };
        let place = (epoch, generation);
        match keys::JwksRecord::open(&node.codec.sealer(), &self.names.jwks, place, expires, &sealed) {
            Ok(jwks) => Some(jwks),
            Err(error) => {
                self.report_undecryptable(node, &error);
                None
            }
        }
    }

    fn decode_fetch_record(&self, node: &Node, read: StoreRead) -> FetchState {
        let Some(head) = &read.head else {
            return FetchState::Unknown;
        };
        let Some(bytes) = read.value else {
            return FetchState::Absent(None);
        };
        let Ok(stored) = Stored::decode(&bytes) else {
            // The bytes let a compare-and-swap replace the invalid entry.
            return FetchState::Absent(Some(bytes));
        };

        let place = (stored.epoch, stored.generation);
        if place != head.place() {
            // The entry predates a reset of the log or of L2, so taking the lock will overwrite it.
            return FetchState::Absent(None);
        }

        match stored.content {
            Content::Lock(nonce) => FetchState::Locked(nonce),
            Content::Record { expires, sealed } => {
                match FetchRecord::open(&node.codec.sealer(), &self.names.fetch_record, place, expires, &sealed) {
                    Ok(fetch_record) => FetchState::after(&fetch_record, expires, node.now().wall),
                    Err(error) => {
                        self.report_undecryptable(node, &error);
                        FetchState::Absent(Some(bytes))
                    }
                }
            }
            // A hold keeps a key uncached during a database write. Only the application's own data has holds.
            Content::Hold(_) => FetchState::Unknown,
        }
    }

    fn report_undecryptable(&self, node: &Node, error: &RecordError) {
        node.counters.decryption_failures.add();
        if !matches!(error, RecordError::Sealed(OpenError::UnknownKey(_))) {
            tracing::warn!(target: "authmesh::audit", issuer = &*self.url, error = label_for_record_error(error), "a JWKS in L2 cannot be decrypted");
        }
    }

    /// Tries to take the lock. `replaces` holds the bytes of an unusable entry that may be overwritten.
    pub(super) async fn take_fetch_lock(
        &self,
        node: &Node,
        nonce: Nonce,
        replaces: Option<Vec<u8>>,
        ttl: Duration,
    ) -> (LockOutcome, Option<Place>) {
        match node.l2.lock(self.names.fetch_record, nonce, replaces, ttl).await {
            Some(LeaseOutcome::Taken(epoch, generation)) => (LockOutcome::Taken, Some((epoch, generation))),
            Some(LeaseOutcome::Held(holder)) => (LockOutcome::Held(holder), None),
            Some(LeaseOutcome::Present) => (LockOutcome::Present, None),
            // L2 cannot store a value: the revocation log does not exist yet, or a writer has blocked the key.
            Some(LeaseOutcome::NoLog | LeaseOutcome::OnHold) | None => (LockOutcome::Unknown, None),
        }
    }

    /// Charges a fetch for an unknown `kid` to the cluster's budget. Returns how long to wait if the budget is spent.
    /// The budget is `unknown_kid_burst` fetches per fixed window, and then one per `unknown_kid_period`.
    pub(super) async fn charge_budget(&self, node: &Node) -> Option<Duration> {
        let policy = *self.machine.lock().policy();
        let window = policy.unknown_kid_period.saturating_mul(policy.unknown_kid_burst);
        if node.l2.increment_own(self.names.budget, 1, window).await? <= i64::from(policy.unknown_kid_burst) {
            return None;
        }
        let period = policy.unknown_kid_period;
        let attempts = node.l2.increment_own(self.names.over_budget, 1, period).await?;
        (attempts > 1).then_some(policy.unknown_kid_period)
    }

    /// Replaces our lock with a fetch record.
    pub(super) async fn write_fetch_record(
        &self,
        node: &Node,
        nonce: Nonce,
        place: Place,
        failed: bool,
        ttl: Duration,
    ) {
        let fetch_record = FetchRecord {
            lock: nonce,
            failed: failed.then(|| u32::try_from(ttl.as_millis()).unwrap_or(u32::MAX)),
        };
        let expires = node.now().wall.saturating_add(ttl.as_secs() + 1);
        let codec = &node.codec;
        let sealed = fetch_record.seal(&codec.sealer(), &self.names.fetch_record, place, expires, codec.nonce());
        let bytes = sealed.encode();
        node.l2
            .store(self.names.fetch_record, nonce, NewRecord { bytes, ttl })
            .await;
    }

    /// Announces the generation of the current JWKS if it is new. Stores the JWKS unless L2 has changed since it was
    /// read. Returns whether the JWKS was stored.
    pub(super) async fn publish(&self, node: &Arc<Node>, is_new: bool, stored_jwks: StoredJwks) -> bool {
        let Some(keys) = self.current_keys() else { return false };
        if is_new || self.announcement_expires_soon(node, keys.generation()) {
            self.announce(node, keys.generation()).await;
        }
        let Some(place) = stored_jwks.place.filter(|_| node.ports.has_log) else {
            return false;
        };
        let now = node.now().wall;
        let max_trust_age = self.machine.lock().policy().max_trust_age;
        let expires = keys.shared.requested_at.saturating_add(max_trust_age.as_secs());
        let ttl = Duration::from_secs(expires.saturating_sub(now));
        let codec = &node.codec;
        let sealed = keys
            .shared
            .seal(&codec.sealer(), &self.names.jwks, place, expires, codec.nonce());
        let bytes = sealed.encode();
        let reply = node
            .l2
            .overwrite(self.names.jwks, stored_jwks.bytes, NewRecord { bytes, ttl })
            .await;
        if reply == StoreReply::Refused {
            tracing::debug!(target: "authmesh::issuer::level2", issuer = &*self.url, "another node has stored a JWKS in the meantime");
        }
        reply == StoreReply::Stored
    }

    /// Whether the generation's announcement expires before a JWKS fetched now would lose its trust. A node that starts
    /// after that would number generations from 1 again, and the other nodes would ignore its JWKS.
    fn announcement_expires_soon(&self, node: &Node, generation: u64) -> bool {
        let max_trust_age = self.machine.lock().policy().max_trust_age;
        let trusted_until = node.now().wall.saturating_add(max_trust_age.as_secs());
        let revocations = node.revocations();
        !revocations
            .of_scope(self.names.scope)
            .any(|announcement| announcement.generation() >= generation && announcement.expires >= trusted_until)
    }

    /// Announces a new generation, so that no node accepts an older JWKS.
    async fn announce(&self, node: &Arc<Node>, generation: u64) {
        let is_standalone = !node.ports.has_log && node.gossip().is_none();
        // The announcement must outlive the trust in any older JWKS. The margin makes renewals rare.
        let max_trust_age = self.machine.lock().policy().max_trust_age;
        let lifetime = max_trust_age + (max_trust_age / 4).min(MAX_ANNOUNCEMENT_MARGIN);
        let body = scope_revocation(node, ScopeKind::KeySet, self.names.scope, generation, lifetime);
        // The first JWKS generation has no older JWKS to exclude. An attacker may have invented an issuer on trial.
        if is_standalone || self.on_trial() || generation <= 1 {
            return;
        }
        match node.submit(vec![body], Admission::WhileRoom) {
            Ok(statements) => {
                for statement in statements {
                    statement.await_commit().await;
                }
            }
            Err(error) => {
                tracing::warn!(target: "authmesh::issuer::level2", issuer = &*self.url, %error, "the generation of a JWKS could not be announced");
            }
        }
    }
}
