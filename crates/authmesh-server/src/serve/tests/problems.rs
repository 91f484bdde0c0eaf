//! Causes every kind of problem, and checks that every view shows it until its cause is removed. Time is virtual, and
//! stands still while a command runs.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use authmesh_core::jose::{Algorithm, pair};
use authmesh_core::memory::{self, Hub, HubGossip};
use authmesh_core::ports::{
    ActiveToken, BoxFuture, Bus, BusStream, ChannelId, Clock, Commit, CommitResponse, Digests, Epoch, FetchedJwks,
    Gossip as _, Head, KeyFetch, KeySource, KeyStore, Log, LogSlice, Nonce, PortError, Position, StoredRevocation,
    StoredTable, TokenSource, TokenState, UpstreamError, UpstreamFault,
};
use authmesh_core::proto::keys::KeyPolicy;
use authmesh_core::proto::time::{Moment, Now, Unix};
use authmesh_core::sign_out::CallLimits;
use authmesh_core::{
    LogoutRules, OwnTokens, PROBLEM_KINDS, ProblemKind, Rules, Severity, SignOutProvider, Status, Token, UpstreamRules,
};
use authmesh_oidc::{HttpClient, SignOut};
use authmesh_testkit::Faulty;
use authmesh_tokens::{MemoryStore, NewToken, Row, Store, StoreError, Sweep, Table, TokenId, Tokens, WithTokens as _};
use parking_lot::Mutex;
use rcgen::KeyPair;
use tempfile::TempDir;
use tokio::time::{Instant, advance, sleep};

use super::forward::reports::with_followers;
use super::listener::tls::certificate;
use super::logs::CapturedLog;
use super::telemetry::collector::export_span;
use super::*;
use crate::cli::tests::run_at;
use crate::config::tests::config_with;
use crate::output::{Destination, DropCounts, LineKind, LineQueue};
use crate::serve::base::problems::{SERVER_PROBLEM_KINDS, StartupProblems, watch_queue};
use crate::serve::base::reload::WatchedFile;
use crate::serve::node::state_dir;
use crate::serve::observe::telemetry::Exporters;
use crate::serve::routing::original::OriginalRequest;
use crate::serve::routing::routes::Sender;
use crate::serve::run::config_reload::ConfigReloader;
use crate::serve::{Node, RunningNode, ServerCertificate, Sockets, api};

const PARTNER: &str = "https://partner.test";
const RECHECK_LIFETIME: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(500);

/// The state of everything around a node. The default is healthy.
#[derive(Debug, Clone, Default)]
struct Conditions {
    is_redis_down: bool,
    are_commits_refused: bool,
    is_gossip_cut: bool,
    is_snapshot_folder_gone: bool,
    is_password_file_empty: bool,
    is_database_down: bool,
    is_cache_source_down: bool,
    is_key_store_down: bool,
    is_flooded_with_revocations: bool,
    is_flooded_with_tags: bool,
    has_config_changed: bool,
    days_until_expiry: Option<i64>,
    is_output_broken: bool,
    is_collector_down: bool,
    does_proxy_omit_method: bool,
    are_connections_too_many: bool,
    is_admin_port_taken: bool,
    is_state_dir_missing: bool,
    is_snapshot_moved: bool,
    are_sign_outs_denied: bool,
    does_only_member_call_provider: bool,
    do_logouts_lack_sub: bool,
    is_kid_reused: bool,
    is_application_renamed: bool,
    is_snapshot_locked: bool,
    is_password_outdated: bool,
    are_sentinels_down: bool,
    are_replicas_lost: bool,
    is_wait_denied: bool,
    is_redis_full: bool,
    is_pubsub_denied: bool,
    is_refused_service_running: bool,
    clock_lead_seconds: u64,
    is_jwks_down: bool,
    is_provider_slow: bool,
    has_trailing_slash_in_discovery: bool,
    introspection: Response,
    rechecks: Response,
}

/// How a provider responds.
#[derive(Debug, Clone, Copy, Default)]
enum Response {
    #[default]
    Active,
    Inactive,
    Declines,
    Fails(UpstreamFault),
    /// Fails only for the tokens of clients, and not for the node's test calls.
    FailsForClients(UpstreamFault),
}

/// Whether a case begins when the node starts, and which tokens arrive meanwhile.
#[derive(Clone, Copy, PartialEq)]
enum Traffic {
    NoneSinceStart,
    OpaqueSinceStart,
    SignedSinceStart,
    None,
    Signed,
    /// The same token in every step.
    OneSigned,
    OpaquePairs,
    Revocations,
    KeyRefreshes,
    ApiKeys,
    CacheReads,
    TokenRevocations,
    RevocationBatches,
    Tags,
    Lines,
    Spans,
    FollowerCalls,
    Logouts,
    SignOuts,
    Connections,
    ProxyRequests,
    /// The fault is there at the start, and only a restart ends the problem.
    NoneUntilRestart,
}

