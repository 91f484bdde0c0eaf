//! Revokes tokens. An *order* is a request to revoke one *target*, such as a user, a session or a token. Its *receipt*
//! says whether every node has applied it.
//!
//! A [`PendingRevocation`] resolves its target to a scope. It builds a [`statement::Revocation`] and submits it to the
//! node ([`Node::submit`]), where it takes effect at once. The state machine in [`authmesh_proto::node`] commits it and
//! sends it to the other members. An order may also store a *reminder*: an entry of the revocation table that makes the
//! nodes repeat the revocation later.
//!
//! The stages: [`RevocationRequest`], [`submission::PreparedOrder`], [`SubmittedOrder`], [`Receipt`].

mod bulk;
mod collapse;
mod combined;
mod confirm;
mod follow_up;
mod further;
mod issuing;
mod order;
mod revocations;
mod submission;
mod target;
mod unverified;

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use authmesh_proto::clocks::{Cutoff, KnownTimes, MAX_CUTOFF_MOVE_SECS};
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::statement;
use authmesh_proto::time::Unix;
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize};
use tracing::Instrument as _;

use crate::base::error::{BatchError, RevokeError};
use crate::base::limits;
use crate::base::reports::without_tokens;
use crate::base::telemetry::{Empty, record_failure, span};
use crate::cluster::node::{Admission, CommitProgress, Deduplication, Node};
use crate::ports::BoxFuture;
use crate::verify::verifier::{Verifier, VerifierState};

pub use crate::cluster::node::CommitState;
use bulk::Pace;
pub use bulk::{BulkProgress, BulkRevocation};
pub use collapse::API_KEYS_SUFFIX;
use collapse::SubjectCounts;
pub use combined::Claim;
use combined::NewClaims;
use confirm::Missing;
pub use confirm::{Confirm, Confirmer};
pub(crate) use confirm::{Wait, add_members, this_node};
use follow_up::Reminders;
pub use order::RevocationRequest;
use revocations::NewestCache;
pub use revocations::{ParseRevocationIdError, RevocationId, RevocationInfo, RevocationPage, RevocationQuery};
use submission::SubmittedOrder;
pub use target::{Client, JwtId, Session, SigningKey, Subject, Target, Token, WholeIssuer};
use unverified::UnverifiedRevocations;

/// How far a revocation's cutoff may be in the future: as far as an accepted token's `iat`.
pub(crate) const MAX_TIME_AHEAD: Duration = Duration::from_secs(MAX_CUTOFF_MOVE_SECS);

/// Makes and lists the revocations of one node.
#[derive(Debug)]
pub(crate) struct Revoker {
    pub(crate) shared: Arc<VerifierState>,
    /// Uses the default policy with the current audiences. Only tokens that it accepts can be revoked.
    pub(crate) verifier: ArcSwap<Verifier>,
    /// The longest token lifetime that any policy may accept. Revocations are kept for this long.
    pub(crate) max_token_lifetime: Duration,
    pub(crate) reminders: Reminders,
    /// Counts each subject's revoked tokens. Too many are collapsed into one revocation of the whole subject.
    subjects: SubjectCounts,
    unverified: UnverifiedRevocations,
    /// Throttles all bulk revocations together.
    pace: tokio::sync::Mutex<Pace>,
    /// The cached list of the newest revocations.
    newest: Mutex<NewestCache>,
}

impl Revoker {
    pub(crate) fn new(verifier: Verifier, max_token_lifetime: Duration) -> Self {
        Self {
            reminders: Reminders::new(&verifier.shared.node.codec.namer),
            shared: Arc::clone(&verifier.shared),
            verifier: ArcSwap::from_pointee(verifier),
            max_token_lifetime,
            subjects: SubjectCounts::default(),
            unverified: UnverifiedRevocations::default(),
            pace: tokio::sync::Mutex::default(),
            newest: Mutex::default(),
        }
    }

    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.shared.node
    }

    /// What decides the cutoff of a revocation that is made now. `None` if the issuer is unknown.
    fn known_times(&self, issuer: &str) -> Option<KnownTimes> {
        let shared = &self.shared;
        let mut known = shared.node.ports.clock.known_times(issuer);
        if let Some(upstream) = shared.upstreams.get(issuer) {
            // Some providers of opaque tokens, such as a database, report the clock that dates their tokens.
            known.now = known.now.max(upstream.source_time().unwrap_or(0));
            known.accepted = Some(upstream.provider.highest_iat());
        } else {
            // An issuer that only matches a template (a URL pattern) is valid too: another node may have its tokens.
            shared.find_issuer(issuer)?;
            known.accepted = shared.issuer(issuer).map(|issuer| issuer.highest_iat());
        }
        Some(known)
    }

    /// The cutoff that a revocation would get now. `None` if the issuer is unknown.
    pub(crate) fn current_cutoff(&self, issuer: &str) -> Option<Unix> {
        Some(self.known_times(issuer)?.cutoff().time)
    }

    pub(crate) fn has_tokens_without_user(&self, issuer: &str) -> bool {
        let now = self.node().issuer_now(issuer).wall;
        self.shared.id_formats.has_tokens_without_user(issuer, now)
    }

    /// The issuers at which the subject is not revoked. For each issuer, this takes the subject's newest token that
    /// this node has accepted, and checks that no revocation of the subject covers it.
    pub(crate) fn issuers_accepting(&self, subject: &str) -> Vec<String> {
        let shared = &self.shared;
        let Some(seen_subjects) = &shared.id_formats.subjects else {
            return Vec::new();
        };
        let values = [(ScopeKind::Subject, subject.as_bytes())];
        let mut issuers = shared.issuer_urls();
        issuers.retain(|issuer| {
            let newest = seen_subjects.newest_token(issuer, subject);
            newest.is_some_and(|issued_at| self.revoked_by(issuer, issued_at, &values).is_none())
        });
        issuers
    }
}

