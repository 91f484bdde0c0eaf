//! Checks the builder's settings, assembles the node, and starts its background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::announced::PROTOCOL_LEVEL;
use authmesh_proto::crypto::{KeyRing, Sealer};
use authmesh_proto::gossip::{GossipConfig, MemberInfo, Speaks};
use authmesh_proto::hot::MAX_HOT;
use authmesh_proto::time::Moment;
use authmesh_proto::wire;

use super::issuers::Providers;
use super::{Builder, MeshSettings, NodeSettings, VerifierSettings};
use crate::base::error::BuildError;
use crate::base::{keyring, limits};
use crate::cluster::cache::{Caches, keep_publishing_namespaces};
use crate::cluster::capacity::{CacheMemory, resize_to_container};
use crate::cluster::l1::Pool;
use crate::cluster::node::{
    Adapters, Codec, Driver, Node, NodeParts, Ports, SnapshotState, gossip_node, keep_publishing_stats, keep_reporting,
    reencrypt_on_key_change,
};
use crate::cluster::snapshot::{FormerIdentity, Snapshot};
use crate::memory;
use crate::mesh::cleanup::keep_clean;
use crate::mesh::handle::{AuthMesh, Inner};
use crate::mesh::observer::{Observer, ObserverResponder};
use crate::mesh::review::keep_reviewing_problems;
use crate::ports::{BoxFuture, Clock, Entropy, Gossip, GossipStream, KeyStore, Store};
use crate::revoke::follow::OnDemand;
use crate::revoke::revoker::Revoker;
use crate::revoke::sign_out::{CallLimits, ProviderComparison, SignOutProvider, SignOuts, announce_providers};
use crate::setup::host;
use crate::setup::redis_note::RedisNote;
use crate::verify::issuer::{Issuer, Registry};
use crate::verify::verifier::{Verifier, VerifierState};

/// How long `start` waits for the revocations. After that the node starts blind, and keeps loading them.
const START_TIMEOUT: Duration = Duration::from_secs(2);

const MIN_OBSERVE_PERIOD: Duration = Duration::from_secs(1);

/// With more issuers than this, the first JWKS fetches are spread over time.
const MAX_IMMEDIATE_FETCHES: usize = 16;
/// The window over which the first fetches are spread grows by this much per issuer, up to a limit.
const FETCH_WINDOW_PER_ISSUER: Duration = Duration::from_millis(25);
const MAX_FETCH_WINDOW: Duration = Duration::from_secs(10);

impl Builder {
    /// Starts the node in the current tokio runtime. Waits at most 2 s for the revocations and, with gossip, for the
    /// lease. After that the node starts blind and keeps trying.
    ///
    /// # Errors
    /// When settings are missing or contradict each other, or gossip could not be opened. Nothing is running then.
    pub async fn start(self) -> Result<AuthMesh, BuildError> {
        let mesh = self.start_without_waiting().await?;
        mesh.wait_for_revocations(START_TIMEOUT).await;
        Ok(mesh)
    }