/// The kind of problem, a part of its cause, the traffic, and what goes wrong.
type Case = (&'static str, &'static str, Traffic, fn(&mut Conditions));

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("blind", "unavailable", Traffic::None, |c| (c.is_redis_down, c.is_gossip_cut) = (true, true)),
    ("redis_unavailable", "unavailable", Traffic::None, |c| c.is_redis_down = true),
    ("commits_failing", "NOPERM", Traffic::Revocations, |c| c.are_commits_refused = true),
    ("pubsub_failing", "NOPERM", Traffic::None, |c| c.is_pubsub_denied = true),
    ("redis_connections_failing", "WRONGPASS", Traffic::None, |c| c.is_password_outdated = true),
    ("redis_unconfirmed", "no Sentinel", Traffic::None, |c| c.are_sentinels_down = true),
    ("redis_primary_isolated", "its replicas", Traffic::None, |c| c.are_replicas_lost = true),
    ("replication_unsafe", "rejects WAIT", Traffic::None, |c| c.is_wait_denied = true),
    ("redis_full", "OOM", Traffic::CacheReads, |c| c.is_redis_full = true),
    ("gossip_unreachable", "UDP", Traffic::None, |c| c.is_gossip_cut = true),
    ("snapshot_failing", "No such file", Traffic::Revocations, |c| c.is_snapshot_folder_gone = true),
    ("snapshot_shared", "is locked", Traffic::NoneSinceStart, |c| c.is_snapshot_locked = true),
    ("revocations_near_limit", "limit of 10", Traffic::TokenRevocations, |c| c.is_flooded_with_revocations = true),
    ("revocations_waiting", "limit is 8192", Traffic::RevocationBatches, |c| c.are_commits_refused = true),
    ("tags_at_limit", "limit of 10", Traffic::Tags, |c| c.is_flooded_with_tags = true),
    ("sign_outs_failing", "403", Traffic::SignOuts, |c| c.are_sign_outs_denied = true),
    ("sign_out_differs", "no `sign_out`", Traffic::NoneUntilRestart, |c| c.does_only_member_call_provider = true),
    ("clock_wrong", "10 min ahead", Traffic::None, |c| c.clock_lead_seconds = 600),
    ("clock_skew", "ahead of Redis", Traffic::None, |c| c.clock_lead_seconds = 10),
    ("keys_missing", "no route", Traffic::NoneSinceStart, |c| c.is_jwks_down = true),
    ("keys_refresh_failing", "trusted for another", Traffic::KeyRefreshes, |c| c.is_jwks_down = true),
    ("key_refused", "reuses the kid", Traffic::KeyRefreshes, |c| c.is_kid_reused = true),
    ("key_store_failing", "no route", Traffic::NoneSinceStart, |c| c.is_key_store_down = true),
    ("issuer_mismatch", "discovery document", Traffic::NoneSinceStart, |c| c.has_trailing_slash_in_discovery = true),
    ("issuer_name_differs", "another name", Traffic::NoneUntilRestart, |c| c.is_application_renamed = true),
    ("logouts_ineffective", "no subject (sub)", Traffic::Logouts, |c| c.do_logouts_lack_sub = true),
    ("credentials_rejected", "no route", Traffic::NoneSinceStart, |c| c.rechecks = Response::Fails(UpstreamFault::Configuration)),
    ("provider_failing", "no route", Traffic::NoneSinceStart, |c| c.introspection = Response::Fails(UpstreamFault::Unreachable)),
    // Anyone can cause these three with invalid tokens.
    ("provider_calls_dropped", "too many", Traffic::OpaquePairs, |c| c.is_provider_slow = true),
    ("token_checks_failing", "no route", Traffic::OpaqueSinceStart, |c| c.introspection = Response::FailsForClients(UpstreamFault::Configuration)),
    ("tokens_inactive", "every token as inactive", Traffic::OpaqueSinceStart, |c| c.introspection = Response::Inactive),
    ("rechecks_failing", "no route", Traffic::Signed, |c| c.rechecks = Response::FailsForClients(UpstreamFault::INVALID_RESPONSE)),
    ("rechecks_reject_all", "every token as inactive", Traffic::SignedSinceStart, |c| c.rechecks = Response::Inactive),
    ("rechecks_behind", "after its recheck was due", Traffic::OneSigned, |c| c.rechecks = Response::FailsForClients(UpstreamFault::Timeout)),
    ("rechecks_unsupported", "openid", Traffic::Signed, |c| c.rechecks = Response::Declines),
    ("file_unusable", "Keeping the current password", Traffic::None, |c| c.is_password_file_empty = true),
    ("certificate_expiring", "expires at", Traffic::None, |c| c.days_until_expiry = Some(13)),
    ("certificate_invalid", "expired at", Traffic::NoneSinceStart, |c| c.days_until_expiry = Some(-1)),
    ("cache_source_failing", "recent loads", Traffic::CacheReads, |c| c.is_cache_source_down = true),
    ("database_failing", "no route", Traffic::ApiKeys, |c| c.is_database_down = true),
    ("restart_needed", "server.drain", Traffic::None, |c| c.has_config_changed = true),
    ("audit_file_failing", "no space", Traffic::Lines, |c| c.is_output_broken = true),
    ("log_lines_dropped", "no space", Traffic::Lines, |c| c.is_output_broken = true),
    ("telemetry_failing", "HTTP 401", Traffic::Spans, |c| c.is_collector_down = true),
    ("state_dir_unusable", "No such file", Traffic::NoneUntilRestart, |c| c.is_state_dir_missing = true),
    ("snapshot_unused", "another file", Traffic::NoneUntilRestart, |c| c.is_snapshot_moved = true),
    ("admin_api_disabled", "cannot listen", Traffic::NoneUntilRestart, |c| c.is_admin_port_taken = true),
    ("connections_refused", "open files", Traffic::Connections, |c| c.are_connections_too_many = true),
    ("proxy_headers_missing", "one method", Traffic::ProxyRequests, |c| c.does_proxy_omit_method = true),
    ("follower_refused", "orders=AUDIENCE", Traffic::FollowerCalls, |c| c.is_refused_service_running = true),
];

