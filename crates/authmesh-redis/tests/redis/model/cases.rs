//! The responses that each operation can have. A comparison fails if it misses one, or gets one that is not listed.

use authmesh_core::ports::LeaseOutcome::{Held, NoLog, OnHold, Present, Taken};
use authmesh_core::ports::{HoldOutcome, ServerId};
use authmesh_sim::redis::Op;

use super::replies::Reply::{self, *};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    NoLog,
    Migrating,
    Normal,
}

/// A phase, an operation, and the pattern of a response. Any response counts for the pattern `_`.
pub(super) type Case = (Phase, &'static str, &'static str);

/// Builds the list and the match from one table, so a new operation does not compile until it is in the list.
macro_rules! cases {
    ($($op:ident { $($phase:ident [$($reply:pat $(if $guard:expr)?),+])+ })+) => {
        pub(super) const CASES: &[Case] =
            &[$($($((Phase::$phase, stringify!($op), stringify!($reply $(if $guard)?)),)+)+)+];

        /// The first case that matches.
        #[allow(unreachable_patterns, reason = "`_` leaves no other response")]
        pub(super) fn classify(phase: Phase, op: &Op, reply: &Reply) -> Case {
            match op {
                $(Op::$op { .. } => match phase {
                    $(Phase::$phase => match reply {
                        $($reply $(if $guard)? => (phase, stringify!($op), stringify!($reply $(if $guard)?)),)+
                        _ => panic!("{phase:?}, {op:?}: {reply:?} is not listed"),
                    },)+
                },)+
            }
        }
    };
}

cases! {
    Heads { NoLog [_] Migrating [_] Normal [_] }
    Read {
        NoLog [_] Migrating [_]
        // The first pattern shows that the log was trimmed.
        Normal [Slice(slice) if slice.entries.first().is_some_and(|entry| {
            Some(entry.head.position) == slice.first && entry.head.previous.is_some()
        }), _]
    }
    History { NoLog [_] Migrating [_] Normal [Entries(entries) if !entries.is_empty(), _] }
    Load { NoLog [_] Migrating [_] Normal [Table(table) if !table.marks.is_empty(), _] }
    Commit { NoLog [Committed(_)] Migrating [Committed(_), LogOnly, Rejected] Normal [Committed(_)] }
    Reseal { NoLog [Done] Migrating [Done] Normal [Done] }
    StartEpoch {
        NoLog [EpochStarted(true), EpochStarted(false)]
        Migrating [EpochStarted(true), EpochStarted(false), Rejected]
        Normal [EpochStarted(true), EpochStarted(false)]
    }
    Flush { NoLog [Rejected] Migrating [Done] Normal [Done] }
    ReadStamp { NoLog [Stamp(ServerId::UNKNOWN), _] Migrating [_] Normal [Stamp(ServerId(1..)), _] }
    WriteStamp { NoLog [Done] Migrating [Done] Normal [Done] }
    Look { NoLog [Value(None, None)] Migrating [_] Normal [Value(_, None), Value(_, Some(_))] }
    Lock {
        NoLog [Lock(NoLog)] Migrating [Rejected]
        Normal [Lock(Taken(..)), Lock(Held(_)), Lock(Present), Lock(OnHold)]
    }
    StoreOrLock {
        NoLog [Lock(NoLog)] Migrating [Rejected]
        Normal [Written(true), Lock(Taken(..)), Lock(Held(_)), Lock(Present), Lock(OnHold)]
    }
    InsertIfAbsent { NoLog [Rejected] Migrating [Rejected] Normal [Written(true), Written(false)] }
    Hold {
        NoLog [Hold(HoldOutcome::NoLog)] Migrating [Rejected]
        Normal [Hold(HoldOutcome::Taken), Hold(HoldOutcome::Renewed), Hold(HoldOutcome::TooManyWriters)]
    }
    Unhold { NoLog [Done] Migrating [Rejected] Normal [Done] }
    Renew { NoLog [Written(false)] Migrating [Rejected] Normal [Written(true), Written(false)] }
    Store { NoLog [Written(false)] Migrating [Rejected] Normal [Written(true), Written(false)] }
    Replace { NoLog [Written(false)] Migrating [Rejected] Normal [Written(true), Written(false)] }
    Release { NoLog [Done] Migrating [Rejected] Normal [Done] }
    Register { NoLog [_] Migrating [_] Normal [Listed(true), Listed(false)] }
    List { NoLog [_] Migrating [_] Normal [Members(members) if members.len() > 1, _] }
    IsListed { NoLog [_] Migrating [_] Normal [Listed(true), Listed(false)] }
    Forget { NoLog [Done] Migrating [Done] Normal [Done] }
    Marker { NoLog [Done] Migrating [Rejected] Normal [Done] }
    Writers { NoLog [_] Migrating [Rejected] Normal [Members(writers) if writers.len() > 1, _] }
}
