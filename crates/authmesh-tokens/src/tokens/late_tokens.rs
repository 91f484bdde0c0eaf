//! Finds the revoked records that may have a token which is newer than the revocation's cutoff.

use authmesh_core::RevocationRequest;
use authmesh_proto::time::Unix;

use super::candidates::Selection;
use super::{RevocationTarget, Tokens};
use crate::error::Error;
use crate::new::DAY;
use crate::record::SESSION;
use crate::store::Row;

/// A repeated refresh issues tokens for up to two minutes without writing its row. The rest allows for clocks.
const MAX_ISSUE_AFTER_USE_SECS: Unix = 300;
/// `ended_at` is taken before the write waits for the cache and the database, and a token can be dated ahead.
const MAX_ISSUE_AFTER_END_SECS: Unix = 60;

/// The records of one kind that a sign-out has revoked.
pub(super) struct LateTokenSearch<'a> {
    pub(super) target: RevocationTarget<'a>,
    pub(super) kind: &'static str,
    pub(super) cutoff: Unix,
}

impl Tokens {
    /// For each search, the revocations by ID that cover those tokens. Reads the rows again, and includes those that
    /// other calls have ended, so that no refresh goes unnoticed.
    pub(super) async fn revocations_of_late_tokens(
        &self,
        searches: &[LateTokenSearch<'_>],
    ) -> Result<Vec<Vec<RevocationRequest>>, Error> {
        let selections: Vec<_> = searches.iter().map(|search| Selection::from(search.target)).collect();
        let mut lists = vec![Vec::new(); searches.len()];
        let mut after = None;
        loop {
            let page = self.read_candidates(&selections, after).await?;
            let now = self.now();
            for ((search, selection), list) in searches.iter().zip(&selections).zip(&mut lists) {
                let rows = page.rows.iter().filter(|row| {
                    row.kind == search.kind
                        && selection.contains(row)
                        && may_have_late_token(row, search.cutoff, now)
                        && self.record_revocation(row).is_some()
                });
                list.extend(rows.flat_map(|row| self.revocations_by_id(row.id, Some(search.kind))));
            }

            after = page.next;
            if after.is_none() {
                return Ok(lists);
            }
        }
    }
}

/// Whether the record is older than the cutoff, and may have a newer token that has not expired.
fn may_have_late_token(row: &Row, cutoff: Unix, now: Unix) -> bool {
    let live_until = row.ended_at.unwrap_or(now).min(row.expires_at);
    let mut last_issued_at = live_until.saturating_add(MAX_ISSUE_AFTER_END_SECS);
    // The use of an API key is recorded only once an hour.
    if row.kind == SESSION {
        let used_at = row.used_at.max(row.created_at);
        last_issued_at = last_issued_at.min(used_at.saturating_add(MAX_ISSUE_AFTER_USE_SECS));
    }
    row.created_at <= cutoff && cutoff < last_issued_at && now < last_issued_at.saturating_add(DAY.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::API_KEY;
    use crate::store::NEVER;
    use crate::value::TokenId;

    const CUTOFF: Unix = 1_800_000_000;
    const NOW: Unix = CUTOFF + 3600;

    fn row(kind: &str, used_at: Unix, ended_at: Unix) -> Row {
        Row {
            id: TokenId::lower_bound(0),
            owner: "alice".into(),
            kind: kind.into(),
            version: 1,
            created_at: CUTOFF - 9000,
            expires_at: NEVER,
            used_at,
            ended_at: Some(ended_at),
            secret: Vec::new(),
            data: "{}".into(),
        }
    }

    #[test]
    fn a_repeated_refresh_counts_although_it_was_not_written() {
        assert!(may_have_late_token(&row(SESSION, CUTOFF - 119, NOW), CUTOFF, NOW));
    }

    #[test]
    fn an_idle_session_has_no_late_token() {
        assert!(!may_have_late_token(&row(SESSION, CUTOFF - 300, NOW), CUTOFF, NOW));
    }

    #[test]
    fn an_api_key_counts_even_without_a_recorded_use() {
        assert!(may_have_late_token(&row(API_KEY, 0, NOW), CUTOFF, NOW));
    }

    #[test]
    fn a_record_that_ended_well_before_the_cutoff_has_no_late_token() {
        assert!(!may_have_late_token(&row(API_KEY, 0, CUTOFF - 60), CUTOFF, NOW));
    }

    #[test]
    fn a_newer_record_is_not_covered() {
        let newer = Row {
            created_at: CUTOFF + 1,
            ..row(SESSION, NOW, NOW)
        };
        assert!(!may_have_late_token(&newer, CUTOFF, NOW));
    }

    #[test]
    fn late_tokens_expire_within_a_day() {
        let much_later = NOW + 2 * DAY.as_secs();
        assert!(!may_have_late_token(&row(SESSION, NOW, NOW), CUTOFF, much_later));
    }
}