/// A clock, a JWKS endpoint, a provider, a revocation log, a store or a log file that follows the conditions.
#[derive(Debug)]
struct Mock<T>(Arc<Mutex<Conditions>>, T);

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

type SelectResponse = fn(&Conditions) -> Response;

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

impl Bus for Mock<Arc<Cluster>> {
    fn subscribe(&self) -> LogResult<'_, BusStream> {
        self.1.subscribe()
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

    fn heads(&self) -> LogResult<'_, Vec<Option<Head>>> {
        self.1.heads()
    }

    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> LogResult<'_, LogSlice> {
        Log::read(&*self.1, channel, from, limit)
    }

    fn load(&self, channel: ChannelId, known: Option<Digests>) -> LogResult<'_, StoredTable> {
        self.1.load(channel, known)
    }

    fn mint(&self, channel: ChannelId, expected: Option<Epoch>, epoch: Epoch, nonce: Nonce) -> LogResult<'_, bool> {
        self.1.mint(channel, expected, epoch, nonce)
    }

    fn purge(&self, channel: ChannelId, elements: Vec<StoredRevocation>) -> LogResult<'_, ()> {
        self.1.purge(channel, elements)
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

/// The surroundings of a node and of a second member of its cluster.
struct Environment {
    conditions: Arc<Mutex<Conditions>>,
    started: (Instant, Unix),
    redis: Arc<Cluster>,
    l2: Arc<Faulty<Cluster>>,
    hub: Hub,
    gossip: [Arc<HubGossip>; 2],
    folder: TempDir,
    tls_key: KeyPair,
    snapshot_lock: Mutex<Option<File>>,
}

impl Environment {
    fn new() -> Self {
        // The nodes' clocks start ahead of the issuer's, so that every token needs a recheck.
        let started = (Instant::now(), now() + 300);
        let hub = Hub::new();
        let redis_clock = Arc::new(Mock(Arc::default(), started));
        let redis = Arc::new(Cluster::with(memory::Limits::default(), redis_clock));
        let this = Self {
            conditions: Arc::default(),
            started,
            l2: Faulty::new(Arc::clone(&redis)),
            redis,
            gossip: [(); 2].map(|()| Arc::new(hub.node())),
            hub,
            folder: tempfile::tempdir().unwrap(),
            snapshot_lock: Mutex::default(),
            tls_key: KeyPair::generate().unwrap(),
        };
        std::fs::create_dir(this.path("state")).unwrap();
        this.change(|_| {});
        this
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Replaces a file atomically, because the node may be reading it.
    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.path("new"), content).unwrap();
        std::fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    fn mock<T>(&self, inner: T) -> Mock<T> {
        Mock(Arc::clone(&self.conditions), inner)
    }

    fn change(&self, change: fn(&mut Conditions)) {
        let mut new = Conditions::default();
        change(&mut new);
        let old = std::mem::replace(&mut *self.conditions.lock(), new.clone());
        self.redis.set_available(!new.is_redis_down);
        self.l2.faults().clear();
        if new.is_redis_full {
            self.l2.faults().all().fail_with(PortError::Full("OOM".into()));
        }
        if let [Some(a), Some(b)] = self.gossip.each_ref().map(|gossip| gossip.address()) {
            self.hub.cut(a, b, new.is_gossip_cut);
        }
        *self.snapshot_lock.lock() = new.is_snapshot_locked.then(|| {
            let file = File::create(self.path("state/marks.lock")).unwrap();
            file.lock().unwrap();
            file
        });
        let password = if new.is_password_file_empty { "" } else { "a-password" };
        self.write("password", password);
        let certificate = certificate(&self.tls_key, [-9, new.days_until_expiry.unwrap_or(15)]);
        self.write("tls.pem", &(certificate.pem() + &self.tls_key.serialize_pem()));
        let drain = if new.has_config_changed { "1s" } else { "5s" };
        let config = format!(
            "server.drain = \"{drain}\"\ntls = {{ cert_file = \"tls.pem\", key_file = \"tls.pem\" }}\n\
             [[issuers]]\nurl = \"{PARTNER}\"\naudience = \"x\"\n"
        );
        self.write("watched.toml", &config);
        let folder = |is_gone| self.path(if is_gone { "elsewhere" } else { "state" });
        std::fs::rename(folder(old.is_snapshot_folder_gone), folder(new.is_snapshot_folder_gone)).unwrap();
    }
}

