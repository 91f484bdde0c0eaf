//! The values behind the vectors.

use std::sync::Arc;

use authmesh_proto::crypto::{KeyRing, ScopeKind};
use authmesh_proto::ident::{
    ChannelId, Digest, EntryName, Epoch, Nonce, Origin, Position, ScopeId, StatementId, StreamId,
};
use authmesh_proto::keys::{FetchRecord, JwksRecord};
use authmesh_proto::log::{Head, LogEntry, Payload};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::record::{Record, TagPosition};
use authmesh_proto::statement::{
    ClaimLocation, Condition, Extension, Note, Revocation, RevocationKey, Statement, StatementBody,
};

use super::seq;

pub const CLUSTER: &str = "orders";

pub fn ring() -> KeyRing {
    KeyRing::new([0xa0; 32], [[0x0b; 32], [0x0c; 32]]).unwrap()
}

pub fn name() -> EntryName {
    // 0x0e >> 2 is channel 3, 0x0f >> 2 is stripe 3.
    EntryName(seq(0x0e))
}

pub fn revocation() -> Revocation {
    Revocation {
        key: RevocationKey {
            // Channel 5.
            scope: ScopeId(seq(0x14)),
            condition: Condition::Except(ScopeId(seq(0x90))),
        },
        kind: ScopeKind::Session,
        not_before: 1_700_000_000,
        expires: 472_223 * 3600,
        note: Note {
            at: 1_700_000_001,
            by: "jo".into(),
            why: "lost phone \u{1f4f1}".into(),
        },
        extension: None,
    }
}

fn named(channel: u8, counter: u64, body: StatementBody) -> Statement {
    Statement {
        id: StatementId {
            origin: Origin(seq(0x70)),
            channel: ChannelId::new(channel).unwrap(),
            counter,
        },
        body,
    }
}

pub fn key_invalidation_statement() -> Statement {
    named(3, 250, StatementBody::KeyInvalidation(name()))
}

pub fn revocation_statement() -> Statement {
    named(5, 1 << 40, StatementBody::Revocation(revocation()))
}

/// A subject's tokens of one tenant: both places of a claim are in version 2 only.
pub fn extended_revocation() -> Revocation {
    Revocation {
        key: RevocationKey {
            // Channel 7.
            scope: ScopeId(seq(0x1c)),
            condition: Condition::Only(ScopeId(seq(0x90))),
        },
        kind: ScopeKind::Subject,
        extension: Some(Arc::new(Extension {
            claims: vec![ClaimLocation {
                issuer: ScopeId(seq(0xb0)),
                pointer: "/org_id".into(),
            }],
            condition: Some(ScopeKind::Claim),
        })),
        ..revocation()
    }
}

pub fn extended_statement() -> Statement {
    named(7, 8, StatementBody::Revocation(extended_revocation()))
}

pub fn jwks_announcement() -> Revocation {
    Revocation {
        key: RevocationKey::from(ScopeId(seq(0x18))),
        kind: ScopeKind::KeySet,
        // A generation, not a time.
        not_before: 300,
        expires: 472_223 * 3600,
        note: Note {
            at: 1_700_000_001,
            ..Note::default()
        },
        extension: None,
    }
}

pub fn jwks_statement() -> Statement {
    named(6, 7, StatementBody::Revocation(jwks_announcement()))
}

pub fn jwks_record() -> JwksRecord {
    JwksRecord {
        generation: 300,
        requested_at: 1_700_000_002,
        max_age: Some(600),
        etag: Some("\"v7\"".into()),
        by: Origin(seq(0x70)),
        document: br#"{"keys":[]}"#.to_vec(),
    }
}

pub fn fetch_record() -> FetchRecord {
    FetchRecord {
        lock: Nonce(seq(0x20)),
        failed: Some(1_500),
    }
}

pub fn position(n: u8) -> Position {
    Position {
        id: StreamId {
            millis: 0x0000_018b_cfe5_6800,
            sequence: u64::from(n),
        },
        nonce: Nonce(seq(0x20 + n)),
    }
}

pub fn entry(previous: Option<Position>, payload: Payload) -> LogEntry {
    LogEntry {
        channel: ChannelId::new(63).unwrap(),
        head: Head {
            incarnation: Epoch(seq(0x40)),
            generation: 0x0102,
            position: position(2),
            previous,
            root: Digest(seq(0x60)),
        },
        payload,
    }
}

pub fn record() -> Record {
    Record {
        filled_at: 1_700_000_002,
        tags: vec![
            TagPosition {
                tag: ScopeId(seq(0x30)),
                applied: Some((Epoch(seq(0x40)), position(1))),
            },
            TagPosition {
                tag: ScopeId(seq(0x50)),
                applied: None,
            },
        ],
        value: br#"{"a":1}"#.to_vec(),
    }
}

pub fn member() -> MemberRecord {
    MemberRecord {
        name: "orders-7f".into(),
        address: "10.0.0.7:7946".into(),
        version: "0.1.0".into(),
        wire_versions: vec![1],
        statement_kinds: vec![1, 2, 700],
        sequence: 251,
        gossip: "10.0.0.7:7947".into(),
        view: vec![[0x11; 8], [0x22; 8]],
    }
}
