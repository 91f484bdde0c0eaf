//! Chooses the time of a new token, so that no earlier revocation covers it.
//!
//! A revocation covers its whole second, and more if another clock is ahead. A caller that can wait does so first,
//! because some JWT libraries reject a future `iat`. The clock that set the cutoff passes it meanwhile, so the next
//! sign-out at any node covers the new token.

use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};

use super::Tokens;
use super::revoked::session_claims;
use crate::access::Access;
use crate::error::Error;
use crate::record::{API_KEY, SESSION};
use crate::signing::Claims;
use crate::store::Row;

pub(super) const MAX_CUTOFF_WAIT: Duration = Duration::from_secs(2);
/// How far an `iat` may be ahead: the leeway of the verifying node, less 5 s for that node's clock.
pub(super) const MAX_LEAD_SECS: Unix = 25;
/// The same for a caller that has not waited. Each such token moves the issuer's next cutoff, so leads would add up.
pub(super) const MAX_IMMEDIATE_LEAD_SECS: Unix = 1;
const MAX_WAIT_FOR_SIGN: Duration = Duration::from_secs(5);
/// The clock counts whole seconds, so it cannot tell when the next one begins.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

fn still_revoked() -> Error {
    Error::unavailable("a recent revocation would cover the new token: try again, and check the clocks if this lasts")
}

impl Tokens {
    /// The `iat` for these claims, without waiting.
    pub(super) fn issue_time(&self, claims: &Claims, max_lead: Unix) -> Result<Unix, Error> {
        // A session's token keeps the time of its refresh, or it would escape a revocation since then.
        let (earliest, max_lead) = claims.issued_at().map_or_else(|| (self.now(), max_lead), |at| (at, 0));
        (earliest..=earliest + max_lead)
            .find(|at| !self.is_revoked_at(claims, *at))
            .filter(|at| *at == earliest || self.0.mesh.reserve_issue_time(self.issuer(), *at))
            .ok_or_else(still_revoked)
    }

    /// The time at which this record is created or refreshed: `now`, unless a revocation covers that second.
    pub(super) async fn record_time(
        &self,
        row: &Row,
        access: Option<&Access>,
        now: Unix,
        deadline: Instant,
    ) -> Result<Unix, Error> {
        match &*row.kind {
            SESSION => {
                let claims = session_claims(row, access);
                if !self.is_revoked_at(&claims, now) {
                    return Ok(now);
                }
                self.wait_while(deadline, |at| self.is_revoked_at(&claims, at)).await;
                self.issue_time(&claims, MAX_LEAD_SECS)
            }
            // A key cannot be dated ahead, because its `iat` is the time of each lookup.
            API_KEY => self
                .wait_while(deadline, |at| self.key_revocation(row, at).is_some())
                .await
                .ok_or_else(still_revoked),
            _ => self
                .wait_while(deadline, |at| self.link_revocation(&row.owner, at).is_some())
                .await
                .ok_or_else(still_revoked),
        }
    }

    /// Waits on behalf of [`Tokens::sign`], which cannot.
    pub(super) async fn wait_for_sign(&self, owner: &str) {
        let claims = Claims::new(owner, "");
        self.wait_while(Instant::now() + MAX_WAIT_FOR_SIGN, |at| self.is_revoked_at(&claims, at))
            .await;
    }

    /// Returns the time once no revocation covers it, or `None` at the deadline.
    pub(super) async fn wait_while(&self, deadline: Instant, is_revoked: impl Fn(Unix) -> bool) -> Option<Unix> {
        loop {
            let now = self.now();
            if !is_revoked(now) {
                return Some(now);
            }
            if Instant::now() >= deadline {
                return None;
            }
            sleep(CLOCK_POLL_INTERVAL).await;
        }
    }

    pub(super) fn is_revoked_at(&self, claims: &Claims, issued_at: Unix) -> bool {
        let claims = Json::from(claims.constant_claims(self.issuer()));
        let ids: Vec<_> = [
            (ScopeKind::Session, "sid"),
            (ScopeKind::Subject, "sub"),
            (ScopeKind::Client, "client_id"),
        ]
        .into_iter()
        .filter_map(|(kind, name)| Some((kind, claims[name].as_str()?.as_bytes())))
        .collect();

        self.0
            .mesh
            .covers_token(self.issuer(), issued_at, &ids, &|| claims.to_string().into_bytes())
    }
}