/// The response to a revocation, which says whether every node has applied it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Receipt {
    /// Whether the revocation was committed before the deadline.
    pub state: CommitState,
    /// True if no second copy of the revocation was confirmed, so that a single failure could lose it.
    #[serde(default)]
    pub single_copy: bool,
    /// The kind of scope that was revoked.
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = revocations::kinds(false))))]
    #[serde(deserialize_with = "deserialize_scope")]
    pub scope: &'static std::primitive::str,
    /// Tokens issued up to **and including** this second, by the issuer's clock, are revoked. Issue a replacement token
    /// in a later second. `None` for a single token or `jti`, where the time of issue does not matter.
    pub not_before: Option<Unix>,
    /// Whether the node revoked the whole subject instead, because it had already revoked 64 of the subject's tokens,
    /// and the table of revocations was at least a quarter full. That revocation covers this token, and every token of
    /// the subject that was issued no later than the newest of those tokens. It does not affect token records, and
    /// revoking one of their API keys never has this effect.
    ///
    /// [`Receipt::scope`] and [`Receipt::not_before`] then describe the revocation of the subject.
    #[serde(default)]
    pub collapsed: bool,
    /// When the revocation expires. By then, every token that it covers has expired.
    #[serde(default)]
    pub expires: Unix,
    /// Members that confirmed the revocation before the deadline, sorted by name.
    #[serde(default)]
    pub confirmed_by: Vec<Confirmer>,
    /// Members that did not confirm the revocation before the deadline, sorted by name. **If the list is empty, every
    /// coherent node rejects the revoked tokens.** A missing member is down or cannot reach the other nodes. At most
    /// one lease (3 s) after the commit, that member either rejects the tokens or is blind, and serves only what its
    /// routes allow a blind node to serve. The node that handled the request lists itself while it does not know the
    /// other members: in its first seconds, and after Redis was lost or replaced.
    #[serde(default)]
    pub missing: Vec<Confirmer>,
}

/// A receipt, and how certain its cutoff and its members are.
#[derive(Debug)]
pub(crate) struct DatedReceipt {
    pub(crate) receipt: Receipt,
    /// `None` if the revocation has no cutoff, or no clock has decided it.
    pub(crate) cutoff: Option<Cutoff>,
    pub(crate) are_members_unknown: bool,
}

/// Parses `Receipt::scope`. That field's type is spelled `std::primitive::str`, because serde's derive would otherwise
/// recognize `&str`, and require the input to live for `'static`.
fn deserialize_scope<'de, D: Deserializer<'de>>(deserializer: D) -> Result<&'static str, D::Error> {
    let kind = ScopeKind::from_word(&String::deserialize(deserializer)?);
    Ok(kind.map_or("unknown", ScopeKind::as_str))
}

/// A pending revocation. `.await` executes it.
///
/// Cancel safety: once the revocation is in effect on this node, it is committed even if the future is dropped. A
/// target that is a token is verified first, which may wait for keys. Dropping the future before then has no effect.
#[must_use = "a revocation does nothing until it is awaited"]
#[derive(Debug)]
pub struct PendingRevocation<'a> {
    revoker: &'a Revoker,
    order: RevocationRequest,
    wait: Wait,
}

impl<'a> PendingRevocation<'a> {
    pub(crate) fn new(revoker: &'a Revoker, order: RevocationRequest) -> Self {
        Self {
            revoker,
            order,
            wait: Wait::default(),
        }
    }

    /// What to wait for. Default: [`Confirm::Committed`].
    pub fn confirm(mut self, confirm: Confirm) -> Self {
        self.wait.confirm = confirm;
        self
    }

