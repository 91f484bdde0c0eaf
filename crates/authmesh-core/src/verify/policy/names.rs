//! Names for the claims of an issuer.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::own::is_within_id;
use crate::base::error::BuildError;
use crate::base::text::is_pointer;

/// The named claims of an issuer: a map from names to JSON pointers (RFC 6901).
///
/// Issuers put the same information into different claims. A name lets routes, headers and revocations ignore that
/// difference. See [`Rules::named_claim`](crate::Rules::named_claim).
///
/// The names belong to the issuer, not to a route. Otherwise a revocation by tenant could miss the tokens on a route.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClaimNames(Arc<BTreeMap<Box<str>, NamedClaim>>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct NamedClaim {
    pointer: Box<str>,
    is_from_preset: bool,
}

impl ClaimNames {
    /// The name of the claim with the caller's roles. Its default pointer is `/roles`.
    pub const ROLES: &str = "roles";
    /// The maximum number of names per issuer.
    pub const MAX: usize = 32;
    const MAX_NAME_BYTES: usize = 64;
    const MAX_NAME_AND_POINTER_BYTES: usize = 256;

    /// Parses and validates a name and a JSON pointer, such as `tenant=/org_id`.
    ///
    /// # Errors
    /// A phrase such as "is too long", which the caller appends to the invalid input to form a message.
    pub fn parse(text: &str) -> Result<(&str, &str), &'static str> {
        let (name, pointer) = text
            .split_once('=')
            .ok_or("has no \"=\": write a name and a JSON pointer, as in \"tenant=/org_id\"")?;
        Self::check_entry(name, pointer).map(|()| (name, pointer))
    }

    /// Whether a claim can have this name: lower-case letters, digits, `-` and `_`, of which the first is a letter; at
    /// most 64 bytes.
    #[must_use]
    pub fn is_name(text: &str) -> bool {
        text.starts_with(|first: char| first.is_ascii_lowercase())
            && text.len() <= Self::MAX_NAME_BYTES
            && text
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte))
    }

    /// Rejects a name for a value that an application's own token loses, because its `sub` and `sid` are replaced by
    /// IDs. The error continues a sentence about the list of names and pointers.
    #[doc(hidden)]
    pub fn check_for_own_tokens(entries: &[(&str, &str)]) -> Result<(), String> {
        for &(name, pointer) in entries {
            if is_within_id(pointer) && !["subject", "session"].contains(&name) {
                return Err(format!(
                    "has {name:?} within sub or sid, which become IDs: let the application give it its own claim"
                ));
            }

            let (claim, id) = match pointer {
                "/sub" => ("sub", "subject"),
                "/sid" => ("sid", "session"),
                _ => continue,
            };
            if entries
                .iter()
                .any(|&(other, location)| other == id && location != pointer)
            {
                return Err(format!(
                    "has {name:?} at {claim}, which is replaced by the ID named {id:?}: let the application give it its \
                     own claim. If you mean that ID, use its pointer"
                ));
            }
        }
        Ok(())
    }

    /// The JSON pointer of a named claim.
    #[must_use]
    pub fn pointer(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|claim| &*claim.pointer)
    }

    /// All names in alphabetical order, with their JSON pointers.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, claim)| (&**name, &*claim.pointer))
    }

    /// Whether no claim has a name.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The JSON pointers to try for a name, in order.
    pub(crate) fn pointers(&self, name: &str) -> impl Iterator<Item = &str> {
        let claim = self.0.get(name);
        // A pointer from a provider preset does not replace the default `/roles`, on which applications may rely.
        let has_default = name == Self::ROLES && claim.is_none_or(|claim| claim.is_from_preset);
        let default_pointer = has_default.then_some("/roles");
        default_pointer.into_iter().chain(claim.map(|claim| &*claim.pointer))
    }

    /// Whether `sub` identifies the user of a token that lacks the claim named `subject`. That is so at Frontegg. But
    /// an operator names another claim because `sub` does not, and it may then be the same in all tokens. A claim
    /// within `sub` is missing only once its value has replaced `sub`.
    pub(crate) fn is_sub_a_user(&self) -> bool {
        let named = self.0.get("subject");
        named.is_none_or(|claim| claim.is_from_preset || claim.pointer.starts_with("/sub/"))
    }

    pub(super) fn insert(&mut self, name: String, pointer: String, is_from_preset: bool) {
        let claim = NamedClaim {
            pointer: pointer.into(),
            is_from_preset,
        };
        Arc::make_mut(&mut self.0).insert(name.into(), claim);
    }

    pub(super) fn check(&self, issuer: &str) -> Result<(), BuildError> {
        let reject = |problem: String| Err(BuildError::new("named_claim", format!("{issuer}: {problem}")));
        if self.0.len() > Self::MAX {
            return reject(format!(
                "has {} named claims: at most {} are allowed",
                self.0.len(),
                Self::MAX
            ));
        }
        for (name, pointer) in self.iter() {
            if let Err(problem) = Self::check_entry(name, pointer) {
                return reject(format!("{name:?} at {pointer:?} {problem}"));
            }
        }
        Ok(())
    }

    fn check_entry(name: &str, pointer: &str) -> Result<(), &'static str> {
        if !Self::is_name(name) {
            return Err(
                "has an invalid name: begin with a letter, and use at most 64 lower-case letters, digits, \"-\" \
                        and \"_\"",
            );
        }
        if name.len() + pointer.len() > Self::MAX_NAME_AND_POINTER_BYTES {
            return Err("is too long: the name and the JSON pointer may have at most 256 bytes together");
        }
        if !is_pointer(pointer) {
            return Err(
                "has an invalid path: use a JSON pointer, such as \"/org_id\" or \"/realm_access/roles\". Within the \
                 name of a claim, write \"~1\" for \"/\" and \"~0\" for \"~\" (RFC 6901)",
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_pointers_are_checked() {
        assert_eq!(ClaimNames::parse("tenant=/org_id"), Ok(("tenant", "/org_id")));
        assert_eq!(ClaimNames::parse("a=/x=y, z"), Ok(("a", "/x=y, z")));
        assert_eq!(
            ClaimNames::parse("a-1_b=/https:~1~1x.test~1~0"),
            Ok(("a-1_b", "/https:~1~1x.test~1~0"))
        );
        for (text, part) in [
            ("tenant", "no \"=\""),
            ("=/org_id", "invalid name"),
            ("Tenant=/org_id", "lower-case"),
            ("1st=/org_id", "begin with a letter"),
            ("ten ant=/org_id", "invalid name"),
            ("tenant=org_id", "JSON pointer"),
            ("tenant=", "JSON pointer"),
            ("tenant=/a~2", "~1"),
            (&format!("{}=/x", "a".repeat(65)), "invalid name"),
            (&format!("a=/{}", "x".repeat(255)), "too long"),
        ] {
            let problem = ClaimNames::parse(text).unwrap_err();
            assert!(problem.contains(part), "{text}: {problem}");
        }
    }
}