/// A logout token without `sub`.
fn logout_token(key: &pair::KeyPair, issuer: &str, now: Unix) -> String {
    let header = json!({ "alg": "EdDSA", "kid": "logout", "typ": "logout+jwt" });
    let claims = json!({
        "iss": issuer, "aud": "web", "iat": now, "exp": now + 120, "jti": "j1", "sid": "s1",
        "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
    });
    key.jws(&header, claims.to_string().as_bytes()).unwrap()
}

struct Fixture {
    node: RunningNode,
    member: AuthMesh,
    tokens: Tokens,
    issuer: DevIssuer,
    token: String,
    metrics: Metrics,
    files: WatchedFiles,
    admin: Router,
    /// The forward-auth API, with the settings that a case needs.
    forward: Router,
    forward_address: SocketAddr,
    logout_token: String,
    admin_url: String,
    config_file: String,
    conditions: Arc<Mutex<Conditions>>,
    lines: LineQueue,
    exporters: Arc<Exporters>,
}

impl Fixture {
    async fn start(environment: &Environment) -> Self {
        let bind = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        // `doctor` fetches the JWKS itself.
        let issuer_listener = bind().await;
        let issuer_url = &format!("http://{}", issuer_listener.local_addr().unwrap());
        let issuer = DevIssuer::with_shared_keys(issuer_url);
        let app = issuer.router();
        tokio::spawn(async move { axum::serve(issuer_listener, app).await.unwrap() });

        let metrics = Metrics::new().unwrap();
        let files = WatchedFiles::default();
        let jwks = fetch_jwks(&issuer).await;
        let ring = || KeyRing::new([1; 32], [[2; 32]]).unwrap();
        let redis = || Arc::clone(&environment.redis);
        let builder = |name: &str, index: usize| {
            let mut builder = AuthMesh::builder().name(name).key_ring(ring());
            if environment.conditions.lock().is_application_renamed {
                let tokens = OwnTokens::secret([b'x'; 32]).omits_issuer().signs_only_access_tokens();
                builder = builder.own_tokens(name, tokens, Rules::for_audiences(["dev-api"]));
            }
            builder
                .join_with_adapters(
                    Arc::new(environment.mock(redis())),
                    Arc::new(environment.mock(redis())),
                    Arc::clone(&environment.l2) as _,
                    redis(),
                )
                .gossip(Arc::clone(&environment.gossip[index]) as _)
        };
        let rules = Rules::for_audiences(["dev-api"]);
        let keys = || FixedKeys::new(jwks.clone());
        let mut recheck_rules = UpstreamRules::recheck_every(RECHECK_LIFETIME);
        // The rechecks of a single token fall behind long before they open the circuit breaker.
        recheck_rules.failures = 20;
        let mut opaque_rules = UpstreamRules::new(rules.clone().opaque(true));
        (opaque_rules.calls, opaque_rules.queue) = (1, 0);
        let provider = |select: SelectResponse| Arc::new(environment.mock(select));
        let table = Table::new(environment.mock(MemoryStore::default())).ring(ring());
        let table = table.clock(Arc::new(Mock(Arc::default(), environment.started)));
        let signing_keys = [(); 2].map(|()| pair::KeyPair::generate(Algorithm::EdDSA).unwrap());
        let key_sets = signing_keys.each_ref().map(|key| {
            let mut jwks: Value = serde_json::from_slice(&jwks).unwrap();
            jwks["keys"].as_array_mut().unwrap().push(key.jwk("logout"));
            FixedKeys::new(jwks.to_string())
        });
        let mut key_policy = KeyPolicy::DEFAULT;
        key_policy.refuse_changed_keys = true;
        let mut logout_rules = LogoutRules::for_clients(["web"]);
        logout_rules.whole_subject = true;
        let mesh = builder("a", 0)
            .clock(Arc::new(environment.mock(environment.started)))
            .max_revocations(10)
            .publish_keys(Arc::new(environment.mock(())))
            .snapshot(environment.path("state/marks"))
            .issuer_with(
                issuer_url,
                Arc::new(environment.mock(key_sets)),
                key_policy,
                rules.clone(),
            )
            .logout(issuer_url, logout_rules)
            .recheck(issuer_url, provider(|c| c.rechecks), recheck_rules)
            .upstream(PARTNER, provider(|c| c.introspection), opaque_rules)
            .tokens(&table, "https://own.test", "dev-api")
            .meter(metrics.meter());
        let mesh = mesh.start().await.unwrap();
        let mut member = builder("b", 1)
            .clock(Arc::new(Mock(Arc::default(), environment.started)))
            .issuer("https://other.test", Arc::new(keys()), rules.clone());
        if environment.conditions.lock().does_only_member_call_provider {
            let client = Arc::new(SignOut::new(&HttpClient::new().unwrap()));
            member = member
                .issuer(PARTNER, Arc::new(keys()), rules)
                .sign_out(PARTNER, client);
        }
        let member = member.start().await.unwrap();
        let tokens = table.tokens(&mesh).await.unwrap();
        let password_file = WatchedFile::new(
            "redis.password_file",
            environment.path("password"),
            "password",
            (),
            authmesh_core::setup::file::check_password,
        );
        files.watch(password_file, |()| Ok(()));

        let forward_listener = bind().await;
        let admin_listener = bind().await;
        let address = admin_listener.local_addr().unwrap();
        let config = format!(
            "admin.listen = \"{address}\"\ndanger.allow_http = true\n\
             [[issuers]]\nurl = \"{issuer_url}\"\naudience = \"x\"\n"
        );
        std::fs::write(environment.path("authmesh.toml"), config).unwrap();
        let settings = ForwardSettings::for_dev(&mesh, &[]);
        let node = Node {
            sign_out: SignOutService::new(mesh, Some(tokens.clone())),
            metrics: metrics.clone(),
            files: files.clone(),
        };
        let forward_address = forward_listener.local_addr().unwrap();
        // As with a limit of open files that leaves no room for clients.
        let limits = Limits {
            connections: 0,
            overflow_wait: Duration::ZERO,
            ..Limits::default()
        };
        let sockets = Sockets::new(forward_listener, Some((admin_listener, admin_access(CREDENTIAL))));
        Self {
            admin: admin_router(node.sign_out.clone(), admin_access(CREDENTIAL), files.clone()),
            node: RunningNode::start(node, sockets, settings.unwrap(), limits),
            forward: Router::new(),
            forward_address,
            logout_token: logout_token(&signing_keys[0], issuer_url, environment.started.1),
            admin_url: format!("http://{address}"),
            config_file: environment.path("authmesh.toml").display().to_string(),
            token: issuer.issue(&DevClaims::default(), DevAlg::Es256).unwrap(),
            issuer,
            member,
            tokens,
            metrics,
            files,
            conditions: Arc::clone(&environment.conditions),
            lines: LineQueue::default(),
            exporters: Arc::new(Exporters::none()),
        }
    }