    /// Like [`start`](Self::start), without waiting for the revocations. For programs that must be able to stop during
    /// the wait: they call [`AuthMesh::wait_for_revocations`], and [`AuthMesh::shutdown`] at any time.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub async fn start_without_waiting(self) -> Result<AuthMesh, BuildError> {
        self.assemble_boxed().await
    }

    /// The box compiles the node's tasks once, in this crate. An `async fn` is compiled in each crate that awaits it.
    fn assemble_boxed(self) -> BoxFuture<'static, Result<AuthMesh, BuildError>> {
        Box::pin(self.assemble())
    }

    /// Waits only for the snapshot and for gossip. The dry run has neither, and polls this future just once.
    async fn assemble(mut self) -> Result<AuthMesh, BuildError> {
        // Each step gets the whole builder, so the list cannot be moved out of it.
        for step in take(&mut self.start_steps) {
            self = step(self)?;
        }
        let max_token_lifetime = self.check()?;

        let has_redis = self.adapters.is_some();
        let is_alone = !has_redis && self.gossip.is_none();
        let snapshot = self.snapshot.as_deref().map(Snapshot::new).transpose()?;
        let note = self
            .redis_note
            .zip(self.ring.as_ref())
            .map(|(settings, ring)| RedisNote::new(settings, &self.cluster, ring));
        let chosen_snapshot = self.snapshot.as_deref().filter(|_| !self.is_snapshot_implicit);
        let awaited_revocations = match &note {
            Some(note) => note.awaited_revocations(chosen_snapshot),
            None => self.awaited_revocations,
        };
        let ring = choose_ring(self.ring, &*self.entropy, is_alone, snapshot.is_some())?;

        let shared_pool = self.cache_memory.map(CacheMemory::pool);
        let entry_pool = shared_pool.clone().unwrap_or_else(|| Pool::new(self.entry_bytes));
        let ports = build_ports(self.adapters, &self.clock, &self.entropy, &entry_pool);
        let now = self.clock.boot();

        // The codec encrypts with the key ring, and its `namer` makes the keyed hashes of IDs and cache keys.
        let codec = Codec::new(&ring, &self.cluster, Arc::clone(&self.entropy));
        let caches = Arc::new(Caches::new(
            &entry_pool,
            self.entries_to_warm,
            &codec.namer,
            &*self.entropy,
        ));
        let sign_outs = &self.mesh.sign_outs;
        let (node, registry) = self
            .node
            .build(ports, codec, &caches, sign_outs, max_token_lifetime, is_alone);
        if self.gossip.is_some() && !has_redis && self.gossip_config.expect == 0 {
            warn_of_unknown_cluster_size();
        }

        let (verifier, providers) = self
            .verifier
            .build(&node, caches, &registry, shared_pool.clone(), now)?;
        let state = Arc::clone(&verifier.shared);
        if let Some(issuer) = sign_outs.keys().find(|issuer| !verifier.accepts_issuer(issuer)) {
            let problem = format!("{issuer} is not one of the mesh's issuers; add it with `issuer` too");
            return Err(BuildError::new("sign_out", problem));
        }

        let identities = former_identities(self.former_ring_file.as_deref(), &ring, &self.cluster);
        let former_state = self
            .former_snapshot
            .and_then(|path| Snapshot::find_foreign(&path, &identities, node.now().wall));
        let (snapshot_state, snapshot_writer) = match (former_state, snapshot) {
            (Some(foreign), _) => (foreign, None),
            (None, Some(snapshot)) => {
                let (loaded, writer) = snapshot.load(&node, identities).await?;
                let proves_nothing = self.is_snapshot_implicit && loaded.is_readable();
                (
                    if proves_nothing { SnapshotState::Absent } else { loaded },
                    Some(writer),
                )
            }
            (None, None) => (SnapshotState::Absent, None),
        };
        node.decide_start(snapshot_state, self.revocation_evidence, is_alone);
        if let Some((summary, cause)) = awaited_revocations {
            node.await_revocations(summary, cause);
        }

        let gossip = match self.gossip {
            Some(port) => Some(open_gossip(&node, port, self.gossip_config).await?),
            None => None,
        };

        // Nothing can fail from here on, so a failed start leaves no task running.
        if let Some(writer) = snapshot_writer {
            node.tasks.spawn(writer.run(Arc::clone(&node)));
        }
        if let Some(note) = note.filter(|_| has_redis && chosen_snapshot.is_none()) {
            node.tasks.spawn(note.keep_updated(Arc::clone(&node)));
        }
        spawn_node_tasks(&verifier, gossip, self.refusal_logs_per_minute);
        spawn_issuer_tasks(&state);
        spawn_provider_tasks(&state, providers);
        spawn_cache_tasks(&state, shared_pool, self.cache_memory, self.key_store.as_ref());

        let mesh = self.mesh.build(verifier, max_token_lifetime, now);
        mesh.start_reloading(self.ring_file.as_deref(), ring);
        for step in self.started_steps {
            step(&mesh);
        }
        Ok(mesh)
    }

    /// Checks the settings. Returns the longest lifetime that a token may have.
    fn check(&self) -> Result<Duration, BuildError> {
        if self.cluster.is_empty() || self.cluster.len() > 64 {
            return Err(BuildError::new("cluster", "its name must have 1 to 64 bytes"));
        }
        // Several instances of a service may share a host.
        if self.node.unique_names && self.node.name.as_deref().is_none_or(|name| name == host::UNKNOWN_NAME) {
            return Err(BuildError::new(
                "unique_names",
                "requires an explicit node name other than \"node\": set `name`, or `cluster.node` in the server's configuration",
            ));
        }

        let VerifierSettings {
            issuers,
            templates,
            upstreams,
            logout_keys,
            ..
        } = &self.verifier;
        for (issuer, _, rules) in upstreams {
            rules.check(issuer)?;
        }
        if self.entries_to_warm > MAX_HOT {
            return Err(BuildError::new("warm_from_peers", "must be at most 1,000"));
        }
        self.verifier.proof_memory.check()?;

        let is_upstream = |issuer: &str| upstreams.iter().any(|(url, ..)| url == issuer);
        for (issuer, rules) in &self.mesh.logouts {
            rules.check(issuer)?;
            let is_template = templates.iter().any(|(template, ..)| template.pattern() == issuer);
            let has_keys = logout_keys.contains_key(issuer) || issuers.iter().any(|(url, ..)| url == issuer);
            if !is_template && !has_keys {
                let problem = if is_upstream(issuer) {
                    format!("{issuer} has no JWKS to verify logout tokens with; add one with `logout_keys`")
                } else {
                    format!("{issuer} is not one of the mesh's issuers; add it with `issuer` too")
                };
                return Err(BuildError::new("logout", problem));
            }
        }
        if let Some(issuer) = logout_keys.keys().find(|issuer| !is_upstream(issuer)) {
            let problem = format!("{issuer} was not added with `upstream`; other issuers use their own JWKS");
            return Err(BuildError::new("logout_keys", problem));
        }

        let longest = issuers
            .iter()
            .map(|(.., rules)| rules)
            .chain(templates.iter().map(|(.., rules)| rules))
            .chain(upstreams.iter().map(|(.., rules)| &rules.tokens))
            .map(|rules| rules.max_token_lifetime)
            .max();
        // A node without issuers announces the usual limit, because a lower one would bind nodes that join later.
        let max_token_lifetime = self
            .max_token_lifetime
            .or(longest)
            .unwrap_or(limits::DEFAULT_TOKEN_LIFETIME);
        if let Some(longest) = longest.filter(|longest| max_token_lifetime < *longest) {
            let problem = format!("is shorter than {longest:?}, the token lifetime that an issuer's rules accept");
            return Err(BuildError::new("max_token_lifetime", problem));
        }
        Ok(max_token_lifetime)
    }
}

