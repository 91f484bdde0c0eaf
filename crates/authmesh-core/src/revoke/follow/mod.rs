//! The revocation stream for *followers*: services that check tokens in their own process. It carries revocations and
//! leases, in the messages of `docs/design/protocol/followers.md`.
//!
//! The stream sends the whole table first, and then the *feed*, the node's list of newly applied revocations. A
//! *cursor* lets a follower resume later. It encodes the root digest of each channel at one moment.
//!
//! A follower's lease never outlasts the node's own, which is read before the revocations and sent after them. So a
//! follower with a lease rejects every token that this node rejects.

mod batch;
mod controls;
mod cursor;
mod fanout;
mod keys;
mod replies;
mod stream;
mod tags;
#[cfg(test)]
mod tests;
mod transfer;

use std::sync::Arc;

use authmesh_proto::ident::ScopeId;

use crate::cluster::node::Node;
use crate::jose::base64url;

pub(crate) use self::controls::ControlScopes;
pub(crate) use self::fanout::{Fanout, OnDemand};
pub(crate) use self::replies::SignOutScopes;
pub use self::replies::{CacheTerms, FollowerCall};
pub use self::stream::Follower;
pub use self::tags::FollowerRules;

const EVENT_START: &str = "data: ";
const EVENT_END: &str = "\n\n";

/// The server-sent event whose message consists of these parts.
fn encode_event(parts: &[&str]) -> Arc<str> {
    [&[EVENT_START], parts, &[EVENT_END]].concat().concat().into()
}

pub(crate) fn encode_key(node: &Node) -> String {
    base64url::encode(node.codec.namer.scope_key())
}

fn encode_scope(scope: ScopeId) -> String {
    base64url::encode(scope.as_bytes())
}
