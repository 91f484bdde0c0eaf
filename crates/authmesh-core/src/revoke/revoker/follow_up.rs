//! Follow-up revocations, which repeat a revocation later, to also cover the tokens that were issued in between.
//!
//! A follow-up must happen even if the node that planned it has stopped. The plan is therefore stored as a reminder,
//! whose made-up scope matches no token. Nodes commit, distribute and save a reminder like any revocation, and every
//! node executes the reminders that are due.
//!
//! One revocation with a future `not_before` would keep the user from signing in until then. A file would not help if
//! the node never returns.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::clocks::MAX_SKEW_SECS;
use authmesh_proto::crypto::{Namer, ScopeKind};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::revocations::RevocationTable;
use authmesh_proto::statement::{Condition, Note, Revocation, RevocationKey, StatementBody};
use authmesh_proto::time::{Now, Unix};
use tokio::time::{Instant, sleep};

use super::RevocationId;
use super::bulk::{MAX_BATCH_SIZE, MAX_UNCOMMITTED};
use crate::base::error::RevokeError;
use crate::cluster::node::{Admission, Node};

/// Takes the place of the issuer in the scopes of reminders. Also the author (`by`) of every reminder.
const REMINDER_NAME: &str = "authmesh:follow-up";
/// Other nodes reject a revocation whose cutoff is further in the future than this.
const MAX_DELAY: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a scan, as a multiple of the scan's duration. It bounds the CPU time if there are many reminders.
const SCAN_PAUSE_FACTOR: u32 = 50;

/// The 256 scopes under which reminders are stored, sorted. The table searches the entries of a scope linearly, so
/// storing all reminders under one scope would be slow.
#[derive(Debug, Clone)]
pub(crate) struct Reminders(Arc<[ScopeId; 256]>);

impl Reminders {
    pub(super) fn new(namer: &Namer) -> Self {
        let mut scopes = std::array::from_fn(|index| namer.scope(ScopeKind::Subject, REMINDER_NAME, &[index as u8]));
        scopes.sort_unstable();
        Self(Arc::new(scopes))
    }

    pub(super) fn has_scope(&self, scope: ScopeId) -> bool {
        self.0.binary_search(&scope).is_ok()
    }

    /// The reminder to repeat `revocation` after `delay`. Its `not_before` is the due time, and its `why` holds the ID
    /// of the revocation.
    pub(super) fn build(&self, node: &Node, revocation: &Revocation, delay: Duration) -> Revocation {
        let now = Now {
            wall: revocation.note.at,
            ..node.now()
        };
        let due = revocation
            .not_before
            .saturating_add(delay.as_secs())
            .min(now.wall.saturating_add(MAX_DELAY.as_secs()));

        // Nodes execute a reminder by their own time. For an issuer that is ahead of it, that would be too late, so the
        // follow-up takes the place of its reminder.
        if now.wall > node.now().wall.saturating_add(MAX_SKEW_SECS) {
            return Revocation {
                not_before: due,
                expires: node.revocation_expires(now, due),
                ..revocation.clone()
            };
        }

        let id = RevocationId::from_revocation(revocation).to_string();
        // `Except` normally spares one session. Here its made-up hash only makes the table key unique. The hash
        // includes the due time, because a later reminder with the same key would replace this one, and so postpone it.
        let namer = &node.codec.namer;
        let hash = namer.scope(ScopeKind::Session, REMINDER_NAME, format!("{id} {due}").as_bytes());
        Revocation {
            key: RevocationKey {
                scope: self.0[usize::from(hash.0[0])],
                condition: Condition::Except(hash),
            },
            kind: ScopeKind::Subject,
            not_before: due,
            expires: node.revocation_expires(now, due),
            note: Note {
                at: now.wall,
                by: REMINDER_NAME.to_owned(),
                why: id,
            },
            extension: None,
        }
    }

    /// Executes the reminders of all nodes when they are due, until this node shuts down.
    pub(crate) async fn keep_executing(self, node: Arc<Node>) {
        let mut scanned_revision = 0;
        let mut next_due = Unix::MAX;
        let mut pause = POLL_INTERVAL;
        let mut was_failing = false;
        loop {
            tokio::select! {
                () = node.tasks.shutdown.cancelled() => return,
                () = sleep(pause) => {}
            }

            // The revision counts the table's changes. Read it first, so that a reminder that arrives during the scan
            // triggers another scan.
            let revision = node.revocations().revision();
            let now = node.now().wall;
            if revision == scanned_revision && now < next_due {
                pause = POLL_INTERVAL;
                continue;
            }

            let start = Instant::now();
            let (due, later): (Vec<_>, Vec<_>) = self.scan(&node).partition(|reminder| reminder.due_at() <= now);
            pause = POLL_INTERVAL.max(start.elapsed() * SCAN_PAUSE_FACTOR);
            scanned_revision = revision;
            next_due = later
                .iter()
                .map(|reminder| reminder.due_at())
                .min()
                .unwrap_or(Unix::MAX);

            let result = submit(&node, &due);
            if let Err(error) = &result {
                next_due = now;
                if !was_failing && !matches!(error, RevokeError::ShutDown) {
                    tracing::warn!(target: "authmesh::revoke", %error, "could not repeat a revocation yet; retrying");
                }
            }
            was_failing = result.is_err();
        }
    }

    /// The follow-up revocations that the table has reminders for, and does not contain yet.
    fn scan<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = Revocation> + 'a {
        // Lock once per scope, so that a scan cannot delay new revocations for long.
        self.0.iter().flat_map(move |scope| {
            let table = node.revocations();
            let follow_ups = table
                .of_scope(*scope)
                .filter_map(|reminder| build_follow_up(&table, &reminder));
            follow_ups.collect::<Vec<_>>()
        })
    }
}

/// The original revocation, with its cutoff moved to the reminder's due time. So even a late follow-up spares the
/// tokens that were issued after it was due. `None` if the revocation has been repeated, or has not reached this node
/// yet. All nodes build the same follow-up, so it does no harm if several submit it.
fn build_follow_up(table: &RevocationTable, reminder: &Revocation) -> Option<Revocation> {
    let RevocationId(key) = reminder.note.why.parse().ok()?;
    let mut revocation = table.of_scope(key.scope).find(|revocation| revocation.key == key)?;
    if revocation.not_before >= reminder.due_at() {
        return None;
    }
    revocation.not_before = reminder.due_at();
    revocation.note.at = reminder.due_at();
    revocation.expires = revocation.expires.max(reminder.expires);
    Some(revocation)
}

fn submit(node: &Node, follow_ups: &[Revocation]) -> Result<(), RevokeError> {
    for batch in follow_ups.chunks(MAX_BATCH_SIZE) {
        let bodies = batch.iter().cloned().map(StatementBody::Revocation).collect();
        node.submit(bodies, Admission::Within(MAX_UNCOMMITTED))?;
        for revocation in batch {
            tracing::info!(
                target: "authmesh::audit",
                scope = revocation.kind.as_str(), mark = %RevocationId::from_revocation(revocation), "repeated a revocation"
            );
        }
    }
    Ok(())
}
