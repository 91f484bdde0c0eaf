//! A token is revoked exactly if a stored revocation matches it. Checked against a model that compares the raw values.

use core::cell::Cell;
use std::string::String;
use std::vec;

use super::*;
use crate::crypto::claim_value;
use crate::statement::{ClaimLocation, Extension};

/// One value that a token may have: at most one of each kind but for claims, which are lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Value {
    Session(u8),
    Subject(u8),
    Client(u8),
    Claim(&'static str, u8),
}

impl Value {
    fn kind(self) -> ScopeKind {
        match self {
            Self::Session(_) => ScopeKind::Session,
            Self::Subject(_) => ScopeKind::Subject,
            Self::Client(_) => ScopeKind::Client,
            Self::Claim(..) => ScopeKind::Claim,
        }
    }

    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Session(n) | Self::Subject(n) | Self::Client(n) => vec![n],
            Self::Claim(pointer, n) => claim_value(pointer, &n.to_string()),
        }
    }

    fn scope(self, namer: &Namer, issuer: &str) -> ScopeId {
        namer.scope(self.kind(), issuer, &self.bytes())
    }
}

#[derive(Debug, Clone)]
struct Token {
    issuer: &'static str,
    iat: Option<Unix>,
    values: Vec<Value>,
}

#[derive(Debug, Clone)]
struct ModelRevocation {
    issuer: &'static str,
    scope: Value,
    /// Whether a token must have the value, or must not.
    other: Option<(bool, Value)>,
    not_before: Unix,
}

impl ModelRevocation {
    fn matches(&self, token: &Token) -> bool {
        let other = self
            .other
            .is_none_or(|(only, value)| token.values.contains(&value) == only);
        let covered = token.iat.is_none_or(|iat| iat <= self.not_before);
        self.issuer == token.issuer && token.values.contains(&self.scope) && other && covered
    }

    fn revocation(&self, namer: &Namer) -> Revocation {
        let place = |value: Value| match value {
            Value::Claim(pointer, _) => Some(ClaimLocation {
                issuer: namer.scope(ScopeKind::Issuer, self.issuer, b""),
                pointer: pointer.to_string(),
            }),
            _ => None,
        };
        let only = self.other.and_then(|(only, value)| only.then_some(value));
        let extension = Extension {
            claims: [Some(self.scope), only]
                .into_iter()
                .flatten()
                .filter_map(place)
                .collect(),
            condition: only.map(Value::kind),
        };
        let condition = |(only, value): (bool, Value)| match only {
            true => Condition::Only(value.scope(namer, self.issuer)),
            false => Condition::Except(value.scope(namer, self.issuer)),
        };
        Revocation {
            key: RevocationKey {
                scope: self.scope.scope(namer, self.issuer),
                condition: self.other.map_or(Condition::None, condition),
            },
            kind: self.scope.kind(),
            not_before: self.not_before,
            expires: 1_008_000,
            note: Note::default(),
            extension: (extension != Extension::default()).then(|| extension.into()),
        }
    }
}

fn any_issuer() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["one", "two"])
}

fn any_value() -> impl Strategy<Value = Value> {
    let claims = prop::sample::select(vec!["/org", "/groups"]);
    prop_oneof![
        (0..2_u8).prop_map(Value::Session),
        (0..2_u8).prop_map(Value::Subject),
        (0..2_u8).prop_map(Value::Client),
        (claims, 0..3_u8).prop_map(|(pointer, n)| Value::Claim(pointer, n)),
    ]
}

prop_compose! {
    fn any_token()(issuer in any_issuer(), iat in prop::option::of(0..4_u64), found in prop::collection::vec(any_value(), 0..6)) -> Token {
        let mut values: Vec<Value> = Vec::new();
        for value in found {
            let is_list = value.kind() == ScopeKind::Claim;
            if is_list || values.iter().all(|other| other.kind() != value.kind()) {
                values.push(value);
            }
        }
        Token { issuer, iat, values }
    }
}

prop_compose! {
    fn any_revocation()(
        issuer in any_issuer(),
        scope in any_value(),
        other in prop::option::of((any::<bool>(), any_value())),
        not_before in 0..4_u64,
    ) -> ModelRevocation {
        // Only a session or a token is ever spared.
        let other = other.filter(|(only, value)| *only || matches!(value, Value::Session(_)));
        ModelRevocation { issuer, scope, other, not_before }
    }
}

/// Checks a token. Returns whether it is invalid, and the places of its claims that were read.
fn is_revoked(revocations: &RevocationTable, namer: &Namer, token: &Token) -> (bool, Option<Vec<String>>) {
    let named = token.values.iter().filter(|value| value.kind() != ScopeKind::Claim);
    let named: Vec<_> = named.map(|value| (value.kind(), value.bytes())).collect();
    let named = named.iter().map(|(kind, bytes)| (*kind, bytes.as_slice()));
    let scopes = TokenScopes::new(namer, token.issuer, token.iat, named);
    let read = Cell::new(None);
    let matched = revocations.check_claims(&scopes, |places| {
        let before = read.replace(Some(places.iter().map(ToString::to_string).collect()));
        assert_eq!(before, None, "claims are read once");
        let claims = token.values.iter();
        let claims = claims.filter(|value| matches!(value, Value::Claim(pointer, _) if places.contains(pointer)));
        claims.map(|value| value.scope(namer, token.issuer)).collect()
    });
    (matched.is_some(), read.into_inner())
}

proptest! {
    #[test]
    fn a_token_is_revoked_exactly_if_an_unexpired_revocation_matches(
        revoked in prop::collection::vec(any_revocation(), 0..6),
        tokens in prop::collection::vec(any_token(), 1..12),
    ) {
        let namer = namer();
        let mut revocations = RevocationTable::new(100);
        for revoked in &revoked {
            revocations.apply(NOW, revoked.revocation(&namer), None, &namer);
        }
        for token in &tokens {
            let expected = revoked.iter().any(|revoked| revoked.matches(token));
            let (is_match, read) = is_revoked(&revocations, &namer, token);
            prop_assert_eq!(is_match, expected, "{:?}", token);
            let needs = |revoked: &ModelRevocation| {
                let scope = revoked.scope.kind() == ScopeKind::Claim;
                let other = revoked.other.is_some_and(|(_, value)| value.kind() == ScopeKind::Claim);
                revoked.issuer == token.issuer && (scope || (other && token.values.contains(&revoked.scope)))
            };
            prop_assert!(read.is_none() || revoked.iter().any(needs), "claims were read without need");
        }
        // The table returns each revocation unchanged, and names its claims until the revocation is removed.
        for revoked in &revoked {
            let revocation = revoked.revocation(&namer);
            prop_assert!(revocations.covers(&revocation));
            prop_assert!(revocations.of_scope(revocation.key.scope).any(|held| held.key == revocation.key && held.extension == revocation.extension));
        }
        let later = Now { boot: NOW.boot.plus(MAX_LIFETIME + GRACE), wall: NOW.wall + 1_000_000 };
        revocations.remove_expired(later, &namer);
        prop_assert!(revocations.is_empty());
        for issuer in ["one", "two"] {
            prop_assert!(revocations.claims_of(namer.scope(ScopeKind::Issuer, issuer, b"")).is_empty());
        }
        for token in &tokens {
            prop_assert_eq!(is_revoked(&revocations, &namer, token), (false, None));
        }
    }
}
