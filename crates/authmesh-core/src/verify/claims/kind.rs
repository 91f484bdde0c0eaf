//! Tells an application's access tokens from its refresh tokens, which it often signs with the same key.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::base::error::VerifyError;
use crate::verify::policy::{ClaimRule, Rules};

/// What a token is presented as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Access,
    Refresh,
}

impl TokenKind {
    /// Applies the claim rules for this kind. A token that meets the rules of both kinds passes as neither.
    pub(super) fn check(self, rules: &Rules, claims: &Map<String, Value>) -> Result<(), VerifyError> {
        let as_access = if rules.own.is_some() && calls_itself_refresh_token(claims) {
            Err(VerifyError::WrongType)
        } else {
            check_all(&rules.claim_rules, claims)
        };
        let as_refresh = match &rules.own {
            Some(own) if !own.refresh_rules.is_empty() => check_all(&own.refresh_rules, claims),
            _ => Err(VerifyError::WrongType),
        };

        match (self, as_access, as_refresh) {
            (Self::Access, _, Ok(())) | (Self::Refresh, Ok(()), _) => Err(VerifyError::WrongType),
            (Self::Access, result, _) | (Self::Refresh, _, result) => result,
        }
    }
}

fn calls_itself_refresh_token(claims: &Map<String, Value>) -> bool {
    ["type", "token_type"]
        .iter()
        .filter_map(|name| claims.get(*name)?.as_str())
        .any(|kind| kind.eq_ignore_ascii_case("refresh") || kind.eq_ignore_ascii_case("refresh_token"))
}

fn check_all(rules: &BTreeSet<String>, claims: &Map<String, Value>) -> Result<(), VerifyError> {
    rules.iter().try_for_each(|rule| {
        // A node has checked the syntax at its start, but an offline check has not.
        let rule = ClaimRule::parse(rule).map_err(|_| VerifyError::Unsupported("a claim rule is invalid"))?;
        rule.check(claims)
    })
}
