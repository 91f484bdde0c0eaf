//! Prepares an order: resolves its target to scopes, and builds the revocations.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::statement::{Condition, Extension, MAX_NOTE_BYTES, Note, Revocation, RevocationKey};
use authmesh_proto::time::{Now, Unix};

use super::collapse::TOKEN_RECORDS_SCOPE;
use super::combined::NewClaims;
use super::submission::PreparedOrder;
use super::target::{Scope, TargetKind};
use super::{DraftReceipt, MAX_TIME_AHEAD, Revoker, Target, Token};
use crate::base::error::RevokeError;

/// One revocation of a batch: a target with its options. Any target can be converted into a request. See
/// [`AuthMesh::revoke_all`](crate::AuthMesh::revoke_all).
#[derive(Debug, Clone)]
pub struct RevocationRequest {
    pub(super) target: Target,
    pub(crate) by: Option<String>,
    pub(crate) client_address: Option<String>,
    pub(super) why: Option<String>,
    except_session: Option<String>,
    except_token: Option<Token>,
    spares_records: bool,
    not_before: Option<Unix>,
    /// The `iat` of a token that the default cutoff should cover.
    pub(crate) known_issued_at: Option<Unix>,
    /// Zero if the revocation is not repeated.
    repeat_after: Duration,
}

impl<T: Into<Target>> From<T> for RevocationRequest {
    fn from(target: T) -> Self {
        Self::new(target)
    }
}

impl RevocationRequest {
    /// Revokes what the target covers, up to now.
    #[must_use]
    pub fn new(target: impl Into<Target>) -> Self {
        Self {
            target: target.into(),
            by: None,
            client_address: None,
            why: None,
            except_session: None,
            except_token: None,
            spares_records: false,
            not_before: None,
            known_issued_at: None,
            repeat_after: Duration::ZERO,
        }
    }

    /// The reason, for the audit log. At most 256 bytes.
    #[must_use]
    pub fn why(mut self, why: impl Into<String>) -> Self {
        self.why = Some(why.into());
        self
    }

    /// Who made the revocation, for the audit log. At most 256 bytes.
    #[must_use]
    pub fn by(mut self, by: impl Into<String>) -> Self {
        self.by = Some(by.into());
        self
    }

    /// Exempts one session (`sid`) of the same issuer: "sign out my other devices". Cannot be combined with
    /// [`RevocationRequest::except_token`].
    #[must_use]
    pub fn except_session(mut self, session: impl Into<String>) -> Self {
        self.except_session = Some(session.into());
        self
    }

    /// Exempts one token of the same issuer, normally that of the current request, if tokens have no `sid`. The token
    /// is verified first. Tokens that are issued later, for example by a refresh, also stay valid. If `authmesh-tokens`
    /// issued the token for a session, that whole session is exempt.
    #[must_use]
    pub fn except_token(mut self, token: impl Into<Vec<u8>>) -> Self {
        self.except_token = Some(Token::new(token));
        self
    }

    /// Revokes tokens issued up to this second by the issuer's clock, instead of up to now.
    #[must_use]
    pub fn not_before(mut self, at: Unix) -> Self {
        self.not_before = Some(at);
        self
    }