    /// How long to wait for the confirmation, from when the revocation takes effect on this node. The receipt reports
    /// the progress, and the commit continues in any case. Default: 2 s, or 4 s for [`Confirm::AllLive`].
    pub fn deadline(mut self, at_most: Duration) -> Self {
        self.wait.at_most = Some(at_most);
        self
    }

    fn map(mut self, change: impl FnOnce(RevocationRequest) -> RevocationRequest) -> Self {
        self.order = change(self.order);
        self
    }

    /// The reason, for the audit log. At most 256 bytes.
    pub fn why(self, why: impl Into<String>) -> Self {
        self.map(|order| order.why(why))
    }

    /// Who made it, for the audit log. At most 256 bytes.
    pub fn by(self, by: impl Into<String>) -> Self {
        self.map(|order| order.by(by))
    }

    /// Exempts one session from the revocation. See [`RevocationRequest::except_session`].
    pub fn except_session(self, session: impl Into<String>) -> Self {
        self.map(|order| order.except_session(session))
    }

    /// Exempts one token from the revocation. See [`RevocationRequest::except_token`].
    pub fn except_token(self, token: impl Into<Vec<u8>>) -> Self {
        self.map(|order| order.except_token(token))
    }

    /// Revokes tokens issued up to this second of the issuer's time, instead of up to now.
    pub fn not_before(self, at: Unix) -> Self {
        self.map(|order| order.not_before(at))
    }

    async fn execute(self) -> Result<Receipt, RevokeError> {
        let span = span!("authmesh.revoke", authmesh.scope = Empty, authmesh.state = Empty);
        let result = self.execute_inner().instrument(span.clone()).await;
        match &result {
            Ok(receipt) => {
                span.record("authmesh.scope", receipt.scope);
                span.record("authmesh.state", receipt.state.as_str());
            }
            Err(error) => record_failure(&span, error.code()),
        }
        result
    }

    async fn execute_inner(self) -> Result<Receipt, RevokeError> {
        let node = self.revoker.node();
        node.check_room(1)?;
        let order = self.order.prepare(self.revoker, &mut NewClaims::default()).await?;
        let mut submitted = submission::submit(node, vec![order], |bodies| node.submit(bodies, Admission::WhileRoom))?;
        let order = submitted.pop().ok_or(RevokeError::Busy)?;
        Ok(order.into_receipt(node, &self.wait).await.receipt)
    }
}

impl<'a> IntoFuture for PendingRevocation<'a> {
    type Output = Result<Receipt, RevokeError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.execute())
    }
}

/// An atomic batch of revocations. `.await` executes all of them in order, or none, and returns a receipt for each.
///
/// A batch has at most 1,000 revocations, which are committed concurrently. They share one deadline, by default 2 s.
///
/// Cancel safety: as [`PendingRevocation`]. No revocation is in effect before all targets are known.
#[must_use = "a batch does nothing until it is awaited"]
#[derive(Debug)]
pub struct RevocationBatch<'a> {
    revoker: &'a Revoker,
    orders: Vec<RevocationRequest>,
    wait: Wait,
}

impl<'a> RevocationBatch<'a> {
    pub(crate) fn new(revoker: &'a Revoker, orders: Vec<RevocationRequest>) -> Self {
        Self {
            revoker,
            orders,
            wait: Wait::default(),
        }
    }

    /// What to wait for, for each of them. Default: [`Confirm::Committed`].
    pub fn confirm(mut self, confirm: Confirm) -> Self {
        self.wait.confirm = confirm;
        self
    }

    /// How long to wait in all. As [`PendingRevocation::deadline`].
    pub fn deadline(mut self, at_most: Duration) -> Self {
        self.wait.at_most = Some(at_most);
        self
    }

    /// The reason for the audit log, for requests that have none. At most 256 bytes.
    pub fn why(mut self, why: &str) -> Self {
        for order in &mut self.orders {
            order.why.get_or_insert_with(|| why.to_owned());
        }
        self
    }

    /// The author for the audit log, for requests that have none. At most 256 bytes.
    pub fn by(mut self, by: &str) -> Self {
        for order in &mut self.orders {
            order.by.get_or_insert_with(|| by.to_owned());
        }
        self
    }

    pub(crate) async fn execute(self) -> Result<Vec<DatedReceipt>, BatchError> {
        let span = span!(
            "authmesh.revoke",
            authmesh.count = i64::try_from(self.orders.len()).ok()
        );
        let result = self.execute_inner().instrument(span.clone()).await;
        result.inspect_err(|failure| record_failure(&span, failure.error.code()))
    }

