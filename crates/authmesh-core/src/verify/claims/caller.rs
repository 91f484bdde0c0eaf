//! Finds the user and the session in claims that a service has verified, so that they can be signed out.

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use super::named;
use crate::verify::policy::Rules;

/// The IDs by which a caller's tokens can be revoked.
pub struct CallerIds {
    /// Every ID of the user, without duplicates. Another token of the user may carry only one of them.
    pub user: Vec<String>,
    /// The IDs by which the provider may know the user. The last one is the most likely.
    pub user_at_provider: Vec<String>,
    /// The ID of the session.
    pub session: Option<String>,
    /// When the caller's token was issued.
    pub issued_at: Option<Unix>,
}

impl std::fmt::Debug for CallerIds {
    // Omits the IDs, which must not be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CallerIds").finish_non_exhaustive()
    }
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
        let mut user: Vec<String> = id_at("/sub").into_iter().chain(named_id("subject")).collect();
        user.dedup();
        // Presets set the second ID if the provider's API does not take `sub`.
        let second_id = rules.also_subject.as_deref().and_then(id_at);
        let user_at_provider = second_id.clone().map_or_else(|| user.clone(), |id| vec![id]);
        user.retain(|id| Some(id) != second_id.as_ref());
        user.extend(second_id);
        Self {
            user,
            user_at_provider,
            session: named_id("session").or_else(|| id_at("/sid")),
            issued_at: super::time(claims, "iat").ok().flatten(),
        }
    }
}
