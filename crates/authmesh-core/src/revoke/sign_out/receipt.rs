//! The result of a sign-out. The CLI and the status page both show its [effects](SignOutReceipt::list_effects),
//! so they always agree.

use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};

use super::id_check::IdCheck;
use super::records::{RecordsOutcome, RecordsState};
use super::success::Success;
use crate::revoke::revoker::{CommitState, Confirmer, Receipt};

const MAX_LISTED_NAMES: usize = 32;

/// The result of a revocation, including whether every node has applied it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Receipt"))]
pub struct SignOutReceipt {
    #[serde(flatten, skip_deserializing)]
    pub(super) success: Success,
    #[serde(flatten)]
    pub(super) receipt: Receipt,
    /// Present if the node cannot tell which members lack the revocation. `missing` then lists the node itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) members_unknown: bool,
    /// The index of the revocation in the request's list. With `all_issuers`, several receipts have the same index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<usize>,
    /// The issuer whose tokens were revoked. Absent for a token that was given in full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Both issuers, if a follower's sign-out has covered a provider and the sessions of the token records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) issuers: Vec<String>,
    /// Whether the revocation is lost when this node restarts, because the node has no Redis, no gossip and no snapshot
    /// on disk.
    #[serde(default)]
    pub(super) forgotten_at_restart: bool,
    /// Present if another clock, or a token's `iat`, is this many seconds past `not_before`. The sign-out has failed,
    /// because it may miss the newest tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clock_behind_seconds: Option<u64>,
    /// Present if another clock has moved `not_before` by this many seconds, or differs from it by as much. The
    /// revocation may then cover tokens that are issued after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clock_ahead_seconds: Option<u64>,
    #[serde(flatten)]
    pub(super) records: RecordsOutcome,
    /// Present if tokens that a node issued from the token records after the cutoff may stay valid. Says why. `missing`
    /// then lists the node itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) late_tokens_reason: Option<String>,
    #[serde(flatten)]
    pub(super) id_check: IdCheck,
    /// The result of terminating the sessions and refresh tokens at the provider. Present only for revocations of a
    /// subject or a session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) provider: Option<ProviderOutcome>,
    /// Other issuers from which this node has accepted tokens of the subject, and at which the subject is not revoked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) other_issuers: Vec<String>,
    /// Present if a subject was revoked, and this node has accepted unexpired tokens of the issuer that have no user
    /// ID. The revocation may miss those tokens.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) tokens_without_user: bool,
    /// Present if the issuer's tokens may lack `iat`. The revocation covers even new tokens without `iat`, until it
    /// expires.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) tokens_without_iat: bool,
    /// Whether the target is a user, and the node has chosen the cutoff.
    #[serde(skip)]
    pub(super) covers_user_until_now: bool,
    /// Present if the sign-out of one user has waited for the next second, and the revocation may still cover new
    /// tokens. This is the Unix time from which the user can sign in again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sign_in_blocked_until: Option<Unix>,
    /// The other fields in words, for people to read.
    #[serde(skip_deserializing)]
    pub(super) effects: Vec<Effect>,
}

/// The result of terminating the sessions and refresh tokens at the provider.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub(super) struct ProviderOutcome {
    #[cfg_attr(feature = "schemars", schemars(with = "String", extend("enum" = [
        "ended", "partly ended", "not found", "failed", "pending", "not asked", "not configured"
    ])))]
    pub(super) state: ProviderState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    /// The Unix time at which the cluster repeats the revocation. Present if the provider can still issue tokens for a
    /// while after a sign-out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) again_at: Option<Unix>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ProviderState {
    Ended,
    #[serde(rename = "partly ended")]
    PartlyEnded,
    #[serde(rename = "not found")]
    NotFound,
    Pending,
    #[serde(rename = "not asked")]
    NotAsked,
    #[serde(rename = "not configured")]
    NotConfigured,
    /// Also stands for the states of later releases.
    #[serde(other)]
    Failed,
}

