//! The protocol crate, which has no stable API, and aliases for those of its types that public signatures name.
//!
//! This is a module, because rustdoc would show a re-exported crate in the documentation of `authmesh` despite
//! `doc(hidden)`.

pub use authmesh_proto::*;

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
