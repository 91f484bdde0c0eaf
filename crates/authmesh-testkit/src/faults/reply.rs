//! The responses and errors of a node's calls to Redis, gossip and providers, for injected faults that change them.

use std::time::Duration;

use authmesh_core::ports::{
    BusStream, CommitResponse, FetchedJwks, GossipStream, HoldOutcome, LeaseOutcome, LogHeads, LogSlice, LogStamp,
    MemberEntry, PortError, StoreRead, StoredTable, TokenState, UpstreamError, UpstreamFault,
};
use authmesh_core::proto::log::LogEntry;

/// The result of a call, which a fault can change.
#[derive(Debug)]
#[non_exhaustive]
pub enum Reply<'a> {
    /// The result of a commit.
    Committed(&'a mut Result<CommitResponse, PortError>),
    /// The newest position of each channel's log, with its epoch: an ID that changes when Redis has lost writes.
    Heads(&'a mut Result<LogHeads, PortError>),
    /// A part of a log.
    Slice(&'a mut Result<LogSlice, PortError>),
    /// A table of revocations.
    Table(&'a mut Result<StoredTable, PortError>),
    /// The result of `Mint` (starting an epoch), `Renew`, `StoreValue`, `InsertIfAbsent` or `IsRegistered`
    /// (see [`Op`](super::Op)).
    Flag(&'a mut Result<bool, PortError>),
    /// The result of a call that returns no value.
    Done(&'a mut Result<(), PortError>),
    /// A value from L2.
    Read(&'a mut Result<StoreRead, PortError>),
    /// The result of requesting the single-flight lock in L2.
    Lease(&'a mut Result<LeaseOutcome, PortError>),
    /// The result of placing a hold, which keeps an entry uncached during a database write.
    Hold(&'a mut Result<HoldOutcome, PortError>),
    /// The value after an increment.
    Number(&'a mut Result<i64, PortError>),
    /// The value of a counter, if there is one.
    Counter(&'a mut Result<Option<i64>, PortError>),
    /// The result of registering a node as a member of the cluster in Redis: the wall clock time of Redis.
    Time(&'a mut Result<Duration, PortError>),
    /// The list of members.
    Members(&'a mut Result<Vec<MemberEntry>, PortError>),
    /// A member's response to a request.
    Bytes(&'a mut Result<Vec<u8>, PortError>),
    /// The result of a key fetch.
    Keys(&'a mut Result<FetchedJwks, UpstreamError>),
    /// The result of introspecting a token.
    Token(&'a mut Result<TokenState, UpstreamError>),
    /// A stream of notifications or gossip events was opened. Its events are separate [`Op`](super::Op)s.
    Opened,
    /// The entries of a log before a position.
    Entries(&'a mut Result<Vec<LogEntry>, PortError>),
    /// The stamp of a log.
    Stamp(&'a mut Result<LogStamp, PortError>),
}

/// A result that a fault can change.
pub(crate) trait Outcome {
    fn reply(&mut self) -> Reply<'_>;
}

macro_rules! outcomes {
    ($($variant:ident($value:ty, $error:ty)),* $(,)?) => {
        $(impl Outcome for Result<$value, $error> {
            fn reply(&mut self) -> Reply<'_> {
                Reply::$variant(self)
            }
        })*
    };
}

outcomes!(
    Committed(CommitResponse, PortError),
    Heads(LogHeads, PortError),
    Slice(LogSlice, PortError),
    Entries(Vec<LogEntry>, PortError),
    Table(StoredTable, PortError),
    Stamp(LogStamp, PortError),
    Flag(bool, PortError),
    Done((), PortError),
    Read(StoreRead, PortError),
    Lease(LeaseOutcome, PortError),
    Hold(HoldOutcome, PortError),
    Number(i64, PortError),
    Counter(Option<i64>, PortError),
    Time(Duration, PortError),
    Members(Vec<MemberEntry>, PortError),
    Bytes(Vec<u8>, PortError),
    Keys(FetchedJwks, UpstreamError),
    Token(TokenState, UpstreamError),
);

impl Outcome for Result<BusStream, PortError> {
    fn reply(&mut self) -> Reply<'_> {
        Reply::Opened
    }
}

impl Outcome for Result<GossipStream, PortError> {
    fn reply(&mut self) -> Reply<'_> {
        Reply::Opened
    }
}

/// The error that a fault injects. Either variant works with every call: it is converted to the call's error type.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// For calls to Redis and gossip.
    Port(PortError),
    /// For calls to an identity provider.
    Upstream(UpstreamError),
}

impl Failure {
    /// The peer could not be reached, and nothing was changed.
    pub(crate) fn unavailable() -> Self {
        Self::Port(PortError::Unavailable("a fault that the test injected".into()))
    }

    /// The request may have been executed, but there was no response.
    pub(crate) fn lost() -> Self {
        Self::Port(PortError::Unknown(
            "lost, because of a fault that the test injected".into(),
        ))
    }
}

impl From<PortError> for Failure {
    fn from(error: PortError) -> Self {
        Self::Port(error)
    }
}

impl From<UpstreamError> for Failure {
    fn from(error: UpstreamError) -> Self {
        Self::Upstream(error)
    }
}

impl From<Failure> for PortError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Port(error) => error,
            Failure::Upstream(error) if error.fault == UpstreamFault::Timeout => Self::Unknown(error.what),
            Failure::Upstream(error) => Self::Unavailable(error.what),
        }
    }
}

impl From<Failure> for UpstreamError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Upstream(error) => error,
            Failure::Port(PortError::Unknown(what)) => Self::new(UpstreamFault::Timeout, what),
            Failure::Port(error) => Self::new(UpstreamFault::Unreachable, error.to_string()),
        }
    }
}
