//! Lets a node's sign-outs call the provider.

use authmesh_core::clock::SystemEntropy;
use authmesh_core::ports::{BoxFuture, Entropy as _, UpstreamError};
use authmesh_core::{ProviderResponse, ProviderSessions, SignOutProvider};

use super::{SignOut, SignOutOutcome};

const KEEPS_REFRESH_TOKENS: &str = "the provider has terminated the login, but the session's refresh tokens still \
    work: revoke the subject to terminate them";

impl SignOutProvider for SignOut {
    fn supports(&self, sessions: ProviderSessions<'_>) -> bool {
        match sessions {
            ProviderSessions::User(_) => self.ends_subjects(),
            ProviderSessions::Others { .. } => self.lists_sessions(),
            ProviderSessions::Session(_) => self.ends_sessions(),
        }
    }

    fn terminate<'a>(
        &'a self,
        sessions: ProviderSessions<'a>,
    ) -> BoxFuture<'a, Result<ProviderResponse, UpstreamError>> {
        Box::pin(async move {
            let (outcome, user) = match sessions {
                ProviderSessions::User(user) => (self.end_subject(user).await?, Some(user)),
                ProviderSessions::Others { user, kept } => (self.end_other_sessions(user, kept).await?, Some(user)),
                ProviderSessions::Session(session) => (self.end_session(session).await?, None),
            };
            Ok(match (outcome, user) {
                (SignOutOutcome::Unknown, Some(user)) => self.explain_unknown_user(user),
                (_, None) if self.plan.session_keeps_refresh_tokens => {
                    ProviderResponse::PartlyEnded(KEEPS_REFRESH_TOKENS.into())
                }
                // This includes a session that the provider does not know, because such a session has already ended.
                _ => ProviderResponse::Ended {
                    settles: self.plan.settles,
                },
            })
        })
    }

    /// Signs out a user and a session that do not exist.
    fn test(&self) -> BoxFuture<'_, Result<(), UpstreamError>> {
        Box::pin(async move {
            // Some providers reject IDs that are not UUIDs.
            let uuid = random_uuid();
            if self.ends_subjects() {
                self.end_subject(&uuid).await?;
            }
            // Clerk and WorkOS have no request for a whole user, so `end_subject` has listed the user's sessions. That
            // has tested the credentials, and these providers may reject a made-up session ID as malformed.
            let has_listed_sessions = self.subject_requests.is_empty() && self.lists_sessions();
            if self.ends_sessions() && !has_listed_sessions {
                self.end_session(&uuid).await?;
            }
            Ok(())
        })
    }

    fn rate_limit(&self) -> u32 {
        self.per_second
    }
}

impl SignOut {
    fn explain_unknown_user(&self, subject: &str) -> ProviderResponse {
        let reason = "the provider did not find this user";
        // `plan.user` is the claim by which the provider's API identifies users, if that is not `sub`.
        match &self.plan.user {
            // `subject` is probably the user's `sub`, which this API does not take. The user may still have sessions.
            Some(claim) if self.plan.user_is_uuid && !is_uuid(subject) => ProviderResponse::WrongId(format!(
                "{reason}: it identifies users by the UUID in the `{claim}` claim, so revoke that ID"
            )),
            Some(claim) => ProviderResponse::NotFound(format!(
                "{reason}: the user was deleted, or the ID is not the user's `{claim}` claim"
            )),
            None => ProviderResponse::NotFound(format!("{reason}: the user was deleted, or the ID is wrong")),
        }
    }
}

fn is_uuid(id: &str) -> bool {
    id.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && id.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

fn random_uuid() -> String {
    let mut bytes = [0; 16];
    SystemEntropy.fill(&mut bytes);
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &hex[part]).join("-")
}
