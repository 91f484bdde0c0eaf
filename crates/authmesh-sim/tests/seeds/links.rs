//! Faults of the link between a node and a shard of Redis.

use authmesh_sim::clock::Nanos;
use authmesh_sim::scenario::{Fault, LinkFault};

pub(crate) struct Node(pub(crate) usize);
pub(crate) struct Shard(pub(crate) usize);

pub(crate) const fn cut(Node(node): Node, Shard(shard): Shard, duration: Nanos) -> Fault {
    Fault::Link(node, shard, LinkFault::Cut, duration)
}

pub(crate) const fn slow(Node(node): Node, Shard(shard): Shard, duration: Nanos) -> Fault {
    Fault::Link(node, shard, LinkFault::Slow, duration)
}
