//! Ports that fail as the current conditions say.

use authmesh_core::ports::{
    ActiveToken, BoxFuture, Bus, BusStream, ChannelId, Clock, Commit, CommitResponse, Digests, Epoch, FetchedJwks,
    KeyFetch, KeySource, KeyStore, Log, LogHeads, LogSlice, LogStamp, Nonce, PortError, Position, ServerId,
    StoredRevocation, StoredTable, TokenSource, TokenState, UpstreamError, UpstreamFault,
};
use authmesh_core::proto::time::{Moment, Now, Unix};
use authmesh_tokens::{MemoryStore, Row, Store, StoreError, Sweep, TokenId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::STEP;
use crate::output::{Destination, DropCounts, LineKind};
use crate::serve::tests::*;
use authmesh_core::proto::ident::Origin;
use authmesh_core::proto::log::LogEntry;

/// The state of everything around a node. The default is healthy.
#[derive(Debug, Clone, Default)]
pub(super) struct Conditions {
    pub(super) is_redis_down: bool,
    pub(super) is_redis_slow: bool,
    pub(super) is_redis_evicting: bool,
    pub(super) are_commits_refused: bool,
    pub(super) is_gossip_cut: bool,
    pub(super) is_gossip_tcp_blocked: bool,
    pub(super) is_member_outdated: bool,
    pub(super) is_snapshot_folder_gone: bool,
    pub(super) is_password_file_empty: bool,
    pub(super) is_database_down: bool,
    pub(super) is_cache_source_down: bool,
    pub(super) is_key_store_down: bool,
    pub(super) is_flooded_with_revocations: bool,
    pub(super) is_flooded_with_tags: bool,
    pub(super) is_flooded_with_writes: bool,
    pub(super) has_config_changed: bool,
    pub(super) days_until_expiry: Option<i64>,
    pub(super) is_output_broken: bool,
    pub(super) is_collector_down: bool,
    pub(super) does_proxy_omit_method: bool,
    pub(super) are_connections_too_many: bool,
    pub(super) is_admin_port_taken: bool,
    pub(super) is_state_dir_missing: bool,
    pub(super) is_snapshot_moved: bool,
    pub(super) are_sign_outs_denied: bool,
    pub(super) does_only_member_call_provider: bool,
    pub(super) do_logouts_lack_sub: bool,
    pub(super) is_kid_reused: bool,
    pub(super) is_application_renamed: bool,
    pub(super) is_snapshot_locked: bool,
    pub(super) is_password_outdated: bool,
    pub(super) are_sentinels_down: bool,
    pub(super) are_replicas_lost: bool,
    pub(super) is_wait_denied: bool,
    pub(super) is_redis_full: bool,
    pub(super) is_pubsub_denied: bool,
    pub(super) is_refused_service_running: bool,
    pub(super) clock_lead_seconds: u64,
    pub(super) is_jwks_down: bool,
    pub(super) is_provider_slow: bool,
    pub(super) has_trailing_slash_in_discovery: bool,
    pub(super) introspection: Response,
    pub(super) rechecks: Response,
}

/// How a provider responds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Response {
    #[default]
    Active,
    /// Has `exp`, but no `iat`.
    ActiveForDecades,
    Inactive,
    Declines,
    Fails(UpstreamFault),
    /// Fails only for the tokens of clients, and not for the node's test calls.
    FailsForClients(UpstreamFault),
}

/// A clock, a JWKS endpoint, a provider, a revocation log, a store or a log file that follows the conditions.
#[derive(Debug)]
pub(super) struct Mock<T>(pub(super) Arc<Mutex<Conditions>>, pub(super) T);

impl Clock for Mock<(Instant, Unix)> {
    fn now(&self) -> Now {
        let elapsed = self.1.0.elapsed();
        let started_at = self.1.1;
        Now {
            boot: Moment::ORIGIN.plus(Duration::from_secs(1000) + elapsed),
            wall: started_at + elapsed.as_secs() + self.0.lock().clock_lead_seconds,
        }
    }
}

/// The second JWKS has another key under a `kid` of the first.
impl KeySource for Mock<[FixedKeys; 2]> {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        let conditions = self.0.lock();
        match conditions.is_jwks_down {
            true => Box::pin(async { Err(UpstreamError::new(UpstreamFault::Unreachable, "no route")) }),
            false => self.1[usize::from(conditions.is_kid_reused)].fetch(request),
        }
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.0
            .lock()
            .has_trailing_slash_in_discovery
            .then(|| "the same/".to_owned())
    }
}

pub(super) type SelectResponse = fn(&Conditions) -> Response;

impl TokenSource for Mock<SelectResponse> {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        let is_from_client = token.contains('.') || token.starts_with("opaque-");
        let result = match self.1(&self.0.lock()) {
            Response::Fails(fault) => Err(UpstreamError::new(fault, "no route")),
            Response::FailsForClients(fault) if is_from_client => Err(UpstreamError::new(fault, "no route")),
            Response::Active if is_from_client => Ok(TokenState::Active(Box::new(ActiveToken {
                claims: b"{}".to_vec(),
                ..ActiveToken::default()
            }))),
            Response::ActiveForDecades if is_from_client => Ok(TokenState::Active(Box::new(ActiveToken {
                audiences: Some(vec!["dev-api".to_owned()]),
                expires_at: Some(u32::MAX.into()),
                claims: b"{}".to_vec(),
                ..ActiveToken::default()
            }))),
            _ => Ok(TokenState::Inactive),
        };
        let delay = self.0.lock().is_provider_slow.then_some(STEP);
        Box::pin(async move {
            if let Some(delay) = delay {
                sleep(delay).await;
            }
            result
        })
    }

    fn recheck<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<TokenState>, UpstreamError>> {
        let declines = matches!(self.1(&self.0.lock()), Response::Declines);
        Box::pin(async move { Ok(Some(self.ask(token).await?).filter(|_| !declines)) })
    }

    fn identity(&self) -> String {
        "a mock".to_owned()
    }

    fn needs_credentials(&self) -> bool {
        true
    }

    fn inactive_advice(&self) -> Option<String> {
        Some("check the mock".to_owned())
    }
}

