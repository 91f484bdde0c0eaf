//! What a call to revoke waits for, and how long.

use std::time::Duration;

use authmesh_proto::gossip::MemberInfo;
use serde::Serialize;
use tokio::time::Instant;

use super::Receipt;
use crate::cluster::node::{COMMIT_WAIT, Node, SubmittedStatement};

/// One lease (3 s), plus 1 s for the commit.
const ALL_LIVE_WAIT: Duration = Duration::from_secs(4);
/// How long after the commit a caller waits for members that were missing from an earlier receipt, and have been silent
/// since. That is enough for one that has recovered.
pub(super) const OVERDUE_WAIT: Duration = Duration::from_millis(100);

/// What a call to revoke waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum Confirm {
    /// Waits for the commit, after which every coherent node has the revocation within one lease. Then waits until the
    /// deadline for all coherent nodes to confirm. [`Receipt::missing`] is empty if they all
    /// did. A member that was missing from an earlier receipt, and has been silent since, gets only 100 ms.
    ///
    /// With Redis, a revocation is committed when this node has read it from the log while no member can consider this
    /// node gone. Without Redis, every member in this node's view must have applied the revocation. A majority is not
    /// enough, because a node outside the majority may have a lease through Redis.
    #[default]
    Committed,
    /// Waits for the commit and the confirmations for longer: by default, up to 4 s. By then, every coherent node has
    /// applied a committed revocation, and a member that is still missing has no lease.
    AllLive,
}

/// A member that should confirm a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Confirmer {
    /// The node's configured name.
    pub node: String,
    /// The member's gossip address. Empty if the member does not use gossip.
    pub address: String,
    /// The ID of this run of the member, in hexadecimal. It changes at every restart.
    pub incarnation: String,
}

impl From<MemberInfo> for Confirmer {
    fn from(member: MemberInfo) -> Self {
        Self {
            node: member.name,
            address: member.address,
            incarnation: hex::encode(member.origin.as_bytes()),
        }
    }
}

/// What one call to revoke waits for, and for how long.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Wait {
    pub(super) confirm: Confirm,
    /// `None` uses the default for the [`Confirm`] mode.
    pub(super) at_most: Option<Duration>,
}

impl Wait {
    /// Until when to wait for overdue members, after a commit that has just happened.
    pub(super) fn overdue_deadline(&self, deadline: Instant) -> Instant {
        match self.confirm {
            Confirm::Committed => deadline.min(Instant::now() + OVERDUE_WAIT),
            // The caller relies on the end of their leases.
            Confirm::AllLive => deadline,
        }
    }

    /// The wait after this one has ended. A member that is overdue now has had its time, and gets only a short wait.
    pub(super) fn for_further_revocations(&self) -> Self {
        Self {
            confirm: Confirm::Committed,
            at_most: Some(self.duration()),
        }
    }

    fn duration(&self) -> Duration {
        self.at_most.unwrap_or(match self.confirm {
            Confirm::Committed => COMMIT_WAIT,
            Confirm::AllLive => ALL_LIVE_WAIT,
        })
    }

    pub(super) fn deadline(&self) -> Instant {
        let now = Instant::now();
        // A huge timeout would overflow an `Instant`. It becomes one day.
        now.checked_add(self.duration())
            .unwrap_or(now + Duration::from_secs(86_400))
    }
}

/// The members that have not confirmed a revocation.
#[derive(Debug)]
pub(super) enum Missing {
    /// Sorted by name. If there are none, every coherent node has the revocation.
    Members(Vec<Confirmer>),
    /// This node cannot tell which members lack the revocation.
    Unknown,
}

impl Missing {
    pub(super) const NONE: Self = Self::Members(Vec::new());

    pub(super) fn is_none(&self) -> bool {
        matches!(self, Self::Members(members) if members.is_empty())
    }

    /// The members that lack either of two revocations.
    pub(super) fn union(self, other: Self) -> Self {
        match (self, other) {
            (Self::Members(mut members), Self::Members(others)) => {
                add_members(&mut members, &others);
                Self::Members(members)
            }
            _ => Self::Unknown,
        }
    }

    /// The list in a receipt. `Unknown` lists this node, because an empty list would claim that all have confirmed.
    pub(super) fn to_list(&self, node: &Node) -> Vec<Confirmer> {
        match self {
            Self::Members(members) => members.clone(),
            Self::Unknown => vec![this_node(node)],
        }
    }
}

impl Receipt {
    /// Includes another revocation of the same sign-out. A member is missing if it lacks any of them.
    pub(crate) fn add_confirmations(&mut self, other: &Self) {
        self.single_copy |= other.single_copy;
        add_members(&mut self.missing, &other.missing);
        self.confirmed_by.retain(|member| !self.missing.contains(member));
    }
}

/// Adds those members that the list lacks, and sorts it by name.
pub(crate) fn add_members(list: &mut Vec<Confirmer>, members: &[Confirmer]) {
    for member in members {
        if list.iter().all(|listed| listed.incarnation != member.incarnation) {
            list.push(member.clone());
            list.sort_by(|a, b| a.node.cmp(&b.node));
        }
    }
}

pub(crate) fn this_node(node: &Node) -> Confirmer {
    let address = node.gossip().and_then(|gossip| gossip.address());
    Confirmer {
        node: node.name.clone(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
        incarnation: hex::encode(node.origin.as_bytes()),
    }
}

/// The members that have confirmed a statement, and those that have not, sorted by name.
pub(super) fn split_confirmers(node: &Node, statement: &SubmittedStatement) -> (Vec<Confirmer>, Missing) {
    let confirmations = statement
        .name
        .and_then(|name| node.machine().confirmations(&name))
        .unwrap_or_default();
    let missing = if confirmations.are_members_unknown {
        Missing::Unknown
    } else {
        Missing::Members(sorted_confirmers(confirmations.missing))
    };
    (sorted_confirmers(confirmations.confirmed), missing)
}

fn sorted_confirmers(members: Vec<MemberInfo>) -> Vec<Confirmer> {
    let mut confirmers: Vec<Confirmer> = members.into_iter().map(Confirmer::from).collect();
    confirmers.sort_by(|a, b| a.node.cmp(&b.node).then_with(|| a.incarnation.cmp(&b.incarnation)));
    confirmers
}
