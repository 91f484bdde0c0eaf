//! The keyed hashes of subjects, sessions, cache keys and tags. They are the same in all simulations.

use std::sync::OnceLock;

use authmesh_proto::crypto::{KeyRing, Namer, ScopeKind};
use authmesh_proto::ident::{ChannelId, Digest, EntryName, ScopeId};
use authmesh_proto::lifetimes;
use authmesh_proto::revocations::element_digest;
use authmesh_proto::statement::Revocation;

pub(crate) const ISSUER: &str = "https://issuer.example";

pub(crate) fn namer() -> &'static Namer {
    static NAMER: OnceLock<Namer> = OnceLock::new();
    NAMER.get_or_init(|| {
        let ring = KeyRing::new([1; 32], [[2; 32]]);
        // The two secrets differ, so the key ring is valid.
        Namer::new(&ring.unwrap_or_else(|_| unreachable!()), "sim")
    })
}

#[must_use]
pub(crate) fn revocation_digest(revocation: &Revocation) -> Digest {
    element_digest(namer(), revocation)
}

/// The scope of lifetime guarantees.
#[must_use]
pub(crate) fn lifetimes_scope() -> ScopeId {
    static SCOPE: OnceLock<ScopeId> = OnceLock::new();
    *SCOPE.get_or_init(|| lifetimes::scope(namer()))
}

#[must_use]
pub(crate) fn subject_scope(number: usize) -> ScopeId {
    namer().scope(ScopeKind::Subject, ISSUER, format!("u{number}").as_bytes())
}

#[must_use]
pub(crate) fn session_scope(subject: usize, number: usize) -> ScopeId {
    namer().scope(ScopeKind::Session, ISSUER, format!("u{subject}/{number}").as_bytes())
}

/// The hash of a cache key. Keys 0 and 1, 2 and 3, and so on share a slot, so they compete for room in its history.
#[must_use]
pub(crate) fn key(number: usize, channel: ChannelId) -> EntryName {
    assert!(number <= usize::from(u8::MAX), "further keys would repeat a name");
    let mut name = [0xee; 32];
    name[0] = channel.number() << 2;
    name[1] = ((number / 2) as u8) << 2;
    name[2] = number as u8;
    EntryName(name)
}

/// An unused key in the same slot.
#[must_use]
pub(crate) const fn neighbor(mut key: EntryName) -> EntryName {
    key.0[3] = 0;
    key
}

/// The scope of a cache tag. Tags use the stripes from 40 on, so that they share none with a key.
#[must_use]
pub(crate) fn tag(number: usize, channel: ChannelId) -> ScopeId {
    let mut scope = [0xdd; 16];
    scope[0] = channel.number() << 2;
    scope[1] = (40 + number as u8) << 2;
    scope[2] = number as u8;
    ScopeId(scope)
}