impl ProviderState {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Ended => "ended",
            Self::PartlyEnded => "partly ended",
            Self::NotFound => "not found",
            Self::Pending => "pending",
            Self::NotAsked => "not asked",
            Self::NotConfigured => "not configured",
            Self::Failed => "failed",
        }
    }
}

/// One thing that a sign-out did or failed to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub struct Effect {
    /// A short label, such as `state`, `records` or `provider`.
    pub name: &'static str,
    /// Whether the caller has to act.
    pub status: EffectStatus,
    /// What happened. The wording can change.
    pub text: String,
    /// A Unix time that completes the text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Unix>,
}

/// `done`: the effect is durable. `info`: a detail. `warning`: the result may not be what was meant. `failed`: the
/// caller has to act.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schemars", schemars(inline))]
#[allow(missing_docs, reason = "comments on the variants would change the JSON schema")]
pub enum EffectStatus {
    Done,
    Info,
    Warning,
    Failed,
}

use EffectStatus::{Done, Failed, Info, Warning};

impl Effect {
    /// The name of warnings about the revoked ID.
    pub const ID_WARNING: &str = "warning";
    /// The name of the list of nodes that have not confirmed the revocation.
    pub const MISSING_NODES: &str = "missing";
    /// The name of the warning that the user also has tokens from other issuers.
    pub const OTHER_ISSUERS: &str = "issuers";
    /// The name of the result at the provider.
    pub const PROVIDER: &str = "provider";
    pub(super) const RECORDS: &str = "records";

    fn new(name: &'static str, status: EffectStatus, text: impl Into<String>) -> Self {
        Self {
            name,
            status,
            text: text.into(),
            time: None,
        }
    }

    fn with_time(self, time: Unix) -> Self {
        Self {
            time: Some(time),
            ..self
        }
    }
}

impl SignOutReceipt {
    /// The receipt of the revocation, which is the first step.
    #[must_use]
    pub const fn revocation(&self) -> &Receipt {
        &self.receipt
    }

    /// Whether the revocation is committed. The other steps may still have failed.
    pub fn is_committed(&self) -> bool {
        self.receipt.state == CommitState::Committed
    }

    /// Whether any node has not confirmed the revocation in time.
    pub fn has_missing_nodes(&self) -> bool {
        !self.receipt.missing.is_empty()
    }

    /// Whether the revoked ID probably matches no token, or the subject is still signed in at another issuer.
    pub fn may_be_ineffective(&self) -> bool {
        self.id_check.likely == Some(false) || !self.other_issuers.is_empty()
    }