impl NodeSettings {
    fn build(
        self,
        (ports, store): (Ports, Arc<dyn Store>),
        codec: Codec,
        caches: &Arc<Caches>,
        sign_outs: &BTreeMap<String, Arc<dyn SignOutProvider>>,
        max_token_lifetime: Duration,
        is_alone: bool,
    ) -> (Arc<Node>, Arc<Registry>) {
        let registry = Arc::new(Registry::default());
        let providers = announce_providers(&codec.namer, sign_outs.keys());

        let node = Node::new(NodeParts {
            name: self.name.unwrap_or_else(|| host::node_name(None)),
            unique_names: self.unique_names,
            address: self.address,
            announcements: [&providers[..], &[PROTOCOL_LEVEL]].concat(),
            ports,
            store,
            codec,
            log_reader: self.log_reader,
            revocation_cap: self.max_revocations,
            max_skew: Duration::from_secs(authmesh_proto::clocks::MAX_SKEW_SECS),
            max_token_lifetime,
            is_alone,
            // These react to the node's events, and handle other nodes' requests for a JWKS, for hot cache entries, and
            // for consistency checks.
            extensions: vec![
                Arc::clone(&registry) as _,
                Arc::clone(caches) as _,
                ObserverResponder::new(caches),
            ],
        });
        (node, registry)
    }
}

impl MeshSettings {
    /// Adds the observer, the metrics and the sign-outs to a running node.
    fn build(self, verifier: Verifier, max_token_lifetime: Duration, now: Moment) -> AuthMesh {
        let state = Arc::clone(&verifier.shared);
        let node = &state.node;

        // The observer compares L1 with the revocations, Redis and the other nodes.
        let observer = Observer::new(&state);
        if let Some(interval) = self.observe_every {
            let interval = interval.max(MIN_OBSERVE_PERIOD);
            node.tasks.spawn(Arc::clone(&observer).keep_observing(interval));
        }
        if let Some(register) = self.metrics {
            register(&state, &observer);
        }

        let revoker = Arc::new(Revoker::new(verifier, max_token_lifetime));
        let mut without_provider = state.issuer_urls();
        without_provider.retain(|issuer| !self.sign_outs.contains_key(issuer));
        let sign_outs = SignOuts::new(Arc::clone(&revoker), ProviderComparison::start(node, without_provider));
        // A reminder is a stored plan to repeat a revocation at a later time.
        node.tasks
            .spawn(revoker.reminders.clone().keep_executing(Arc::clone(node)));

        AuthMesh(Arc::new(Inner {
            shared: state,
            revoker,
            sign_outs: sign_outs.with_providers(self.sign_outs, CallLimits::default()),
            observer,
            logouts: self.logouts,
            started: now,
            fanout: OnDemand::default(),
            files: self.files,
        }))
    }
}

