//! [`Builder`]: collects the settings of a node, and starts it. A private field is explained at its setter.

pub(crate) mod implicit_snapshot;
mod issuers;
mod local_keys;
mod own_tokens;
mod start;
mod variables;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::crypto::KeyRing;
use authmesh_proto::gossip::GossipConfig;
use authmesh_proto::keys::KeyPolicy;
use authmesh_proto::log_reader::LogReaderConfig;
use authmesh_proto::node::RevocationSummary;

use crate::base::error::BuildError;
use crate::base::{keyring, limits};
use crate::clock::{SystemClock, SystemEntropy};
use crate::cluster::capacity::CacheMemory;
use crate::cluster::node::Adapters;
use crate::mesh::handle::AuthMesh;
use crate::mesh::observer::Observer;
use crate::ports::{Bus, Clock, Entropy, Gossip, KeySource, KeyStore, Log, Members, Store, TokenSource, UpstreamError};
use crate::revoke::logout::LogoutRules;
use crate::revoke::sign_out::SignOutProvider;
use crate::setup::redis_note::NoteSettings;
use crate::setup::reload::WatchedFiles;
use crate::verify::introspection::UpstreamRules;
use crate::verify::issuer::{Factory, IssuerTemplate, LocalKey};
use crate::verify::policy::{Policy, ProofMemory, Rules};
use crate::verify::verifier::VerifierState;

pub use own_tokens::OwnTokens;

type IssuerSettings = (String, Option<Arc<dyn KeySource>>, KeyPolicy, Rules);

type StartStep = Box<dyn FnOnce(Builder) -> Result<Builder, BuildError> + Send>;

type StartedStep = Box<dyn FnOnce(&AuthMesh) + Send>;

type RegisterMetrics = Box<dyn FnOnce(&Arc<VerifierState>, &Arc<Observer>) + Send>;

/// Builds an [`AuthMesh`]. The documentation of each setter ends with its default.
#[must_use = "a builder does nothing until `start`"]
pub struct Builder {
    node: NodeSettings,
    verifier: VerifierSettings,
    mesh: MeshSettings,
    cluster: String,
    /// Set if the node must not start without the cluster's revocations. The message says why, and how to override it.
    revocation_evidence: Option<String>,
    awaited_revocations: Option<(RevocationSummary, String)>,
    former_ring_file: Option<PathBuf>,
    ring: Option<KeyRing>,
    /// The file from which `ring` was read.
    ring_file: Option<PathBuf>,
    redis_note: Option<NoteSettings>,
    /// `None` for a node without Redis.
    adapters: Option<Adapters>,
    gossip: Option<Arc<dyn Gossip>>,
    gossip_config: GossipConfig,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    entry_bytes: u64,
    cache_memory: Option<CacheMemory>,
    snapshot: Option<PathBuf>,
    is_snapshot_implicit: bool,
    former_snapshot: Option<PathBuf>,
    max_token_lifetime: Option<Duration>,
    refusal_logs_per_minute: u32,
    entries_to_warm: usize,
    start_steps: Vec<StartStep>,
    started_steps: Vec<StartedStep>,
    key_store: Option<Arc<dyn KeyStore>>,
}

/// The settings that go into the cluster node.
struct NodeSettings {
    name: Option<String>,
    address: String,
    unique_names: bool,
    log_reader: LogReaderConfig,
    max_revocations: usize,
}

/// The settings that go into the verifier and its issuers.
struct VerifierSettings {
    issuers: Vec<IssuerSettings>,
    /// The keys of those `issuers` that have no key source.
    local_keys: BTreeMap<String, Vec<LocalKey>>,
    templates: Vec<(IssuerTemplate, Factory, KeyPolicy, Rules)>,
    upstreams: Vec<(String, Arc<dyn TokenSource>, UpstreamRules)>,
    rechecks: BTreeMap<String, (Arc<dyn TokenSource>, UpstreamRules)>,
    logout_keys: BTreeMap<String, (Arc<dyn KeySource>, KeyPolicy)>,
    policy: Policy,
    verdict_bytes: u64,
    proof_memory: ProofMemory,
}

/// The settings for what [`AuthMesh`] adds to a running node.
struct MeshSettings {
    files: WatchedFiles,
    logouts: BTreeMap<String, LogoutRules>,
    sign_outs: BTreeMap<String, Arc<dyn SignOutProvider>>,
    metrics: Option<RegisterMetrics>,
    observe_every: Option<Duration>,
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder")
            .field("name", &self.node.name)
            .field("cluster", &self.cluster)
            .field("policy", &self.verifier.policy)
            .finish_non_exhaustive()
    }
}

