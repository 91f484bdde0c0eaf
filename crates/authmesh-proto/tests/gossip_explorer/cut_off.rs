//! Recognizes gossip hole 1: a node takes running members for crashed, because their whole group reaches neither Redis
//! nor that node.

use authmesh_proto::ident::Origin;

use crate::gossip_explorer::scenarios::Control;
use crate::gossip_explorer::world::{NODES, Node, NodeIndex, World, moment};

fn knows(node: &Node, origin: Origin) -> bool {
    node.machine.members().any(|(member, ..)| member.origin == origin)
}

impl World {
    pub(crate) fn has_cut_off_group(&self) -> bool {
        let is_in_hole = self.has_skipped_cluster || self.running().any(|node| self.is_unknown_to_a_group(node));
        is_in_hole && self.control != Some(Control::CutOffUnexcused)
    }

    /// Whether all other running nodes are silent, for a node that has just become vouched for. A cluster of one node
    /// does not count, because it confirms nothing without Redis.
    pub(crate) fn skips_whole_cluster(&self, at: NodeIndex) -> bool {
        let Some(node) = self.node(at) else { return false };
        let skipped: Vec<Origin> = node.machine.unconfirmed_members().map(|member| member.origin).collect();
        let others = || self.running().filter(|other| other.member != node.member);

        let are_all_silent = others().all(|other| {
            let origin = other.member.origin;
            (skipped.contains(&origin) || !knows(node, origin)) && self.lacks_redis(other)
        });
        let cluster_size = skipped
            .len()
            .max(others().filter(|other| other.machine.joined()).count());
        are_all_silent && cluster_size >= 2
    }

    /// Whether `node` relies on Redis, while a member and its whole view lack Redis and do not know the node. That also
    /// happens if the only member that has confirmed the node leaves.
    fn is_unknown_to_a_group(&self, node: &Node) -> bool {
        let origin = node.member.origin;
        let has_redis = self
            .records
            .get(&origin)
            .is_some_and(|record| record.written == self.tick);
        if !has_redis || !node.machine.vouched(moment(self.tick)) {
            return false;
        }

        let cut_off = || {
            self.running()
                .filter(|other| !knows(other, origin) && self.lacks_redis(other))
        };
        cut_off().filter(|other| other.machine.joined()).any(|other| {
            let mut view = other.machine.members().peekable();
            view.peek().is_some() && view.all(|(member, ..)| cut_off().any(|peer| peer.member.origin == member.origin))
        })
    }

    /// Whether a node has not registered for a lease.
    fn lacks_redis(&self, node: &Node) -> bool {
        let lease = node.machine.config().lease.as_secs();
        let record = self.records.get(&node.member.origin);
        record.is_none_or(|record| record.written + lease <= self.tick)
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        (0..NODES).filter_map(|at| self.node(at))
    }
}