fn choose_ring(
    ring: Option<KeyRing>,
    entropy: &dyn Entropy,
    is_alone: bool,
    has_snapshot: bool,
) -> Result<KeyRing, BuildError> {
    let fail = |problem: &str| Err(BuildError::new("key_ring", problem));
    match ring {
        None if has_snapshot => fail(
            "the revocation snapshot is encrypted, so the node needs a persistent key ring to read it after a \
             restart: create one with `RingFile::generate()?.create(path)?` from authmesh::keyring",
        ),
        Some(ring) => Ok(ring),
        None if is_alone => random_ring(entropy),
        None => fail(
            "the nodes of a cluster must share a key ring: create the file once, with \
             `RingFile::generate()?.create(path)?` from authmesh::keyring or with `authmesh keyring generate \
             FILE`, and set key_ring_file to each node's copy",
        ),
    }
}

fn random_ring(entropy: &dyn Entropy) -> Result<KeyRing, BuildError> {
    let mut hashing_key = [0; 32];
    let mut encryption_key = [0; 32];
    entropy.fill(&mut hashing_key);
    entropy.fill(&mut encryption_key);
    KeyRing::new(hashing_key, [encryption_key]).map_err(|error| BuildError::new("entropy", error.to_string()))
}

fn build_ports(
    adapters: Option<Adapters>,
    clock: &Arc<dyn Clock>,
    entropy: &Arc<dyn Entropy>,
    entry_pool: &Arc<Pool>,
) -> (Ports, Arc<dyn Store>) {
    let has_redis = adapters.is_some();
    let (log, bus, store, members) = adapters.unwrap_or_else(|| {
        let entry_pool = Arc::clone(entry_pool);
        // Without Redis, L2 is in this process. It only has to keep the values that a full L1 rejects. Its limit
        // is a quarter of L1's current limit, so it shrinks with L1 when the container is low on memory.
        let local = memory::Cluster::single_node(Arc::clone(clock), move || entry_pool.limit() / 4);
        let local = Arc::new(local);
        // The same adapter serves as the log, pub/sub, L2 and the member list.
        (local.clone() as _, local.clone() as _, local.clone() as _, local as _)
    });
    let ports = Ports::new(log, bus, members, Arc::clone(clock), Arc::clone(entropy), has_redis);
    (ports, store)
}

fn warn_of_unknown_cluster_size() {
    tracing::warn!(
        target: "authmesh::builder",
        "without Redis, each node needs the initial cluster size: set `expect` in Builder::gossip_config to \
         the number of nodes. Without it, this node is blind until it has reached more than half of the \
         addresses that its seeds resolve to"
    );
}

fn spawn_node_tasks(verifier: &Verifier, gossip: Option<GossipStream>, refusal_logs_per_minute: u32) {
    let state = &verifier.shared;
    let node = &state.node;

    // Before the driver starts, so that the node's first registration has the issuer.
    if let Some(name) = verifier.policy.implied_issuer.as_deref()
        && let Some(issuer) = state.issuer(name)
    {
        issuer.start_comparing_names(node);
    }
    node.tasks.spawn(Driver::new(Arc::clone(node), gossip).run());
    node.tasks.spawn(node.watch_runtime());

    node.reports.set_refusal_log_rate(refusal_logs_per_minute);
    node.tasks.spawn(keep_reviewing_problems(Arc::clone(state)));
    node.tasks.spawn(keep_reporting(Arc::clone(node)));
    let prober = Arc::clone(node);
    let probe = async move { prober.l2.keep_probing().await };
    node.tasks
        .spawn(node.tasks.shutdown.clone().run_until_cancelled_owned(probe));
    node.tasks.spawn(reencrypt_on_key_change(Arc::clone(node)));
}

fn spawn_cache_tasks(
    state: &Arc<VerifierState>,
    shared_pool: Option<Arc<Pool>>,
    cache_memory: Option<CacheMemory>,
    key_store: Option<&Arc<dyn KeyStore>>,
) {
    let node = &state.node;

    // Frees the memory of expired entries.
    node.tasks.spawn(keep_clean(Arc::clone(state)));
    if let (Some(pool), Some(CacheMemory::Auto)) = (shared_pool, cache_memory) {
        node.tasks.spawn(resize_to_container(pool, Arc::clone(node)));
    }

    node.tasks.spawn(keep_publishing_stats(Arc::clone(node)));
    if node.uses_redis() {
        node.tasks
            .spawn(keep_publishing_namespaces(Arc::clone(node), Arc::clone(&state.caches)));
    }

    // Copies each JWKS to a store that other programs read.
    if let Some(store) = key_store {
        for issuer in state.issuers.values() {
            let copy_keys = Issuer::copy_keys(Arc::downgrade(issuer), Arc::clone(node), Arc::clone(store));
            node.tasks.spawn(copy_keys);
        }
    }
}