impl AuthMesh {
    /// Settings for a new node.
    pub fn builder() -> Builder {
        Builder::new()
    }
}

impl Builder {
    const DEFAULT_CLUSTER: &str = "authmesh";

    fn new() -> Self {
        Self {
            node: NodeSettings {
                name: None,
                address: String::new(),
                unique_names: false,
                log_reader: LogReaderConfig::default(),
                max_revocations: limits::REVOCATIONS,
            },
            verifier: VerifierSettings {
                issuers: Vec::new(),
                local_keys: BTreeMap::new(),
                templates: Vec::new(),
                upstreams: Vec::new(),
                rechecks: BTreeMap::new(),
                logout_keys: BTreeMap::new(),
                policy: Policy::default(),
                verdict_bytes: 64 << 20,
                proof_memory: ProofMemory::default(),
            },
            mesh: MeshSettings {
                files: WatchedFiles::default(),
                logouts: BTreeMap::new(),
                sign_outs: BTreeMap::new(),
                metrics: None,
                observe_every: None,
            },
            cluster: Self::DEFAULT_CLUSTER.into(),
            revocation_evidence: None,
            awaited_revocations: None,
            former_ring_file: None,
            ring: None,
            ring_file: None,
            redis_note: None,
            adapters: None,
            gossip: None,
            gossip_config: GossipConfig::default(),
            clock: Arc::new(SystemClock),
            entropy: Arc::new(SystemEntropy),
            entry_bytes: 64 << 20,
            cache_memory: None,
            snapshot: None,
            is_snapshot_implicit: false,
            former_snapshot: None,
            max_token_lifetime: None,
            refusal_logs_per_minute: 0,
            entries_to_warm: 0,
            start_steps: Vec::new(),
            started_steps: Vec::new(),
            key_store: None,
        }
    }

