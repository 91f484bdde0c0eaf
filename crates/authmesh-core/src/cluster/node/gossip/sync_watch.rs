//! Finds the members that SWIM reaches, but with which this node does not catch up.
//!
//! A lease through gossip needs recent evidence of every member. While Redis works, nothing else shows that it is
//! missing. Old evidence alone is no problem: a busy node that polls slowly puts off its pulls until it needs them.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::gossip::{Gossip, MemberInfo};
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;
use parking_lot::Mutex;

use crate::base::problems::{Review, kinds};
use crate::ports::PortError;

/// Time for SWIM to notice a crash, and for a new member to load its revocations.
const GRACE: Duration = Duration::from_secs(10);

/// Has an entry for each member that SWIM reached at the last review.
#[derive(Debug, Default)]
pub(in crate::cluster::node) struct SyncWatch(Mutex<BTreeMap<Origin, ReachableMember>>);

#[derive(Debug)]
struct ReachableMember {
    reachable_since: Moment,
    /// When and why the last request over TCP failed. `None` if it succeeded, or there was none.
    tcp_failure: Option<(Moment, PortError)>,
    has_last_poll_failed: bool,
}

impl SyncWatch {
    pub(super) fn record_tcp_result(&self, member: &Origin, failure: Option<(Moment, PortError)>) {
        if let Some(member) = self.0.lock().get_mut(member) {
            member.tcp_failure = failure;
        }
    }

    pub(super) fn record_poll_result(&self, member: &Origin, has_failed: bool) {
        if let Some(member) = self.0.lock().get_mut(member) {
            member.has_last_poll_failed = has_failed;
        }
    }

    pub(in crate::cluster::node) fn find_problems(&self, gossip: &Gossip, review: &mut Review<'_>) {
        let now = review.now.boot;
        let reachable: Vec<_> = gossip.members().filter(|(_, is_up, _)| *is_up).collect();
        // A node that polls slowly polls one member at a time, about three times in a lease.
        let member_count = u32::try_from(reachable.len()).unwrap_or(u32::MAX);
        let max_age = GRACE.saturating_add(gossip.config().lease.saturating_mul(member_count));

        let mut watched = self.0.lock();
        let mut earlier = std::mem::take(&mut *watched);
        for (info, _, evidence_at) in reachable {
            let member = earlier.remove(&info.origin).unwrap_or(ReachableMember {
                reachable_since: now,
                tcp_failure: None,
                has_last_poll_failed: false,
            });
            let synced_at = member.reachable_since.max(evidence_at.unwrap_or_default());
            if now.since(synced_at) > max_age
                && !gossip.forgotten()
                && let Some(cause) = member.failure_since(synced_at, &info)
            {
                review.raise(kinds::GOSSIP_SYNC_FAILING, Some(&info.name), &cause);
            }
            watched.insert(info.origin, member);
        }
    }
}

impl ReachableMember {
    fn failure_since(&self, synced_at: Moment, info: &MemberInfo) -> Option<String> {
        let tcp_failure = self.tcp_failure.as_ref().filter(|(at, _)| *at > synced_at);
        let symptom = match tcp_failure {
            Some((_, PortError::Unknown(error))) => {
                format!("its TCP connections open and get no valid response, as if a proxy held them up ({error})")
            }
            Some((_, error)) => format!("TCP connections to it fail ({error})"),
            None if self.has_last_poll_failed => "this node's polls of it do not complete".to_owned(),
            None => return None,
        };
        Some(format!("{} responds to UDP, but {symptom}", info.address))
    }
}