    /// Starts the part of the server that has problems of this kind. Its threads and waits would slow down other cases.
    async fn start_part(&mut self, environment: &Environment, kind: &'static ProblemKind) {
        let mesh = self.node.mesh.clone();
        let path = environment.path("watched.toml");
        let started_with = Config::load(Some(&path), std::iter::empty()).unwrap();
        match kind.name {
            "restart_needed" => {
                let forward = self.node.forward_state.clone().unwrap();
                ConfigReloader {
                    started_with,
                    forward,
                    mesh,
                }
                .watch(&path, Vec::new(), &self.files);
            }
            "certificate_expiring" | "certificate_invalid" => {
                let certificate = ServerCertificate::load(&started_with.config.tls.unwrap());
                Arc::new(certificate.unwrap()).watch(&self.files, &mesh);
            }
            "audit_file_failing" | "log_lines_dropped" => {
                let lines = self.lines.clone();
                let destination = environment.mock(());
                std::thread::spawn(move || lines.write_to(destination));
                watch_queue(&mesh, self.files.stop_token(), kind, self.lines.clone());
            }
            "telemetry_failing" => {
                let conditions = Arc::clone(&self.conditions);
                let respond = async move || match conditions.lock().is_collector_down {
                    true => StatusCode::UNAUTHORIZED,
                    false => StatusCode::OK,
                };
                let mut config = started_with.config;
                config.telemetry.endpoint = Some(serve(Router::new().fallback(respond)).await);
                self.exporters = Arc::new(Exporters::new(&config, |_| None).unwrap());
                self.exporters.report_to(&mesh);
            }
            "sign_outs_failing" => {
                let conditions = Arc::clone(&self.conditions);
                let respond = async move || match conditions.lock().are_sign_outs_denied {
                    true => StatusCode::FORBIDDEN,
                    false => StatusCode::NO_CONTENT,
                };
                let request = format!("POST {}/{{subject}}", serve(Router::new().fallback(respond)).await);
                let http = HttpClient::builder().danger_allow_http(true).build().unwrap();
                let client: Arc<dyn SignOutProvider> = Arc::new(SignOut::new(&http).subject([request]).unwrap());
                let mut service = service_for(&mesh);
                service.steps = service
                    .steps
                    .with_providers([(PARTNER.to_owned(), client)].into(), CallLimits::default());
                self.admin = admin_router(service, admin_access(CREDENTIAL), self.files.clone());
            }
            "state_dir_unusable" => {
                let folder = environment.path(if self.conditions.lock().is_state_dir_missing {
                    "missing"
                } else {
                    ""
                });
                let mut problems = StartupProblems::default();
                state_dir::apply_defaults_in(&mut config_with(&[]), Some(&folder), &mut problems).unwrap();
                problems.report_to(&mesh);
            }
            "snapshot_unused" => {
                environment.write("marks", "");
                let is_moved = self.conditions.lock().is_snapshot_moved;
                let mut config = started_with.config;
                config.revocations.snapshot = Some(environment.path(if is_moved { "moved" } else { "state/../marks" }));
                let mut problems = StartupProblems::default();
                state_dir::apply_defaults_in(&mut config, Some(&environment.path("")), &mut problems).unwrap();
                problems.report_to(&mesh);
            }
            "admin_api_disabled" => {
                let mut config = config_with(&[("SERVER_LISTEN", "127.0.0.1:0"), ("ADMIN_TOKEN", CREDENTIAL)]);
                let is_taken = self.conditions.lock().is_admin_port_taken;
                config.admin.listen = Some(if is_taken {
                    self.forward_address
                } else {
                    config.server.listen
                });
                let sockets = Sockets::bind(&config, true, &self.files).await;
                sockets.unwrap().problems.report_to(&mesh);
            }
            "proxy_headers_missing" => {
                let route = [
                    ("ROUTES_0_PATH", "/"),
                    ("ROUTES_0_METHODS", "POST"),
                    ("ROUTES_0_SCOPES", "write"),
                ];
                let settings = &self.node.forward_state.as_ref().unwrap().settings;
                settings.reload(&config_with(&route), &mesh).unwrap();
            }
            "follower_refused" => {
                let settings = ForwardSettings::from_config(&with_followers(&["orders"]), &mesh).unwrap();
                let metrics = Metrics::new().unwrap();
                self.forward = api::forward::service(service_for(&mesh), settings, metrics, Limits::default()).router;
            }
            _ => {}
        }
    }