    /// The node's name, for logs, metrics, receipts and the list of members. Default: the host name.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.node.name = Some(name.into());
        self
    }

    /// The address that the list of cluster members shows for this node. Default: empty.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.node.address = address.into();
        self
    }

    /// The cluster's name. Nodes of different clusters cannot read each other's data. Default: `authmesh`.
    pub fn cluster(mut self, cluster: impl Into<String>) -> Self {
        self.cluster = cluster.into();
        self
    }

    /// Whether node [`name`](Self::name)s are unique in the cluster, as with the pods of a StatefulSet. If so, a
    /// restarted node replaces its previous process, even at another address. Other nodes stop waiting for the previous
    /// process after 5 s of silence (15 s with Redis). If that process is still alive, it stays blind until it is
    /// restarted. Default: `false`.
    pub fn unique_names(mut self, unique: bool) -> Self {
        self.node.unique_names = unique;
        self
    }

    /// Whether the cluster already exists. If so, the node verifies no tokens until it has the revocations, and
    /// [`AuthMesh::health`] reports why. The node does not serve without them while Redis is unreachable. Nor does it
    /// start a new cluster, in which revoked tokens would be accepted.
    ///
    /// Redis or another node can supply the revocations. The node's own [`snapshot`](Self::snapshot) can fill an empty
    /// Redis only if the snapshot contains at least one revocation. A cluster that another node starts while this node
    /// is waiting does not count, because it has none of the revocations. Default: `false`, which every node needs at
    /// the first start of a cluster.
    pub fn existing_cluster(mut self, exists: bool) -> Self {
        let cause = "cluster.existing is set, so this node waits for the revocations from Redis or another node. To start \
                     without them, set cluster.existing = false";
        self.revocation_evidence = exists.then(|| cause.to_owned());
        self
    }

    /// Like [`Builder::existing_cluster`], for a caller with its own evidence that the cluster has revocations. `cause`
    /// is the message for operators: it names the evidence, and says how to start anyway.
    #[doc(hidden)]
    pub fn expect_revocations(mut self, cause: impl Into<String>) -> Self {
        self.revocation_evidence = Some(cause.into());
        self
    }

    /// Makes the node wait until it has the revocations of an earlier [`AuthMesh::revocation_summary`], or they have
    /// expired. `cause` is as for [`Builder::expect_revocations`].
    #[doc(hidden)]
    pub fn await_revocations(mut self, summary: RevocationSummary, cause: impl Into<String>) -> Self {
        self.awaited_revocations = Some((summary, cause.into()));
        self
    }

    /// Keeps a note on disk, by which the next start detects a Redis that lacks the revocations.
    #[doc(hidden)]
    pub fn redis_note(mut self, settings: NoteSettings) -> Self {
        self.redis_note = Some(settings);
        self
    }

    /// For a program that watches files before its node starts.
    #[doc(hidden)]
    pub fn watched_files(mut self, files: WatchedFiles) -> Self {
        self.mesh.files = files;
        self
    }

    /// The node's previous key ring, with which an existing snapshot may still be encrypted.
    #[doc(hidden)]
    pub fn former_key_ring_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.former_ring_file = Some(path.into());
        self
    }

    /// The key ring that all nodes of the cluster share. Default: a random one, which suits a single process only.
    pub fn key_ring(mut self, ring: KeyRing) -> Self {
        self.ring = Some(ring);
        self.ring_file = None;
        self
    }

    /// A file with the key ring ([`RingFile`](keyring::RingFile)). The node checks it for changes every 5 s, so a
    /// rotation needs no restart. Only its owner should be able to read it. Default: none.
    pub fn key_ring_file(self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        self.at_start(move |builder| {
            let ring = keyring::load(&path).map_err(|error| BuildError::new("key_ring_file", error.to_string()))?;
            Ok(Self {
                ring: Some(ring),
                ring_file: Some(path),
                ..builder
            })
        })
    }

    /// Joins a cluster through one adapter, such as Redis, for the revocation log, pub/sub, L2 and the member list.
    /// Default: none; the node is a local cache, and revocations stay on it.
    pub fn join<A: Log + Bus + Store + Members + 'static>(self, adapter: Arc<A>) -> Self {
        self.join_with_adapters(adapter.clone(), adapter.clone(), adapter.clone(), adapter)
    }

    /// Like [`Builder::join`], with a separate adapter for each trait, for instance to inject faults.
    pub fn join_with_adapters(
        mut self,
        log: Arc<dyn Log>,
        bus: Arc<dyn Bus>,
        store: Arc<dyn Store>,
        members: Arc<dyn Members>,
    ) -> Self {
        self.adapters = Some((log, bus, store, members));
        self
    }

    /// Joins the cluster by gossip: either instead of Redis, or in addition to it, so that the node stays coherent
    /// while Redis is down.
    ///
    /// Either all nodes of a cluster use gossip or none does. Default: none.
    pub fn gossip(mut self, adapter: Arc<dyn Gossip>) -> Self {
        self.gossip = Some(adapter);
        self
    }

    /// Periods and limits of gossip. The node overwrites the fields that it knows itself: the lease, whether there is a
    /// Redis, the random seed, and the supported versions. Default: [`GossipConfig::default`].
    pub fn gossip_config(mut self, config: GossipConfig) -> Self {
        self.gossip_config = config;
        self
    }

    /// Adds an issuer: its key source, and the rules for its tokens. `url` is compared with `iss` byte by byte.
    pub fn issuer(self, url: impl Into<String>, source: Arc<dyn KeySource>, rules: Rules) -> Self {
        self.issuer_with(url, source, KeyPolicy::default(), rules)
    }

    /// Adds an issuer with a policy for fetching its keys.
    pub fn issuer_with(
        mut self,
        url: impl Into<String>,
        source: Arc<dyn KeySource>,
        keys: KeyPolicy,
        rules: Rules,
    ) -> Self {
        self.verifier.issuers.push((url.into(), Some(source), keys, rules));
        self
    }

    /// Adds all issuers whose `iss` matches a pattern ([`IssuerTemplate`]), each with its own JWKS. `factory` creates
    /// the key source for an exact `iss`. It must not block or do I/O.
    ///
    /// A node learns such an issuer from the first token that names it and whose claims pass the rules. Until one of
    /// its tokens is verified, its JWKS fetches are limited by [`IssuerTemplate::first_fetch_limit`]. If the node
    /// cannot learn the issuer now, it returns [`VerifyError::CouldNotAsk`](crate::VerifyError::CouldNotAsk).
    ///
    /// Policies and [`Builder::logout`] refer to a template by its pattern. An individually configured issuer takes
    /// precedence over a template. Default: none.
    ///
    /// List the allowed tenants with [`IssuerTemplate::allow`] if you can. Otherwise, tokens with made-up tenants can
    /// delay the first request of a new tenant. The templates of `authmesh::oidc` reach only public addresses and use
    /// no HTTP proxy, so configure an issuer on a private network individually.
    pub fn issuer_template(
        mut self,
        template: impl Into<IssuerTemplate>,
        factory: impl Fn(&str) -> Result<Arc<dyn KeySource>, UpstreamError> + Send + Sync + 'static,
        keys: KeyPolicy,
        rules: Rules,
    ) -> Self {
        self.verifier
            .templates
            .push((template.into(), Box::new(factory), keys, rules));
        self
    }

    /// Adds an issuer whose provider validates the tokens, by introspection or any other call. `issuer` is the value of
    /// `iss`, or any name if its tokens have none. The node asks the provider about each JWS with that `iss`, and about
    /// opaque tokens if the rules accept them. See `docs/providers/opaque-tokens.md`.
    ///
    /// `Provider::introspection` and `Provider::userinfo` in `authmesh::oidc` create a `source`. A stream stays open if
    /// only the provider revokes its token.
    pub fn upstream(mut self, issuer: impl Into<String>, source: Arc<dyn TokenSource>, rules: UpstreamRules) -> Self {
        self.verifier.upstreams.push((issuer.into(), source, rules));
        self
    }

    /// Confirms the tokens of an issuer that was added with [`Builder::issuer`] with its provider, in the background.
    /// A token that the provider reports as inactive is rejected within [`UpstreamRules::lifetime`]. While the provider
    /// is unavailable, the signature decides, except for [sensitive](crate::Verifier::sensitive) verifiers and beyond a
    /// verifier's [`max_age`](crate::Verifier::max_age).
    ///
    /// Start with [`UpstreamRules::recheck_every`]. The fields `tokens` and `stale_for` have no effect. Default: no
    /// rechecks. See `docs/sign-out/at-the-provider.md`.
    pub fn recheck(mut self, issuer: impl Into<String>, source: Arc<dyn TokenSource>, rules: UpstreamRules) -> Self {
        self.verifier.rechecks.insert(issuer.into(), (source, rules));
        self
    }

    /// Lets [`AuthMesh::sign_out_user`] and [`AuthMesh::sign_out_session`] also terminate the sessions and refresh
    /// tokens at an issuer's provider. Default: they leave the provider's refresh tokens working.
    pub fn sign_out(mut self, issuer: impl Into<String>, provider: Arc<dyn SignOutProvider>) -> Self {
        self.mesh.sign_outs.insert(issuer.into(), provider);
        self
    }

    /// Accepts logout tokens from an issuer that was added with [`Builder::issuer`], or from those of a template, named
    /// by its pattern. An issuer that was added with [`Builder::upstream`] also needs [`Builder::logout_keys`].
    /// Default: from no issuer. See [`AuthMesh::back_channel_logout`].
    pub fn logout(mut self, issuer: impl Into<String>, rules: LogoutRules) -> Self {
        self.mesh.logouts.insert(issuer.into(), rules);
        self
    }

    /// The JWKS for the logout tokens of an issuer that was added with [`Builder::upstream`]. The node does not verify
    /// access tokens with these keys. Default: none.
    pub fn logout_keys(mut self, issuer: impl Into<String>, source: Arc<dyn KeySource>, keys: KeyPolicy) -> Self {
        self.verifier.logout_keys.insert(issuer.into(), (source, keys));
        self
    }

    /// Settings of the default verification policy, which accepts all issuers that are added to this builder. Default:
    /// [`Policy::default`].
    pub fn policy(mut self, policy: Policy) -> Self {
        self.verifier.policy = policy;
        self
    }

    /// Timing settings for reading the revocation log. Default: [`LogReaderConfig::default`].
    pub fn log_reader(mut self, log_reader: LogReaderConfig) -> Self {
        self.node.log_reader = log_reader;
        self
    }

    /// Memory for verdicts, in bytes, bookkeeping included. Each verdict counts as the size of its claims plus about
    /// 800 bytes. Default: 64 MiB.
    pub fn verdict_bytes(mut self, bytes: u64) -> Self {
        self.verifier.verdict_bytes = bytes;
        self
    }

    /// Memory for your own cached data ([`AuthMesh::cache`]), in bytes, bookkeeping included. A value counts with its
    /// size in JSON. Default: 64 MiB.
    pub fn entry_bytes(mut self, bytes: u64) -> Self {
        self.entry_bytes = bytes;
        self
    }

    /// One limit for both caches, which replaces [`verdict_bytes`](Self::verdict_bytes) and
    /// [`entry_bytes`](Self::entry_bytes). Default: none.
    pub fn cache_memory(mut self, memory: CacheMemory) -> Self {
        self.cache_memory = Some(memory);
        self
    }

    /// The node creates no more revocations once the cluster has this many, except those of clients, signing keys and
    /// issuers. [Invalidated tags](crate::Cache::invalidate_tag) have a separate limit of the same size.
    /// Default: 1,000,000.
    pub fn max_revocations(mut self, cap: usize) -> Self {
        self.node.max_revocations = cap;
        self
    }

    /// A file in which this node keeps the cluster's revocations, encrypted, for its next start. They are in effect
    /// before the first request, and the node restores them if Redis was emptied while no node ran. It writes the file
    /// a second after a change (up to 30 s if there are very many), and at shutdown; each revocation takes about 100
    /// bytes. Every node needs its own file, and a [`Builder::key_ring`]. Default: none.
    ///
    /// Without Redis, the node also writes each of its own revocations before it returns the receipt.
    ///
    /// If the node cannot read the file, it verifies no tokens until Redis or a member has supplied the revocations.
    /// Then it renames the file; the new name contains `.refused-`. To start without them, delete the file.
    pub fn snapshot(mut self, path: impl Into<PathBuf>) -> Self {
        self.snapshot = Some(path.into());
        self
    }

    /// The maximum token lifetime that any policy of this node accepts. Revocations are kept for the highest such limit
    /// of all nodes. After the limit is raised, tokens that were issued earlier keep the old limit. Default: the
    /// maximum in the rules of the issuers.
    pub fn max_token_lifetime(mut self, lifetime: Duration) -> Self {
        self.max_token_lifetime = Some(lifetime);
        self
    }

    /// The clocks. Default: [`SystemClock`].
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// The random source. Default: [`SystemEntropy`].
    pub fn entropy(mut self, entropy: Arc<dyn Entropy>) -> Self {
        self.entropy = entropy;
        self
    }

    pub(crate) fn metrics(
        mut self,
        register: impl FnOnce(&Arc<VerifierState>, &Arc<Observer>) + Send + 'static,
    ) -> Self {
        self.mesh.metrics = Some(Box::new(register));
        self
    }

    /// Runs the consistency check of L1 ([`AuthMesh::observe`]) with its defaults at this interval, with 25 % jitter.
    /// The minimum interval is 1 s. Default: never.
    pub fn observe_every(mut self, every: Duration) -> Self {
        self.mesh.observe_every = Some(every);
        self
    }

    /// Logs up to this many rejected requests per minute and reason, and the number of omitted ones. A line has the
    /// reason, method, host and path, and the token's issuer, audience, client and key; never the token, its subject or
    /// the query. Target `authmesh::refused`, level info. Default: 0, none.
    pub fn log_refusals(mut self, each_minute: u32) -> Self {
        self.refusal_logs_per_minute = each_minute;
        self
    }

    /// Warms each cache namespace ([`AuthMesh::cache`]) when it is declared. The node asks a member by gossip for the
    /// hashed keys of this many hot entries, and reads them from L2 in the background. At most 1,000. Default: 0, off.
    ///
    /// Verdicts are not warmed, because their cache keys depend on a secret that never leaves the process.
    pub fn warm_from_peers(mut self, entries: usize) -> Self {
        self.entries_to_warm = entries;
        self
    }

    /// Runs a step when the node starts, before the settings are checked. For extensions whose settings can be invalid,
    /// or depend on setters that are called later ([`Builder::cluster_name`]). Steps run in the order of these
    /// calls. Default: none.
    pub fn at_start(mut self, step: impl FnOnce(Self) -> Result<Self, BuildError> + Send + 'static) -> Self {
        self.start_steps.push(Box::new(step));
        self
    }

    /// Runs a step once the node is running, before [`Builder::start`] returns. For extensions with background tasks.
    /// Default: none.
    pub fn after_start(mut self, step: impl FnOnce(&AuthMesh) + Send + 'static) -> Self {
        self.started_steps.push(Box::new(step));
        self
    }

    /// The cluster's name as set so far.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        &self.cluster
    }

    /// Copies the signing keys of the configured issuers into a store, where other programs read them. A key stays
    /// there for as long as it is trusted, and is removed when it leaves the issuer's JWKS. Default: none.
    ///
    /// The Redis adapter is such a store, [`MemoryKeys`](crate::memory::MemoryKeys) another, and you can write one.
    /// Protect the store: anyone who can write to it can add a key, and its readers then accept forged tokens.
    /// Nodes never verify a token with a key from the store.
    pub fn publish_keys(mut self, store: Arc<dyn KeyStore>) -> Self {
        self.key_store = Some(store);
        self
    }

    /// How many DPoP proofs this node remembers to detect replays. Default: [`ProofMemory::default`].
    pub fn proof_memory(mut self, memory: ProofMemory) -> Self {
        self.verifier.proof_memory = memory;
        self
    }
}