type LogResult<'a, T> = BoxFuture<'a, Result<T, PortError>>;

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $method(&self, $($name: $type),*) -> LogResult<'_, $output> {
            self.1.$method($($name),*)
        }
    )*};
}

impl Bus for Mock<Arc<Cluster>> {
    forward! {
        subscribe() -> BusStream;
        subscribe_as(me: Origin) -> BusStream;
        tell(member: Origin, message: Vec<u8>) -> ();
    }

    fn current_error(&self) -> Option<String> {
        self.0.lock().is_pubsub_denied.then(|| "NOPERM".to_owned())
    }
}

impl Log for Mock<Arc<Cluster>> {
    fn renewal_warning(&self) -> Option<String> {
        self.0.lock().is_password_outdated.then(|| "WRONGPASS".to_owned())
    }

    fn address_warning(&self) -> Option<String> {
        self.0
            .lock()
            .are_sentinels_down
            .then(|| "no Sentinel replies".to_owned())
    }

    fn isolation_warning(&self) -> Option<String> {
        self.0
            .lock()
            .are_replicas_lost
            .then(|| "Redis has lost all its replicas".to_owned())
    }

    fn replication_warning(&self) -> Option<String> {
        self.0.lock().is_wait_denied.then(|| "Redis rejects WAIT".to_owned())
    }

    fn commit(&self, commit: Commit) -> LogResult<'_, CommitResponse> {
        match self.0.lock().are_commits_refused {
            true => Box::pin(async { Err(PortError::Refused("NOPERM".into())) }),
            false => self.1.commit(commit),
        }
    }

    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> LogResult<'_, LogSlice> {
        Log::read(&*self.1, channel, from, limit)
    }

    forward! {
        heads() -> LogHeads;
        read_until(channel: ChannelId, until: Position, limit: usize) -> Vec<LogEntry>;
        load(channel: ChannelId, known: Option<Digests>) -> StoredTable;
        load_unproven(channel: ChannelId, known: Option<Digests>) -> (StoredTable, bool);
        mint(channel: ChannelId, expected: Option<Epoch>, epoch: Epoch, nonce: Nonce) -> bool;
        flush_l2(channel: ChannelId, nonce: Nonce) -> ();
        read_stamp(channel: ChannelId) -> LogStamp;
        write_stamp(channel: ChannelId, server: ServerId) -> ();
        purge(channel: ChannelId, elements: Vec<StoredRevocation>) -> ();
        reseal(channel: ChannelId, elements: Vec<(StoredRevocation, Vec<u8>)>) -> ();
    }
}

macro_rules! fail_while_down {
    ($($method:ident$(<$lifetime:lifetime>)?($($name:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $method$(<$lifetime>)?(&$($lifetime)? self, $($name: $type),*) -> $output {
            match self.0.lock().is_database_down {
                true => Box::pin(async { Err(StoreError::Unavailable("no route".into())) }),
                false => self.1.$method($($name),*),
            }
        }
    )*};
}

type StoreResult<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

impl Store for Mock<MemoryStore> {
    fail_while_down! {
        insert<'a>(row: &'a Row) -> StoreResult<'a, bool>;
        get(id: TokenId) -> StoreResult<'_, Option<Row>>;
        list<'a>(owner: &'a str, kind: Option<&'a str>, limit: u32) -> StoreResult<'a, Vec<Row>>;
        page(after: TokenId, limit: u32) -> StoreResult<'_, Vec<Row>>;
        swap<'a>(row: &'a Row) -> StoreResult<'a, bool>;
        end<'a>(owner: &'a str, kinds: [&'a str; 2], now: Unix) -> StoreResult<'a, Vec<TokenId>>;
        touch(id: TokenId, used_at: Unix) -> StoreResult<'_, ()>;
        sweep<'a>(filter: Sweep<'a>, limit: u32) -> StoreResult<'a, u64>;
    }
}

impl KeyStore for Mock<()> {
    fn get<'a>(&'a self, _: &'a str, _: &'a str) -> LogResult<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    fn put<'a>(&'a self, issuer: &'a str, kid: &'a str, _: String, _: Duration) -> LogResult<'a, ()> {
        self.remove(issuer, kid)
    }

    fn remove<'a>(&'a self, issuer: &'a str, _: &'a str) -> LogResult<'a, ()> {
        let error = (self.0.lock().is_key_store_down && issuer.starts_with("http:"))
            .then(|| PortError::Refused("no route".into()));
        Box::pin(std::future::ready(error.map_or(Ok(()), Err)))
    }
}

impl Destination for Mock<()> {
    fn write(&mut self, _: &[u8]) -> std::io::Result<()> {
        match self.0.lock().is_output_broken {
            true => Err(std::io::Error::other("no space")),
            false => Ok(()),
        }
    }

    fn notice(&self, _: DropCounts) -> String {
        String::new()
    }

    fn failed(&mut self, _: LineKind, _: &[u8]) {}
}