    async fn stop(self) {
        self.files.stop();
        tokio::join!(self.node.stop(), self.member.shutdown());
    }

    /// Sends the traffic of one step. Its results do not matter.
    async fn send(&self, traffic: Traffic, step: u32) {
        let mesh = &self.node.mesh;
        let name = format!("opaque-{}", crate::random::hex::<8>().unwrap());
        let signed = || self.issuer.issue(&DevClaims::default(), DevAlg::Es256).unwrap();
        match traffic {
            Traffic::OpaqueSinceStart => drop(mesh.verifier().verify(&name).await),
            Traffic::Signed | Traffic::SignedSinceStart => drop(mesh.verifier().verify(&signed()).await),
            Traffic::OpaquePairs if self.conditions.lock().is_provider_slow => {
                let (verifier, other) = (mesh.verifier(), name.repeat(2));
                drop(tokio::join!(verifier.verify(&name), verifier.verify(&other)));
            }
            Traffic::OneSigned => drop(mesh.verifier().verify(&self.token).await),
            Traffic::CacheReads => {
                let cache = mesh.cache::<u32>(authmesh_core::Namespace::new("profiles")).unwrap();
                let is_down = self.conditions.lock().is_cache_source_down;
                let loaded = std::future::ready(if is_down { Err(()) } else { Ok(step) });
                assert_eq!(cache.get_or_load(name, || loaded).await.is_err(), is_down);
            }
            Traffic::Revocations if step == 0 => drop(mesh.revoke(Subject::new(PARTNER, name)).await),
            Traffic::RevocationBatches if step < 2 && self.conditions.lock().are_commits_refused => {
                drop(
                    mesh.revoke_all((0..512).map(|_| Subject::new(PARTNER, name.clone())))
                        .await,
                );
            }
            Traffic::KeyRefreshes if step == 0 => {
                drop(send(&self.admin, "POST", "/v1/keys/refresh", "{}".into()).await)
            }
            Traffic::ApiKeys if step == 0 => drop(self.tokens.create(NewToken::api_key(name)).await),
            Traffic::TokenRevocations if step < 9 && self.conditions.lock().is_flooded_with_revocations => {
                drop(mesh.revoke(Token::new(signed())).await);
            }
            // Lets the revocations expire.
            Traffic::TokenRevocations if step == 0 && mesh.stats().marks >= 9 => {
                advance(Duration::from_secs(48 * 3600)).await
            }
            Traffic::Tags if self.conditions.lock().is_flooded_with_tags => {
                let cache = mesh.cache::<u32>(authmesh_core::Namespace::new("profiles")).unwrap();
                cache.invalidate_tag(&name).await.unwrap();
                let series = format!("authmesh_cache_invalidated_tags{{node=\"a\"}} {}\n", (step + 1).min(11));
                assert!(self.metrics.text().unwrap().contains(&series), "{series}");
            }
            Traffic::Tags if step == 0 && mesh.stats().invalidated_tags >= 10 => {
                advance(Duration::from_secs(48 * 3600)).await
            }
            Traffic::Lines => {
                // No further line is needed to notice the recovery.
                if self.conditions.lock().is_output_broken {
                    self.lines.push(LineKind::Audit, b"line\n");
                }
                self.lines.finish(Duration::MAX);
            }
            Traffic::Spans => export_span(&self.exporters).await,
            Traffic::Logouts if self.conditions.lock().do_logouts_lack_sub => {
                mesh.back_channel_logout(&self.logout_token).await.unwrap();
            }
            // No further sign-out is needed to notice the recovery.
            Traffic::SignOuts if self.conditions.lock().are_sign_outs_denied => {
                let body = json!({ "subject": "alice", "issuer": PARTNER });
                send(&self.admin, "POST", "/v1/revocations", body.to_string()).await;
            }
            Traffic::Connections if self.conditions.lock().are_connections_too_many => {
                TcpStream::connect(self.forward_address).unwrap();
            }
            Traffic::ProxyRequests if step == 0 && self.conditions.lock().does_proxy_omit_method => {
                let headers = http::HeaderMap::new();
                let routes = self.node.forward_state.as_ref().unwrap().settings.routes.load();
                routes
                    .rules_for(&OriginalRequest::parse(&headers).unwrap(), &headers, Sender::Proxy)
                    .unwrap();
            }
            Traffic::FollowerCalls if self.conditions.lock().is_refused_service_running => {
                let basic = basic("orders", &mesh.follower_secret("orders"));
                call(
                    &self.forward,
                    "POST",
                    "/follow/verify",
                    &[("Authorization", &basic)],
                    "{}",
                )
                .await;
            }
            _ => {}
        }
    }

