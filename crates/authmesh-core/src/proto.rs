//! The protocol crate without its module `internal`, and the former names of its types. These paths stay importable,
//! but only the types that public signatures name have stable members.
//!
//! This is a module, because rustdoc would show a re-exported crate in the documentation of `authmesh` despite
//! `doc(hidden)`.

pub use authmesh_proto::{
    announced, clocks, commit, crypto, fill, freshness, hot, keys, lifetimes, log, log_reader, member, node, notice,
    observe, outage, record, revocations, snapshot, time, token_bucket, wire,
};

#[doc(hidden)]
pub mod ident {
    pub use authmesh_proto::ident::{Epoch as Incarnation, *};
}

#[doc(hidden)]
pub mod marks {
    pub use authmesh_proto::revocations::{Buckets, Digests, StoredRevocation as StoredMark};
}

#[doc(hidden)]
pub mod statement {
    pub use authmesh_proto::statement::{Revocation as Mark, RevocationKey as MarkKey, *};
}

#[doc(hidden)]
pub mod follower {
    pub use authmesh_proto::log_reader::LogReaderConfig as FollowerConfig;
}

#[doc(hidden)]
pub mod gossip {
    pub use authmesh_proto::gossip::{MemberInfo as Peer, *};
}
