//! The table of what is measured.

use serde::Serialize;

use self::Interface::{Cli, Go, Http, Node, Python, Sdk};
use self::Size::{Bytes, Fixed, Items};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interface {
    Sdk,
    Http,
    Cli,
    Python,
    Node,
    Go,
}

/// What an interface is told to do. The programs in `clients` match these names.
#[rustfmt::skip]
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) enum Action {
    Verify, Introspect, WarmTokens,
    RevokeSession, SignOut, RevokeBatch, RevokeList, ListRevocations, ExplainRevocation,
    Get, Load, LoadMany, WarmCache, Put, PutIfAbsent, Delete, Write, InvalidateTags, Clear, Increment,
    Create, Refresh, Consume, Sign, GetRecord, ListRecords, ListUnused, RevokeRecord, RevokeKeys, DeleteOwner, Import,
    Rotate, Restore, RevokeKeysAgain, RevokeOwnersAgain,
}

/// What exists before a call. `inputs.rs` creates it.
#[rustfmt::skip]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    Names, Jwts, CachedJwts, OpaqueTokens, ApiKeys, Revocations, Values, CachedValues, Counters, Digests,
    RefreshTokens, Links, SessionsOfOwner, SessionsOfUsers, KeysOfOwner, KeysOfUsers, ImportedKeysOfOwner,
}

impl Input {
    /// The second call is measured, because the first one fills L1.
    pub(crate) fn is_used_twice(self) -> bool {
        matches!(self, Self::CachedJwts | Self::CachedValues)
    }
}

/// The usual size of an input.
#[derive(Clone, Copy)]
pub(crate) enum Size {
    Fixed,
    /// Of the claims, the value or the data of one item.
    Bytes(usize),
    Items(usize),
}

impl Size {
    pub(crate) fn choose(self, is_quick: bool) -> Vec<usize> {
        match self {
            Fixed => vec![1],
            Bytes(usual) | Items(usual) => vec![usual.div_ceil(10), if is_quick { usual } else { usual * 10 }],
        }
    }
}

pub(crate) struct Feature {
    pub(crate) name: &'static str,
    pub(crate) action: Action,
    pub(crate) input: Input,
    pub(crate) size: Size,
    pub(crate) interfaces: &'static [Interface],
}

macro_rules! features {
    ($($name:literal: $action:ident, $input:ident, $size:expr, [$($interface:ident),+];)+) => {
        &[$(Feature {
            name: $name,
            action: Action::$action,
            input: Input::$input,
            size: $size,
            interfaces: &[$($interface),+],
        }),+]
    };
}

pub(crate) const GROUPS: [(&str, &[Feature]); 4] = [
    ("tokens", TOKENS),
    ("revocations", REVOCATIONS),
    ("cache", CACHE),
    ("records", RECORDS),
];

const TOKENS: &[Feature] = features! {
    "verify a new JWT": Verify, Jwts, Bytes(800), [Sdk, Http, Python, Node, Go];
    "verify a cached JWT": Verify, CachedJwts, Bytes(800), [Sdk, Http, Python, Node, Go];
    "verify an opaque token": Verify, OpaqueTokens, Bytes(800), [Sdk, Http, Python, Node, Go];
    "verify an API key": Verify, ApiKeys, Bytes(400), [Sdk, Http, Python, Node, Go];
    "introspect a JWT": Introspect, Jwts, Bytes(800), [Http];
    "warm JWTs": WarmTokens, Jwts, Items(100), [Http, Cli];
    "warm opaque tokens": WarmTokens, OpaqueTokens, Items(100), [Http, Cli];
    "warm API keys": WarmTokens, ApiKeys, Items(100), [Http, Cli];
};

const REVOCATIONS: &[Feature] = features! {
    "revoke a session": RevokeSession, Names, Fixed, [Sdk, Http, Cli, Python, Node, Go];
    "sign out a user with sessions": SignOut, SessionsOfOwner, Items(10), [Sdk, Http, Cli, Python, Node, Go];
    "revoke a batch": RevokeBatch, Names, Items(100), [Sdk, Http];
    "revoke a list": RevokeList, Names, Items(100), [Sdk, Http, Cli];
    "revoke a list with sessions": RevokeList, SessionsOfUsers, Items(100), [Http, Cli];
    "list revocations": ListRevocations, Revocations, Items(100), [Sdk, Http, Cli];
    "explain a revocation": ExplainRevocation, Revocations, Fixed, [Sdk, Http, Cli];
};

const CACHE: &[Feature] = features! {
    "get from L1": Get, CachedValues, Bytes(1500), [Sdk, Http, Go];
    "get from L2": Get, Values, Bytes(1500), [Sdk, Http, Go];
    "load and fill": Load, Names, Bytes(1500), [Sdk, Http, Go];
    "get many from L2": LoadMany, Values, Items(100), [Sdk];
    "load and fill many": LoadMany, Names, Items(100), [Sdk];
    "warm values": WarmCache, Values, Items(100), [Sdk];
    "put": Put, Names, Bytes(1500), [Sdk, Http, Go];
    "put if absent": PutIfAbsent, Names, Bytes(1500), [Sdk, Http, Go];
    "delete": Delete, Values, Fixed, [Sdk, Http, Go];
    "write many keys": Write, Names, Items(100), [Sdk];
    "increment": Increment, Names, Fixed, [Sdk, Http, Go];
    "invalidate a tag": InvalidateTags, Names, Fixed, [Sdk, Http, Go];
    "invalidate tags": InvalidateTags, Names, Items(1), [Sdk, Http, Go];
    "clear counters": Clear, Counters, Items(100), [Sdk, Http, Go];
};

/// A restore comes last, because it revokes all sessions.
const RECORDS: &[Feature] = features! {
    "create an API key": Create, Names, Bytes(20), [Sdk, Http, Cli, Go];
    "refresh a session": Refresh, RefreshTokens, Bytes(400), [Sdk, Http, Go];
    "consume a link": Consume, Links, Bytes(400), [Sdk, Http, Go];
    "sign an access token": Sign, Names, Fixed, [Sdk, Http, Go];
    "get a record": GetRecord, KeysOfOwner, Items(100), [Sdk, Http, Go];
    "list an owner's records": ListRecords, KeysOfOwner, Items(100), [Sdk, Http, Cli, Go];
    "list unused records": ListUnused, KeysOfUsers, Items(100), [Sdk, Http, Cli];
    "revoke a record": RevokeRecord, KeysOfOwner, Fixed, [Sdk, Http, Cli, Go];
    "revoke an owner's keys": RevokeKeys, KeysOfOwner, Items(100), [Sdk, Http, Cli, Go];
    "delete an owner": DeleteOwner, ImportedKeysOfOwner, Items(100), [Sdk, Http, Go];
    "import keys": Import, Digests, Items(100), [Http, Cli];
    "rotate the signing key": Rotate, Names, Fixed, [Sdk, Http, Cli];
    "secure a restored table": Restore, SessionsOfUsers, Items(100), [Sdk, Http, Cli];
    "revoke restored keys": RevokeKeysAgain, KeysOfUsers, Items(100), [Http, Cli];
    "revoke restored keys by owner": RevokeOwnersAgain, KeysOfUsers, Items(100), [Http, Cli];
};