    async fn execute_inner(self) -> Result<Vec<DatedReceipt>, BatchError> {
        let batch_error = |error| BatchError { at: None, error };
        if self.orders.len() > limits::BATCH {
            return Err(batch_error(RevokeError::BadValue(
                "a batch may have at most 1,000 revocations",
            )));
        }
        self.revoker.node().check_room(self.orders.len()).map_err(batch_error)?;
        let mut orders = Vec::with_capacity(self.orders.len());
        let mut new_claims = NewClaims::default();
        for (index, order) in self.orders.iter().enumerate() {
            let order = order.prepare(self.revoker, &mut new_claims).await;
            orders.push(order.map_err(|error| BatchError { at: Some(index), error })?);
        }
        let node = self.revoker.node();
        let submitted = submission::submit(node, orders, |bodies| node.submit(bodies, Admission::WhileRoom))
            .map_err(batch_error)?;
        Ok(submission::into_receipts(submitted, node, &self.wait).await)
    }
}

impl<'a> IntoFuture for RevocationBatch<'a> {
    type Output = Result<Vec<Receipt>, BatchError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.execute().await?.into_iter().map(|dated| dated.receipt).collect()) })
    }
}

/// The part of a receipt that is known before its revocation is submitted.
pub(crate) struct DraftReceipt {
    issuer: String,
    /// The revoked ID, for the audit log. For a token, its subject.
    audit_id: Option<String>,
    revocation: RevocationId,
    by: String,
    why: String,
    client_address: Option<String>,
    cutoff: Option<Cutoff>,
    scope: &'static str,
    not_before: Option<Unix>,
    /// See [`Receipt::collapsed`].
    collapsed: bool,
    expires: Unix,
}

impl std::fmt::Debug for DraftReceipt {
    // Omits the revoked ID, which must not be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "receipt for {}", self.revocation)
    }
}

impl DraftReceipt {
    pub(crate) fn new(
        issuer: String,
        audit_id: Option<String>,
        revocation: &statement::Revocation,
        collapsed: bool,
    ) -> Self {
        Self {
            issuer,
            audit_id,
            revocation: RevocationId::from_revocation(revocation),
            by: revocation.note.by.clone(),
            why: revocation.note.why.clone(),
            client_address: None,
            cutoff: None,
            scope: revocation.kind.as_str(),
            not_before: revocation.cutoff(),
            collapsed,
            expires: revocation.expires,
        }
    }

    /// Writes the audit line. Free text goes into fields, which loggers quote, so it cannot forge a line or a field.
    pub(crate) fn log(&self) {
        let text = |text: &str| Some(without_tokens(text).into_owned()).filter(|text| !text.is_empty());
        tracing::info!(
            target: "authmesh::audit",
            scope = self.scope, whom = self.audit_id.as_deref().and_then(text), issuer = self.issuer.as_str(),
            by = text(&self.by), why = text(&self.why), mark = %self.revocation, collapsed = self.collapsed,
            from = self.client_address.as_deref(), "revoked"
        );
    }

    /// Like [`SubmittedOrder::into_receipt`], for a deduplicated revocation. `submitted` says whether this caller was
    /// the first to submit it.
    pub(crate) async fn wait_once(self, node: &Node, submitted: Deduplication, wait: &Wait) -> Receipt {
        let deadline = wait.deadline();
        let committed = match submitted {
            Deduplication::Submitted(statement) => {
                let order = SubmittedOrder {
                    receipt: self,
                    statements: vec![statement],
                };
                return order.into_receipt(node, wait).await.receipt;
            }
            Deduplication::Pending(ids) => node.statements.uncommitted.wait_committed(&ids, deadline).await,
            Deduplication::Committed => true,
        };
        // A node with a snapshot and no Redis must also have written the revocation to its disk.
        let committed = committed && node.write_queue.last_write().wait(deadline).await;
        // Only the first submitter learns which members have applied the revocation.
        let progress = CommitProgress {
            committed,
            ..CommitProgress::default()
        };
        self.into_receipt(node, progress, Vec::new(), &Missing::Unknown).receipt
    }

    fn into_receipt(
        self,
        node: &Node,
        progress: CommitProgress,
        confirmed_by: Vec<Confirmer>,
        missing: &Missing,
    ) -> DatedReceipt {
        let receipt = Receipt {
            state: if progress.committed {
                CommitState::Committed
            } else {
                CommitState::Unconfirmed
            },
            single_copy: !progress.has_copy(),
            scope: self.scope,
            not_before: self.not_before,
            collapsed: self.collapsed,
            expires: self.expires,
            confirmed_by,
            missing: missing.to_list(node),
        };
        DatedReceipt {
            receipt,
            cutoff: self.cutoff,
            are_members_unknown: matches!(missing, Missing::Unknown),
        }
    }
}
