//! Confirms that terminated sessions stay terminated.
//!
//! A refresh in flight can restore a session that Keycloak has just deleted. No list has such a *survivor*, so only
//! another deletion by its ID finds it.
//!
//! This was observed with Keycloak 26.7.3. A follow-up revocation would not help: it would revoke every user's next
//! sign-in, and leave the session alive. Requests that replace the preset's are sent only once, because they may always
//! report success.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::time::{Duration, SystemTime};

use authmesh_core::ports::UpstreamError;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::list::Sessions;
use super::{SignOut, SignOutOutcome};
use crate::failure::response_error;

/// How many more times a session is deleted before the sign-out fails.
const MAX_REPETITIONS: usize = 5;
/// The time for a refresh in flight to finish, so that the next deletion and the next revocation cover it.
const REFRESH_WAIT: Duration = Duration::from_millis(500);
/// A session that was refreshed this recently may be refreshing again.
const BUSY_WINDOW: Duration = Duration::from_secs(5);
/// Bounds the requests for a user with very many sessions. Busy sessions do not count.
const MAX_IDLE_SESSIONS: usize = 16;
const MAX_UNCONFIRMED_SESSIONS: usize = 4096;

/// The users and IDs of sessions that may have survived, oldest first. Without them, repeating a failed sign-out would
/// list no session, and report success.
#[derive(Default)]
pub(super) struct UnconfirmedSessions(Mutex<VecDeque<(String, String)>>);

impl UnconfirmedSessions {
    /// Returns these sessions together with the user's earlier ones.
    fn add(&self, subject: &str, mut sessions: BTreeSet<String>) -> BTreeSet<String> {
        let mut entries = self.0.lock();
        sessions.extend(
            entries
                .iter()
                .filter(|(user, _)| user == subject)
                .map(|(_, id)| id.clone()),
        );
        entries.retain(|(user, _)| user != subject);
        entries.extend(sessions.iter().map(|id| (subject.to_owned(), id.clone())));

        let excess = entries.len().saturating_sub(MAX_UNCONFIRMED_SESSIONS);
        entries.drain(..excess);
        sessions
    }

    fn remove(&self, session: &str) {
        self.0.lock().retain(|(_, id)| id != session);
    }
}

impl fmt::Debug for UnconfirmedSessions {
    // Omits the IDs, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnconfirmedSessions").finish_non_exhaustive()
    }
}

impl SignOut {
    /// Terminates the survivors among a user's sessions that were just `terminated`.
    pub(super) async fn terminate_survivors(
        &self,
        subject: &str,
        terminated: Sessions,
        kept_session: Option<&str>,
    ) -> Result<(), UpstreamError> {
        if !self.sessions_can_return {
            return Ok(());
        }

        let (recently_refreshed, mut idle): (Vec<_>, Vec<_>) = terminated
            .into_iter()
            .partition(|(_, refreshed_at)| refreshed_at.is_some_and(is_recent));
        idle.sort_by_key(|(_, refreshed_at)| Reverse(*refreshed_at));
        idle.truncate(MAX_IDLE_SESSIONS);

        let ids = recently_refreshed.iter().chain(&idle).map(|(id, _)| id.clone());
        let mut sessions = self.unconfirmed.add(subject, ids.collect());
        sessions.retain(|id| Some(id.as_str()) != kept_session);

        if !recently_refreshed.is_empty() {
            sleep(REFRESH_WAIT).await;
        }
        self.delete_until_gone(sessions).await
    }

    pub(super) async fn delete_until_gone(&self, mut sessions: BTreeSet<String>) -> Result<(), UpstreamError> {
        for repetition in 0..MAX_REPETITIONS {
            if repetition > 0 {
                sleep(REFRESH_WAIT).await;
            }
            for session in std::mem::take(&mut sessions) {
                if self.delete_session(&session).await? == SignOutOutcome::Unknown {
                    self.unconfirmed.remove(&session);
                } else {
                    sessions.insert(session);
                }
            }
            if sessions.is_empty() {
                return Ok(());
            }
        }
        Err(response_error(format!(
            "a session returned after each of {MAX_REPETITIONS} deletions, and may still get tokens: disable the \
             account at the provider"
        )))
    }
}

/// The provider's clock may be ahead.
fn is_recent(time: SystemTime) -> bool {
    time.elapsed().unwrap_or_default() < BUSY_WINDOW
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_unconfirmed_session_is_forgotten() {
        let sessions = UnconfirmedSessions::default();
        sessions.add("ann", ["phone".to_owned()].into());
        sessions.add("ben", (0..MAX_UNCONFIRMED_SESSIONS).map(|id| id.to_string()).collect());
        assert!(sessions.add("ann", BTreeSet::new()).is_empty());
        assert_eq!(sessions.add("ben", BTreeSet::new()).len(), MAX_UNCONFIRMED_SESSIONS);
    }
}
