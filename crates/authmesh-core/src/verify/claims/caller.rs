//! Finds the user and the session in claims that a service has verified, so that they can be signed out.

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use super::named;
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
        // A service that verifies tokens itself also accepts integers, and checks them in their decimal form.
        let id_at = |pointer: &str| match named::at(claims, pointer)? {
            Value::String(id) if !id.is_empty() => Some(id.clone()),
            Value::Number(id) if !id.is_f64() => Some(id.to_string()),
            _ => None,
        };
        let named_id = |name| rules.claims.pointer(name).and_then(id_at);
        let second_id = rules.also_subject.as_deref().and_then(id_at);
        let sub = id_at("/sub").filter(|_| rules.claims.is_sub_a_user());
        let subject = named_id("subject").or(sub);
        let mut user: Vec<String> = second_id.into_iter().chain(subject).collect();
        user.dedup();
        Self {
            user,
            session: named_id("session").or_else(|| id_at("/sid")),
            issued_at: super::time(claims, "iat").ok().flatten(),
        }
    }
}
