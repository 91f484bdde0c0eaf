//! Chooses one token from a request that has several.
//!
//! A browser may have two cookies with the same name: one for the site, and one for a path or a parent domain. Often
//! one is expired or belongs to another application. Signing in again does not remove it, so it must be tolerated.

use authmesh_core::{Fault, Verdict, Verification, VerifyError};

use super::places::cookies;
use super::{CredentialError, Place, Token, TokenSource, find_outside_cookies};
use crate::head::RequestHead;

/// A request with more tokens than this is rejected without verifying any.
const MAX_TOKENS: usize = 4;

/// The conflicting tokens of a request for which [`find_presented`](super::find_presented) returned an error. Verify
/// all of them, then let [`ConflictingTokens::decide`] choose.
#[derive(Debug, Clone)]
pub struct ConflictingTokens<'a> {
    /// The error to return if no token can be chosen.
    conflict: CredentialError,
    /// A token from outside the cookies comes first.
    tokens: Vec<(Token<'a>, Place)>,
}

impl<'a> ConflictingTokens<'a> {
    /// The tokens that caused a conflict.
    ///
    /// # Errors
    /// Returns `conflict` itself if no cookie is involved, or if there are more than 4 tokens.
    pub fn of(
        head: &RequestHead<'a>,
        source: &TokenSource,
        conflict: CredentialError,
    ) -> Result<Self, CredentialError> {
        let (CredentialError::TwoCookies | CredentialError::TwoPlaces, Some(name)) = (conflict, &source.cookie) else {
            return Err(conflict);
        };
        let mut tokens: Vec<_> = find_outside_cookies(head.headers, head.uri.query(), source)?
            .into_iter()
            .collect();
        for cookie in cookies(head.headers, name) {
            if tokens.iter().all(|(token, _)| *token != cookie) {
                if tokens.len() == MAX_TOKENS {
                    return Err(conflict);
                }
                tokens.push((cookie, Place::Cookie));
            }
        }
        Ok(Self { conflict, tokens })
    }

    /// The tokens, each with its place in the request.
    #[must_use]
    pub fn tokens(&self) -> &[(Token<'a>, Place)] {
        &self.tokens
    }

    /// Chooses the token to use. `answers` has the verification results of [`ConflictingTokens::tokens`], in the same
    /// order.
    ///
    /// 1. A token that an outage kept from being verified is chosen first, so that its error is reported.
    /// 2. Otherwise the token from outside the cookies is chosen, valid or not.
    /// 3. Otherwise the valid cookie that expires last is chosen. If none is valid, an invalid one is chosen.
    ///
    /// # Errors
    /// If there are valid tokens of different users.
    pub fn decide(&self, answers: &[Result<Verification, VerifyError>]) -> Result<(Token<'a>, Place), CredentialError> {
        let results = || self.tokens.iter().copied().zip(answers);
        let first_failure = |predicate: fn(&VerifyError) -> bool| {
            results()
                .find(|(_, result)| result.as_ref().is_err_and(predicate))
                .map(|(token, _)| token)
        };

        // A token that could not be verified may be valid.
        if let Some(unverified_token) = first_failure(|error| error.fault() == Fault::Service) {
            return Ok(unverified_token);
        }

        let non_cookie = results().next().filter(|((_, place), _)| *place != Place::Cookie);
        if let Some((token, Err(_))) = non_cookie {
            return Ok(token);
        }

        let valid_tokens = || results().filter_map(|(token, result)| Some((token, &*result.as_ref().ok()?.verdict)));
        let Some((_, first_verdict)) = valid_tokens().next() else {
            let well_formed_token = first_failure(|error| !matches!(error, VerifyError::Malformed(_)));
            return well_formed_token.or(first_failure(|_| true)).ok_or(self.conflict);
        };
        if !valid_tokens().all(|(_, verdict)| is_same_user(first_verdict, verdict)) {
            return Err(self.conflict);
        }

        non_cookie
            .map(|(token, _)| token)
            .or_else(|| {
                valid_tokens()
                    .max_by_key(|(_, verdict)| verdict.expires_at())
                    .map(|(token, _)| token)
            })
            .ok_or(self.conflict)
    }
}

fn is_same_user(a: &Verdict, b: &Verdict) -> bool {
    a.subject().is_some() && (a.issuer(), a.subject()) == (b.issuer(), b.subject())
}
