//! Simulated bearer tokens and their revocations.

use std::sync::Arc;

use authmesh_proto::crypto::{ScopeKind, claim_value};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::revocations::{RevocationTable, TokenScopes};
use authmesh_proto::statement::{ClaimLocation, Condition, Extension, Note, Revocation, RevocationKey};
use authmesh_proto::time::Unix;

use crate::names::{self, ISSUER, namer};
use crate::rules::{Defect, EnabledRules};

pub(crate) const LIFETIME_HOURS: u16 = 24;

/// The JSON pointer of the organization claim, which every token has.
const ORG_POINTER: &str = "/org";
const CLIENTS: u64 = 2;
const ORGS: u64 = 3;

/// A token, as a node sees it.
#[derive(Debug)]
pub struct Bearer {
    scopes: TokenScopes,
    org: ScopeId,
}

fn client(number: u64) -> ScopeId {
    namer().scope(ScopeKind::Client, ISSUER, &client_id(number))
}

fn client_id(number: u64) -> [u8; 1] {
    [(number % CLIENTS) as u8]
}

fn org(number: u64) -> ScopeId {
    let value = claim_value(ORG_POINTER, &(number % ORGS).to_string());
    namer().scope(ScopeKind::Claim, ISSUER, &value)
}

impl Bearer {
    /// A token of the subject and the session with these numbers. Its client and organization are derived from `iat`.
    #[must_use]
    pub(crate) fn new(subject: usize, session: usize, iat: Unix) -> Self {
        let subject_name = format!("u{subject}");
        let session_name = format!("u{subject}/{session}");
        let values = [
            (ScopeKind::Subject, subject_name.as_bytes()),
            (ScopeKind::Session, session_name.as_bytes()),
            (ScopeKind::Client, &client_id(iat)),
        ];
        Self {
            scopes: TokenScopes::new(namer(), ISSUER, Some(iat), values),
            org: org(iat),
        }
    }

    pub(crate) fn all_scopes(&self) -> impl Iterator<Item = ScopeId> + '_ {
        self.scopes.iter().map(|(_, scope)| scope).chain([self.org])
    }

    pub(crate) fn is_revoked(&self, revocations: &RevocationTable, rules: EnabledRules) -> bool {
        if rules.has_defect(Defect::ConditionsIgnored) {
            let covers = |scope_revocation: Revocation| self.scopes.issued_at() <= Some(scope_revocation.not_before);
            let mut scopes = self.scopes.iter();
            return scopes.any(|(_, scope)| revocations.of_scope(scope).any(covers));
        }
        let claims = |paths: &[&str]| match paths.contains(&ORG_POINTER) && !rules.has_defect(Defect::ClaimsUnread) {
            true => vec![self.org],
            false => Vec::new(),
        };
        revocations.check_claims(&self.scopes, claims).is_some()
    }
}

/// Builds a revocation of the tokens that were issued up to the wall-clock time `wall`.
///
/// `target` 0 revokes the subject, 1 the subject except the session, and 2 only the session. `variant` is a running
/// number that mixes in rarer forms. `variant / 8` selects a client or an organization, and `variant % 8` the form:
/// - 1: targets 0 and 2 revoke only the tokens of that client.
/// - 3: the whole organization is revoked, whatever the target.
/// - 5: targets 0 and 2 revoke only the tokens of that organization.
pub(crate) fn revocation(
    variant: u64,
    subject: usize,
    session: usize,
    target: u64,
    wall: Unix,
    expires: Unix,
) -> Revocation {
    let (scope, condition, kind) = match (variant % 8, target) {
        (3, _) => (org(variant / 8), Condition::None, ScopeKind::Claim),
        (_, 0) => (names::subject_scope(subject), Condition::None, ScopeKind::Subject),
        (_, 1) => {
            let except = Condition::Except(names::session_scope(subject, session));
            (names::subject_scope(subject), except, ScopeKind::Subject)
        }
        _ => (
            names::session_scope(subject, session),
            Condition::None,
            ScopeKind::Session,
        ),
    };
    let (condition, only_kind) = match (variant % 8, condition) {
        (1, Condition::None) => (Condition::Only(client(variant / 8)), Some(ScopeKind::Client)),
        (5, Condition::None) => (Condition::Only(org(variant / 8)), Some(ScopeKind::Claim)),
        _ => (condition, None),
    };
    // A revocation that involves a claim must tell nodes where to find that claim in a token.
    let place = ClaimLocation {
        issuer: namer().scope(ScopeKind::Issuer, ISSUER, b""),
        pointer: ORG_POINTER.into(),
    };
    let has_claim = kind == ScopeKind::Claim || only_kind == Some(ScopeKind::Claim);
    let extension = Extension {
        claims: Vec::from_iter(has_claim.then_some(place)),
        condition: only_kind,
    };
    Revocation {
        key: RevocationKey { scope, condition },
        extension: (extension != Extension::default()).then(|| Arc::new(extension)),
        ..scope_revocation(scope, kind, wall, wall, expires)
    }
}

/// Builds a revocation of the scope's tokens that were issued up to `not_before`.
pub(crate) fn scope_revocation(
    scope: ScopeId,
    kind: ScopeKind,
    not_before: Unix,
    created_at: Unix,
    expires: Unix,
) -> Revocation {
    Revocation {
        key: RevocationKey::from(scope),
        kind,
        not_before,
        expires,
        note: Note {
            at: created_at,
            ..Note::default()
        },
        extension: None,
    }
}
