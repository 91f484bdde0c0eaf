//! Finds the user and the session in claims that a service has verified, so that they can be signed out.

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use super::{id_text, named};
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
        let id_at =
            |pointer: &str| Some(id_text(named::at(claims, pointer)?)?.into_owned()).filter(|id| !id.is_empty());
        let named_id = |name, standard_pointer| {
            let named = named::at(claims, rules.claims.pointer(name)?)?;
            // JavaScript rounds large integers. The node has put the exact digits into the standard claim.
            let is_same_number = |id: &String| named.is_number() && id.parse::<f64>().ok() == named.as_f64();
            let exact = id_at(standard_pointer).filter(|id| rules.own.is_some() && is_same_number(id));
            exact.or_else(|| id_at(rules.claims.pointer(name)?))
        };
        let second_id = rules.also_subject.as_deref().and_then(id_at);
        // A node accepts no token of an application without the named claim, so `sub` would be another user.
        let sub = id_at("/sub").filter(|_| rules.own.is_none() || rules.claims.is_sub_a_user());
        let subject = named_id("subject", "/sub").or(sub);
        let mut user: Vec<String> = second_id.into_iter().chain(subject).collect();
        user.dedup();
        Self {
            user,
            session: named_id("session", "/sid").or_else(|| id_at("/sid")),
            issued_at: super::time(claims, "iat").ok().flatten(),
        }
    }
}