    /// Also covers a token with this `iat`, which this node may not have seen, if the issuer's leeway allows that time.
    /// For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub const fn covering(mut self, issued_at: Unix) -> Self {
        self.known_issued_at = Some(issued_at);
        self
    }

    /// Also revokes a [`Token`] that its provider reports as inactive, because caches may still hold it. For authmesh's
    /// own crates.
    #[doc(hidden)]
    #[must_use]
    pub const fn even_if_inactive(mut self) -> Self {
        if let TargetKind::Token(token) = &mut self.target.0 {
            token.may_be_inactive = true;
        }
        self
    }

    /// Revokes only access tokens, and no session or API key of the token records. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub const fn sparing_records(mut self) -> Self {
        self.spares_records = true;
        self
    }

    /// Repeats the revocation after this time, at most one hour, to cover the tokens that were issued meanwhile. Use it
    /// if the provider keeps issuing tokens for a while after a sign-out. Until then, newer tokens are accepted.
    ///
    /// A reminder is committed together with the revocation, so any node of the cluster can repeat the revocation.
    #[must_use]
    pub fn repeat_after(mut self, delay: Duration) -> Self {
        self.repeat_after = delay;
        self
    }

    /// The cutoff that the caller has chosen, if any.
    pub(crate) const fn own_cutoff(&self) -> Option<Unix> {
        self.not_before
    }

    pub(crate) fn audit_id(&self) -> Option<&str> {
        self.target.audit_id()
    }

    /// Builds one revocation for each spelling of the order's IDs (as given, unquoted, percent-decoded), without
    /// submitting them. Verifies any tokens that the order contains. The orders of a batch share `new_claims`.
    pub(super) async fn prepare(
        &self,
        revoker: &Revoker,
        new_claims: &mut NewClaims,
    ) -> Result<PreparedOrder, RevokeError> {
        if self.by.iter().chain(&self.why).any(|note| note.len() > MAX_NOTE_BYTES) {
            return Err(RevokeError::BadValue("`by` and `why` may have at most 256 bytes each"));
        }

        // The issuer is not known yet, so this confirms the node's own time.
        revoker.node().confirm_clock("").await;
        let mut order = PreparedOrder::default();
        for scope in self.target.resolve_spellings(revoker).await? {
            revoker.node().confirm_clock(&scope.issuer).await;
            let (receipt, revocation) = self.build_revocation(revoker, scope).await?;
            for claim in revocation.extension.iter().flat_map(|extension| &extension.claims) {
                new_claims.admit(revoker, claim)?;
            }

            // Only a revocation that compares `iat` with a cutoff time needs repeating, unlike that of a single token.
            if !self.repeat_after.is_zero() && revocation.kind.compares_time() {
                let reminder = revoker.reminders.build(revoker.node(), &revocation, self.repeat_after);
                order.revocations.push(reminder);
            }
            order.revocations.push(revocation);
            order.receipts.push(receipt);
        }
        Ok(order)
    }

    async fn build_revocation(
        &self,
        revoker: &Revoker,
        scope: Scope,
    ) -> Result<(DraftReceipt, Revocation), RevokeError> {
        let by = self.by.clone().unwrap_or_default();
        let why = self.why.clone().unwrap_or_default();

        let session = self.except_session.as_deref();
        let token = self.except_token.as_ref();
        let except = exception_scope(revoker, &scope, session, token)
            .await?
            .or(self.spares_records.then_some(TOKEN_RECORDS_SCOPE));
        let condition = match (scope.only, except) {
            (None, None) => Condition::None,
            (None, Some(except)) => Condition::Except(except),
            (Some((_, only)), None) => Condition::Only(only),
            (Some(_), Some(_)) => {
                return Err(RevokeError::BadValue(
                    "a revocation can have two values or an exception, not both",
                ));
            }
        };

        // Only a revocation by a custom claim or by two IDs needs these extra fields.
        let extension = (scope.only.is_some() || !scope.claims.is_empty()).then(|| {
            Arc::new(Extension {
                claims: scope.claims,
                condition: scope.only.map(|(kind, _)| kind),
            })
        });

        let node = revoker.node();
        let mut known = revoker.known_times(&scope.issuer).ok_or(RevokeError::UnknownIssuer)?;
        let now = Now {
            wall: known.now,
            boot: node.monotonic_now(),
        };

        // A token that another process has accepted counts only as far as this node would accept it.
        let leeway = revoker
            .verifier
            .load()
            .rules_by_issuer(&scope.issuer)
            .map(|rules| rules.leeway);
        let max_issued_at = now.wall.saturating_add(leeway.unwrap_or_default().as_secs());
        known.caller = self.known_issued_at;
        known.accepted = known.accepted.max(known.caller.min(Some(max_issued_at)));
        let cutoff = known.cutoff();

        // Tokens issued in or before this second are revoked.
        let not_before = self.not_before.unwrap_or(cutoff.time);
        if not_before > now.wall.saturating_add(MAX_TIME_AHEAD.as_secs()) {
            return Err(RevokeError::AbsurdTime {
                max_skew: MAX_TIME_AHEAD,
            });
        }

        let is_replaceable = self.not_before.is_none() && condition == Condition::None;
        let expires = node.revocation_expires(now, not_before);
        // A repeated revocation takes no more room.
        if scope.is_unverified && node.revocations().of_scope(scope.id).next().is_none() {
            revoker.unverified.add(expires);
        }

        let mut revocation = Revocation {
            key: RevocationKey {
                scope: scope.id,
                condition,
            },
            kind: scope.kind,
            not_before,
            expires,
            note: Note { at: now.wall, by, why },
            extension,
        };

        // `add_token` counts the revoked tokens of each subject. If there are too many, it returns a cutoff, and a
        // revocation of the subject replaces this one, unless the order has its own cutoff time or a condition.
        let subject_revocation = scope
            .token_subject
            .filter(|_| is_replaceable)
            .and_then(|owner| Some((owner, revoker.subjects.add_token(now.wall, scope.id, owner, expires)?)))
            .filter(|_| revoker.may_collapse());
        if let Some((owner, not_before)) = subject_revocation {
            revocation.key.scope = owner.subject;
            // The caller did not ask for a sign-out, so the subject's API keys and sessions in the database survive.
            revocation.key.condition = Condition::Except(TOKEN_RECORDS_SCOPE);
            revocation.kind = ScopeKind::Subject;
            revocation.not_before = not_before;
        }

        let mut receipt = DraftReceipt::new(scope.issuer, scope.audit_id, &revocation, subject_revocation.is_some());
        receipt.cutoff = (self.not_before.is_none() && scope.kind.compares_time()).then_some(cutoff);
        receipt.client_address.clone_from(&self.client_address);
        Ok((receipt, revocation))
    }
}

/// The scope of the session or token that is exempt from the revocation, if any.
async fn exception_scope(
    revoker: &Revoker,
    target: &Scope,
    session: Option<&str>,
    token: Option<&Token>,
) -> Result<Option<ScopeId>, RevokeError> {
    let namer = &revoker.node().codec.namer;
    let issuer = target.issuer.as_str();
    match (session, token) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(RevokeError::BadValue(
            "a revocation can exclude one session or one token, not both",
        )),
        (Some(session), None) => Ok(Some(namer.scope(ScopeKind::Session, issuer, session.as_bytes()))),
        (None, Some(token)) => {
            let verified = token.resolve(revoker).await?;
            if verified.issuer != issuer {
                return Err(RevokeError::BadValue("the token to exclude belongs to another issuer"));
            }
            // If `authmesh-tokens` issued the token for a session, exempt that whole session. With only the token
            // exempt, a revocation that covers several sessions would still revoke the token's session in the database.
            let spans_sessions = matches!(
                target.kind,
                ScopeKind::Subject | ScopeKind::Client | ScopeKind::Claim | ScopeKind::Issuer
            );
            Ok(Some(match token.token_record_session().filter(|_| spans_sessions) {
                Some(session) => namer.scope(ScopeKind::Session, issuer, session.as_bytes()),
                None => namer.scope(ScopeKind::Token, issuer, &verified.token_hash),
            }))
        }
    }
}
