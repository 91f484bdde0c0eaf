//! Limits the revocations that one user can cause by logging in and out all the time, by collapsing them into one.
//!
//! The node counts its active revocations of single tokens per subject. After [`MAX_REVOKED_TOKENS_PER_SUBJECT`] of
//! them, and once the table is a quarter full, the next one revokes the subject instead. It does so up to the newest
//! `iat` of those tokens, so that later tokens stay valid. Only tokens that were verified here count, since a `sid` or
//! a `jti` alone does not identify the subject.
//!
//! Revocations are never evicted, so one user could otherwise fill the table. Each node has its own counters, which use
//! at most 10 MB. A shared count would need the subject in every revocation. That would make each a quarter larger, and
//! let anyone with the cluster's keys link sessions to subjects.

use std::collections::BTreeMap;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::time::Unix;
use parking_lot::Mutex;

use super::Revoker;
use crate::base::limits::MAX_REVOKED_TOKENS_PER_SUBJECT;

/// Beyond this limit, the node stops counting for the subject with the fewest revoked tokens.
const MAX_SUBJECTS: usize = 4096;

/// The suffix of the issuer name under which `authmesh-tokens` issues API keys.
pub const API_KEYS_SUFFIX: &str = "/api-keys";

/// A made-up session hash that counts as a session of every token record (a session or API key in the database), but of
/// no access token. A collapsed revocation exempts this session, so it covers the subject's access tokens and spares
/// the records. The caller asked to revoke one token, not to sign the user out.
pub(super) const TOKEN_RECORDS_SCOPE: ScopeId = ScopeId([0xff; 16]);

/// The subject and `iat` of a verified token, for collapsing its revocation into a revocation of the subject.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TokenSubject {
    pub(crate) subject: ScopeId,
    pub(crate) issued_at: Unix,
}

impl Revoker {
    /// `None` if the revocation of this token must never be replaced by a revocation of its subject.
    pub(super) fn collapsible_subject(
        &self,
        issuer: &str,
        subject: Option<&str>,
        issued_at: Option<Unix>,
    ) -> Option<TokenSubject> {
        // A subject's revocation would cover even future tokens without `iat`. An API key outlives any revocation, so
        // its revocation has to identify its record in the database.
        if self.verifier.load().accepts_without_issued_at(issuer) || issuer.ends_with(API_KEYS_SUFFIX) {
            return None;
        }
        Some(TokenSubject {
            subject: self
                .node()
                .codec
                .namer
                .scope(ScopeKind::Subject, issuer, subject?.as_bytes()),
            issued_at: issued_at?,
        })
    }

    /// A collapse signs out the user's other devices, which only a table that is filling up justifies.
    pub(super) fn may_collapse(&self) -> bool {
        let table = self.node().revocations();
        table.revocation_count() >= table.cap() / 4
    }
}

#[derive(Debug, Clone, Copy)]
struct RevokedToken {
    issued_at: Unix,
    /// When the token's revocation expires.
    expires: Unix,
}

/// The tokens that this node has revoked: by the keyed hash of the subject, then by that of the token.
#[derive(Debug, Default)]
pub(crate) struct SubjectCounts(Mutex<BTreeMap<ScopeId, BTreeMap<ScopeId, RevokedToken>>>);

impl SubjectCounts {
    /// Counts a token whose revocation lives until `expires`. If the subject has too many, returns the `iat` up to
    /// which all of the subject's tokens should be revoked instead.
    pub(super) fn add_token(&self, now: Unix, token: ScopeId, owner: TokenSubject, expires: Unix) -> Option<Unix> {
        let mut subjects = self.0.lock();
        if subjects.len() >= MAX_SUBJECTS && !subjects.contains_key(&owner.subject) {
            make_room(&mut subjects, now);
        }
        let tokens = subjects.entry(owner.subject).or_default();
        tokens.retain(|_, token| now < token.expires);
        if tokens.len() < MAX_REVOKED_TOKENS_PER_SUBJECT || tokens.contains_key(&token) {
            let issued_at = owner.issued_at;
            tokens.insert(token, RevokedToken { issued_at, expires });
            return None;
        }
        let newest = tokens.values().map(|token| token.issued_at).max();
        newest.map(|newest| newest.max(owner.issued_at))
    }
}

fn make_room(subjects: &mut BTreeMap<ScopeId, BTreeMap<ScopeId, RevokedToken>>, now: Unix) {
    subjects.retain(|_, tokens| tokens.values().any(|token| now < token.expires));
    let smallest_entry = subjects.iter().min_by_key(|(_, tokens)| tokens.len());
    if subjects.len() >= MAX_SUBJECTS
        && let Some((subject, _)) = smallest_entry
    {
        let subject = *subject;
        subjects.remove(&subject);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const NOW: Unix = 1_800_000_000;

    fn id(n: usize) -> ScopeId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&(n as u64).to_be_bytes());
        ScopeId(id)
    }

    fn owner(subject: usize, issued_at: Unix) -> TokenSubject {
        TokenSubject {
            subject: id(subject),
            issued_at,
        }
    }

    /// Adds a token that expires in an hour.
    fn add(subjects: &SubjectCounts, token: usize, owner: TokenSubject) -> Option<Unix> {
        subjects.add_token(NOW, id(token), owner, NOW + 3600)
    }

    #[test]
    fn the_65th_token_revocation_revokes_the_subject_up_to_the_newest_token() {
        let subjects = SubjectCounts::default();
        for n in 0..MAX_REVOKED_TOKENS_PER_SUBJECT {
            let issued_at = NOW - 1000 + n as Unix;
            assert_eq!(add(&subjects, n, owner(1, issued_at)), None);
        }
        // The same token again, and one of another subject.
        assert_eq!(add(&subjects, 0, owner(1, NOW - 1000)), None);
        assert_eq!(add(&subjects, 900, owner(2, NOW)), None);
        let newest = NOW - 1000 + 63;
        assert_eq!(add(&subjects, 901, owner(1, NOW - 5000)), Some(newest));
        assert_eq!(add(&subjects, 902, owner(1, NOW - 1)), Some(NOW - 1));
        // Tokens that the revocation of the subject covers have none of their own.
        assert_eq!(add(&subjects, 903, owner(1, NOW - 5000)), Some(newest));
    }

    #[test]
    fn expired_revocations_neither_count_nor_extend_the_cutoff() {
        let subjects = SubjectCounts::default();
        for n in 0..MAX_REVOKED_TOKENS_PER_SUBJECT {
            let (issued_at, expires) = if n == 0 {
                (NOW, NOW + 10)
            } else {
                (NOW - 100, NOW + 3600)
            };
            subjects.add_token(NOW, id(n), owner(1, issued_at), expires);
        }
        let later = NOW + 10;
        assert_eq!(subjects.add_token(later, id(100), owner(1, NOW - 50), NOW + 3600), None);
        assert_eq!(
            subjects.add_token(later, id(101), owner(1, NOW - 60), NOW + 3600),
            Some(NOW - 50)
        );
    }

    #[test]
    fn subject_counts_are_bounded_and_keep_the_busiest() {
        let subjects = SubjectCounts::default();
        for n in 0..MAX_REVOKED_TOKENS_PER_SUBJECT {
            add(&subjects, n, owner(0, NOW));
        }
        for subject in 1..MAX_SUBJECTS + 100 {
            add(&subjects, 1000 + subject, owner(subject, NOW));
        }
        assert_eq!(subjects.0.lock().len(), MAX_SUBJECTS);
        assert_eq!(add(&subjects, 999, owner(0, NOW)), Some(NOW));
    }
}