/// The key rings and cluster names with which a single node may have encrypted its snapshot before it joined a cluster.
/// Omits the current pair. `naming_id` identifies a ring even after its encryption keys were rotated.
fn former_identities(ring_file: Option<&Path>, current_ring: &KeyRing, cluster: &str) -> Vec<FormerIdentity> {
    let Some((ring_file, Ok(ring))) = ring_file.map(|path| (path, keyring::load(path))) else {
        return Vec::new();
    };

    BTreeSet::from([cluster, Builder::DEFAULT_CLUSTER])
        .into_iter()
        .filter(|name| ring.naming_id() != current_ring.naming_id() || *name != cluster)
        .map(|name| FormerIdentity {
            ring_file: ring_file.to_owned(),
            cluster: name.to_owned(),
            sealer: Sealer::new(&ring, name),
        })
        .collect()
}

/// A random delay for an issuer's first JWKS fetch or test call. A request that needs the keys does not wait for it.
/// One provider may serve all issuers, and should not get hundreds of handshakes at once.
fn first_fetch_delay(issuer_count: usize, random: u32) -> Duration {
    if issuer_count <= MAX_IMMEDIATE_FETCHES {
        return Duration::ZERO;
    }
    let count = u32::try_from(issuer_count).unwrap_or(u32::MAX);
    let window = FETCH_WINDOW_PER_ISSUER.saturating_mul(count).min(MAX_FETCH_WINDOW);
    window.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// Keeps each issuer's JWKS and clock up to date.
fn spawn_issuer_tasks(state: &Arc<VerifierState>) {
    let node = &state.node;
    let issuers = &state.issuers;
    let logout_issuers = &state.logout_issuers;
    let issuer_count = issuers.len() + logout_issuers.len();
    for issuer in issuers.values().chain(logout_issuers.values()) {
        issuer.register_clock(node);
        if !issuer.has_source() {
            continue;
        }
        let delay = first_fetch_delay(issuer_count, u32::from_ne_bytes(node.random()));
        node.tasks
            .spawn(Issuer::keep_fresh(Arc::downgrade(issuer), Arc::clone(node), delay));
    }

    node.tasks.spawn(Arc::clone(state).keep_reading_clocks());
}

fn spawn_provider_tasks(state: &VerifierState, mut providers: Providers) {
    let node = &state.node;
    providers.retain(|(_, source)| source.needs_credentials());
    let provider_count = providers.len();
    for (upstream, source) in providers {
        let delay = first_fetch_delay(provider_count, u32::from_ne_bytes(node.random()));
        node.tasks.spawn(upstream.keep_testing(Arc::clone(node), source, delay));
    }

    for upstream in state.upstreams.values() {
        node.tasks
            .spawn(Arc::clone(upstream).keep_catching_up(Arc::clone(node)));
    }
    for rechecker in state.rechecks.values() {
        // Retries the Redis writes of the inactive records.
        node.tasks.spawn(Arc::clone(&rechecker.inactive_records).keep_sharing());
    }
}

async fn open_gossip(
    node: &Arc<Node>,
    port: Arc<dyn Gossip>,
    config: GossipConfig,
) -> Result<GossipStream, BuildError> {
    let stream = port.open(gossip_node(node)).await.map_err(|error| {
        let problem =
            format!("could not be started: {error}. Check that its address is free and belongs to this machine");
        BuildError::new("gossip", problem)
    })?;

    let me = MemberInfo {
        // The random ID that the node gets at each start.
        origin: node.origin,
        address: port.address().map(|address| address.to_string()).unwrap_or_default(),
        name: node.name.clone(),
    };
    let config = GossipConfig {
        seed: u64::from_le_bytes(node.random()),
        // The wire versions and message kinds that this node understands.
        speaks: Speaks {
            versions: wire::VERSIONS.to_vec(),
            kinds: node.announced_kinds(),
        },
        ..config
    };

    let mut machine = node.machine();
    machine.join(config, me);
    if let Some(seeds) = port.seeds() {
        machine.set_seeds(seeds);
    }
    drop(machine);
    node.set_gossip(port);
    Ok(stream)
}