    /// Whether each view shows the problem: `Health`, the two requests for JSON, the metric, `status` and `doctor`.
    async fn views(&self, kind: &ProblemKind, cause: &str) -> [bool; 6] {
        let name = kind.name;
        let command = |args: Vec<String>| {
            let url = self.admin_url.clone();
            tokio::task::spawn_blocking(move || {
                run_at(&url, CREDENTIAL, &args.iter().map(String::as_str).collect::<Vec<_>>())
            })
        };
        let status = command(vec!["status".into()]);
        let doctor = command(vec!["doctor".into(), "--config".into(), self.config_file.clone()]);
        let commands = [status.await.unwrap(), doctor.await.unwrap()];

        let health = self.node.mesh.health();
        let problem = health.problems.iter().find(|problem| problem.kind == name);
        let expected_status = match problem.map(|problem| problem.severity) {
            None | Some(Severity::Warning) => Status::Ok,
            Some(Severity::Blind) => Status::Blind,
            Some(_) => Status::Degraded,
        };
        assert_eq!(health.status, expected_status, "{name}: {:#?}", health.problems);
        let has_deadline = health
            .blind_in_seconds
            .is_some_and(|seconds| (3500..=3600).contains(&seconds));
        assert_eq!(
            has_deadline,
            problem.is_some() && name == "redis_unavailable",
            "{health:#?}"
        );

        let in_json = async |path| {
            let (_, json) = send(&self.admin, "GET", path, String::new()).await;
            assert_eq!(json["status"], json!(expected_status), "{json}");
            let mut listed = json["problems"].as_array().unwrap().iter();
            listed.any(|listed| listed["kind"] == name && listed["remedy"] == kind.remedy)
        };
        let [in_status, in_doctor] = commands.map(|(has_succeeded, text)| {
            assert_eq!(has_succeeded, expected_status == Status::Ok, "{name}: {text}");
            [&format!("({name}, for "), cause, kind.remedy]
                .iter()
                .all(|part| text.contains(part))
        });
        let series = format!("authmesh_problems{{kind=\"{name}\",node=\"a\"}} 1");
        [
            problem.is_some_and(|problem| problem.cause.contains(cause)),
            in_json("/v1/health").await,
            // The status page's request.
            in_json("/v1/health?troubled=true").await,
            self.metrics.text().unwrap().contains(&series),
            in_status,
            in_doctor,
        ]
    }
}