    /// The kind of target that was revoked, such as `subject`.
    pub const fn scope(&self) -> &'static str {
        self.receipt.scope
    }

    /// Describes the result for people, with its warnings and failures.
    pub fn list_effects(&self) -> Vec<Effect> {
        // The patterns in this file list every field, so that a new field does not compile until it is described.
        let Self {
            receipt,
            members_unknown,
            at: _,
            issuer: _,
            issuers,
            success: _,
            forgotten_at_restart,
            clock_behind_seconds,
            clock_ahead_seconds,
            records,
            late_tokens_reason,
            id_check,
            provider,
            other_issuers,
            tokens_without_user,
            tokens_without_iat,
            covers_user_until_now: _,
            sign_in_blocked_until,
            effects: _,
        } = self;
        let Receipt {
            state,
            single_copy,
            scope: _,
            not_before: issued_up_to,
            collapsed: is_widened,
            expires,
            confirmed_by,
            missing,
        } = receipt;

        let mut effects = vec![match issued_up_to {
            Some(cutoff) => Effect::new("covers", Info, "tokens issued up to").with_time(*cutoff),
            None => Effect::new("covers", Info, "all matching tokens, whenever they were issued"),
        }];
        if !issuers.is_empty() {
            effects.push(Effect::new("at", Info, issuers.join(" and ")));
        }
        effects.extend(clock_behind_seconds.map(describe_slow_clock));
        effects.extend(clock_ahead_seconds.map(describe_fast_clock));
        effects.extend(describe_id_check(id_check));

        let widened = "to the user's older tokens on all devices, because 64 of their tokens are already revoked, and \
                       the table of revocations is at least a quarter full";
        effects.extend(is_widened.then(|| Effect::new("widened", Warning, widened)));
        effects.push(Effect::new("kept", Info, "until").with_time(*expires));
        effects.push(describe_commit(*state, *single_copy, *forgotten_at_restart));
        effects.extend(describe_nodes("acked by", Info, confirmed_by));
        if *members_unknown {
            let text = "unknown: this node cannot tell yet which other nodes have the revocation";
            effects.push(Effect::new(Effect::MISSING_NODES, Warning, text));
        } else {
            effects.extend(describe_nodes(Effect::MISSING_NODES, Warning, missing));
        }

        effects.extend(describe_records(records));
        effects.extend(late_tokens_reason.as_deref().map(describe_late_tokens));
        effects.extend(provider.as_ref().map(describe_provider));
        effects.extend(describe_other_issuers(other_issuers));
        effects.extend(tokens_without_user.then(describe_tokens_without_user));

        let lockout = "new tokens without `iat` are rejected too, so a user with such tokens is locked out until";
        effects.extend(tokens_without_iat.then(|| Effect::new("lockout", Warning, lockout).with_time(*expires)));
        let blocked = "the clocks disagree, so the user may be unable to sign in again until";
        effects.extend(sign_in_blocked_until.map(|time| Effect::new("sign-in", Warning, blocked).with_time(time)));
        effects
    }
}

fn describe_slow_clock(seconds: u64) -> Effect {
    let text = format!(
        "this node's clock is behind the cluster's, the issuer's or a token's, so the tokens of the last {seconds} s \
         may not be revoked. Revoke them through another node, and correct the clock that is wrong"
    );
    Effect::new("clock", Failed, text)
}

fn describe_fast_clock(seconds: u64) -> Effect {
    let text = format!(
        "this node's clock differs by {seconds} s from the cluster's, the issuer's or a token's, so the revocation may \
         cover too much or too little. Check the time up to which it covers tokens, and correct the clock that is wrong"
    );
    Effect::new("clock", Warning, text)
}

fn describe_id_check(check: &IdCheck) -> impl Iterator<Item = Effect> {
    let IdCheck {
        likely,
        id_warning,
        warning,
        evicted_count,
    } = check;
    // `id_warning` is left out if it repeats `warning`.
    let id_warning = id_warning
        .as_ref()
        .filter(|_| id_warning != warning)
        .map(|id_warning| match likely {
            None => Effect::new(Effect::ID_WARNING, Info, "ID not checked: no tokens seen yet"),
            Some(_) => Effect::new(Effect::ID_WARNING, Warning, id_warning),
        });
    let warning = warning
        .as_ref()
        .map(|text| Effect::new(Effect::ID_WARNING, Warning, text));
    let evicted = evicted_count.map(|count| {
        let plural = if count == 1 { "" } else { "s" };
        Effect::new("evicted", Info, format!("{count} cached token{plural}"))
    });
    [warning, id_warning, evicted].into_iter().flatten()
}

fn describe_commit(state: CommitState, is_single_copy: bool, is_forgotten_at_restart: bool) -> Effect {
    let (status, text) = match state {
        CommitState::Committed if is_forgotten_at_restart => (
            Warning,
            "held only in this node's memory, and lost when the node stops. Give the node a writable state \
             directory, or a writable file in revocations.snapshot",
        ),
        CommitState::Committed if is_single_copy => (
            Done,
            "committed, but only one copy exists: no other node or Redis replica has confirmed it",
        ),
        CommitState::Committed => (Done, "committed"),
        CommitState::Unconfirmed => (
            Failed,
            "in effect on this node, but not yet confirmed by the other nodes. The node keeps distributing the \
             revocation. If the node stops first, only its snapshot has the revocation. Check `authmesh status`, or \
             revoke again",
        ),
    };
    Effect::new("state", status, text)
}

