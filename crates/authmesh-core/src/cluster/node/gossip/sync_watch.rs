//! Finds the members that SWIM reaches, but with which this node does not catch up.
//!
//! A lease through gossip needs recent evidence of every member. While Redis works, nothing else shows that it is
//! missing.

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
    /// `None` if the last request over TCP has succeeded, or there was none.
    tcp_error: Option<PortError>,
}

impl SyncWatch {
    pub(super) fn record_tcp_result(&self, member: &Origin, error: Option<PortError>) {
        if let Some(member) = self.0.lock().get_mut(member) {
            member.tcp_error = error;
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
                tcp_error: None,
            });
            let age = now.since(member.reachable_since.max(evidence_at.unwrap_or_default()));
            if age > max_age && !gossip.forgotten() {
                review.raise(kinds::GOSSIP_SYNC_FAILING, Some(&info.name), &member.cause(&info));
            }
            watched.insert(info.origin, member);
        }
    }
}

impl ReachableMember {
    fn cause(&self, info: &MemberInfo) -> String {
        let symptom = match &self.tcp_error {
            Some(PortError::Unknown(error)) => {
                format!("its TCP connections open and get no valid response, as if a proxy held them up ({error})")
            }
            Some(error) => format!("TCP connections to it fail ({error})"),
            None => "this node's polls of it do not complete".to_owned(),
        };
        format!("{} responds to UDP, but {symptom}", info.address)
    }
}
