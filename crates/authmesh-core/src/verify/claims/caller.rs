//! Finds the user and the session in claims that a service has verified, so that they can be signed out.

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use super::{ids, named};
use crate::verify::policy::Rules;

/// The IDs by which a caller's tokens can be revoked.
pub(crate) struct CallerIds {
    /// The user's second ID if there is one, and then the subject. The provider knows the user by the first entry.
    pub(crate) user: Vec<String>,
    /// The ID of the session.
    pub(crate) session: Option<String>,
    /// When the caller's token was issued.
    pub(crate) issued_at: Option<Unix>,
}

impl CallerIds {
    pub(crate) fn read(rules: &Rules, claims: &Map<String, Value>) -> Self {
        let second_id = rules
            .also_subject
            .as_deref()
            .and_then(|pointer| ids::revocable_id(named::at(claims, pointer)?));
        let subject = ids::USER.for_sign_out(rules, claims);
        let mut user: Vec<String> = second_id.into_iter().chain(subject).collect();
        user.dedup();
        Self {
            user,
            session: ids::SESSION.for_sign_out(rules, claims),
            issued_at: super::time(claims, "iat").ok().flatten(),
        }
    }
}