fn describe_nodes(name: &'static str, status: EffectStatus, members: &[Confirmer]) -> Option<Effect> {
    let names = members.iter().map(|member| member.node.as_str());
    (!members.is_empty()).then(|| Effect::new(name, status, join_names(names)))
}

fn describe_records(outcome: &RecordsOutcome) -> Option<Effect> {
    let RecordsOutcome {
        records,
        records_reason,
        records_command,
    } = outcome;
    let (state, status, explanation) = match (*records)? {
        RecordsState::Ended => ("ended", Done, None),
        RecordsState::Pending => (
            "pending",
            Warning,
            Some("a node with access to the database will revoke the token records shortly"),
        ),
        // Without a reason, the consequence is described instead.
        RecordsState::NotEnded => (
            "not ended",
            Failed,
            records_reason
                .is_none()
                .then_some("the tokens become valid again when this revocation expires"),
        ),
    };
    let parts = [Some(state), explanation, records_reason.as_deref()];
    let mut text = parts.into_iter().flatten().collect::<Vec<_>>().join(": ");
    if let Some(command) = records_command {
        text += &format!(". On a node with the token table, `{command}` revokes the records");
    }
    Some(Effect::new(Effect::RECORDS, status, text))
}

fn describe_late_tokens(reason: &str) -> Effect {
    let text = format!("tokens that were issued after the cutoff may stay valid, so revoke again later: {reason}");
    Effect::new("late", Warning, text)
}

fn describe_provider(outcome: &ProviderOutcome) -> Effect {
    let ProviderOutcome {
        state,
        reason,
        again_at,
    } = outcome;
    let status = match state {
        ProviderState::Ended => Done,
        ProviderState::Failed => Failed,
        _ => Warning,
    };
    let mut text = state.as_str().to_owned();
    if let Some(reason) = reason {
        text += &format!(": {reason}");
    }
    if status == Failed {
        text += ". The user can still get new tokens, so revoke again";
    }
    match again_at {
        Some(time) => Effect::new(Effect::PROVIDER, status, text + "; revoking again at").with_time(*time),
        None => Effect::new(Effect::PROVIDER, status, text),
    }
}

fn describe_tokens_without_user() -> Effect {
    let text = "some tokens of this issuer lack `sub`, or the claim named `subject`, and may still pass. If users have \
                such tokens, let the issuer add the claim, and require it in `claim_rules`";
    Effect::new("user ID", Warning, text)
}

fn describe_other_issuers(issuers: &[String]) -> Option<Effect> {
    (!issuers.is_empty()).then(|| {
        let text = format!(
            "this ID also has tokens from {}, which are not revoked. If it is the same user, revoke the ID at all \
             issuers",
            join_names(issuers.iter().map(String::as_str))
        );
        Effect::new(Effect::OTHER_ISSUERS, Warning, text)
    })
}

/// Joins the first names of a list with commas, and counts the others.
pub fn join_names<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let hidden_count = names.len().saturating_sub(MAX_LISTED_NAMES);
    let names = names.take(MAX_LISTED_NAMES).collect::<Vec<_>>().join(", ");
    match hidden_count {
        0 => names,
        hidden_count => format!("{names}, and {hidden_count} more"),
    }
}

impl ProviderOutcome {
    pub(super) fn new(state: ProviderState, reason: impl Into<String>) -> Self {
        Self {
            state,
            reason: Some(reason.into()),
            again_at: None,
        }
    }

    pub(super) fn terminated() -> Self {
        Self {
            state: ProviderState::Ended,
            reason: None,
            again_at: None,
        }
    }
}