async fn check(kind: &'static ProblemKind, (name, cause, traffic, fault): Case, log: &CapturedLog) {
    let mut environment = Environment::new();
    let is_since_start = [
        Traffic::NoneSinceStart,
        Traffic::NoneUntilRestart,
        Traffic::OpaqueSinceStart,
        Traffic::SignedSinceStart,
    ]
    .contains(&traffic);
    if is_since_start {
        environment.change(fault);
    }
    let mut fixture = Fixture::start(&environment).await;
    fixture.start_part(&environment, kind).await;
    // Waiting for the log shows that the node finds the problem without being asked.
    let until_logged = async |traffic, level: &[&str], part: &str| {
        let is_match = |line: &String| line.contains(part) && level.iter().any(|level| line.contains(level));
        for step in 0..1000 {
            if log.with(&format!("problem=\"{name}\"")).iter().any(is_match) {
                return;
            }
            fixture.send(traffic, step).await;
            sleep(STEP).await;
        }
        panic!("{name} was not logged at {level:?}:\n{}", log.text());
    };
    sleep(Duration::from_secs(5)).await;
    if !is_since_start {
        assert_eq!(log.with("problem="), Vec::<String>::new(), "a healthy start");
        environment.change(fault);
    }
    until_logged(traffic, &[" WARN ", " ERROR "], cause).await;
    // The second member has the same problems with Redis and gossip, and may have logged them first.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(fixture.views(kind, cause).await, [true; 6], "{name}:\n{}", log.text());

    environment.change(|_| {});
    if let Some(expiry) = kind.expiry {
        advance(expiry).await;
    }
    if traffic == Traffic::NoneUntilRestart {
        fixture.stop().await;
        environment = Environment::new();
        fixture = Fixture::start(&environment).await;
        fixture.start_part(&environment, kind).await;
    } else {
        until_logged(traffic, &[" INFO "], "").await;
    }
    for step in 0..1000 {
        if fixture.node.mesh.health().problems.is_empty() {
            break;
        }
        fixture.send(traffic, step).await;
        sleep(STEP).await;
    }
    assert_eq!(fixture.views(kind, cause).await, [false; 6], "{name}:\n{}", log.text());
    fixture.stop().await;
}

#[test]
fn every_problem_is_in_every_view_until_its_cause_is_removed() {
    let kinds: Vec<_> = PROBLEM_KINDS.iter().chain(SERVER_PROBLEM_KINDS).collect();
    let names: Vec<_> = kinds.iter().map(|kind| kind.name).collect();
    assert_eq!(
        names,
        CASES.iter().map(|case| case.0).collect::<Vec<_>>(),
        "each kind needs a case"
    );

    // A failing case panics in its own thread, so that it does not hide the other cases.
    let fails = |(kind, case): &(&&'static ProblemKind, &Case)| {
        let kind = **kind;
        let case = **case;
        let thread = std::thread::spawn(move || {
            let (log, _guard) = CapturedLog::begin();
            // Files are reloaded on the runtime's other threads, whose lines belong to the log too.
            let subscriber = tracing::dispatcher::get_default(Clone::clone);
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.on_thread_start(move || std::mem::forget(tracing::dispatcher::set_default(&subscriber)));
            let runtime = runtime.enable_all().start_paused(true).build().unwrap();
            runtime.block_on(Box::pin(check(kind, case, &log)));
        });
        thread.join().is_err()
    };
    let failed = kinds.into_iter().zip(CASES).filter(fails).map(|(kind, _)| kind.name);
    assert_eq!(failed.collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn problems_with_a_provider_end_without_further_tokens() {
    use Traffic::{KeyRefreshes, OpaqueSinceStart as Opaque};
    use UpstreamFault::{Answer, Unreachable};
    // The second field is the time in seconds within which the problem must end.
    type Recovery = (&'static str, u64, Traffic, fn(&mut Conditions));
    #[rustfmt::skip]
    let cases: [Recovery; 5] = [
        ("keys_refresh_failing", 35, KeyRefreshes, |c| c.is_jwks_down = true),
        ("provider_failing", 35, Opaque, |c| c.introspection = Response::Fails(Answer)),
        ("provider_failing", 35, Opaque, |c| c.introspection = Response::FailsForClients(Unreachable)),
        ("token_checks_failing", 640, Opaque, |c| c.introspection = Response::FailsForClients(Answer)),
        ("tokens_inactive", 640, Opaque, |c| c.introspection = Response::Inactive),
    ];
    for (kind, seconds, traffic, fault) in cases {
        let environment = Environment::new();
        let fixture = Fixture::start(&environment).await;
        let mesh = &fixture.node.mesh;
        sleep(Duration::from_secs(10)).await;
        environment.change(fault);
        for step in 0..15 {
            fixture.send(traffic, step).await;
            sleep(STEP / 2).await;
        }
        assert_eq!(causes(mesh, kind).len(), 1, "{kind}: {:#?}", mesh.health());
        environment.change(|_| {});
        advance(Duration::from_secs(seconds - 30)).await;
        sleep(Duration::from_secs(30)).await;
        let health = mesh.health();
        let is_open = health.upstreams.iter().any(|upstream| upstream.open);
        assert!(health.problems.is_empty() && !is_open, "{kind}: {health:#?}");
        fixture.stop().await;
    }
}
