//! Starts a node from its configuration, with its issuers and its token records.

use std::net::SocketAddr;

use authmesh_core::{Builder, KeyRing, keyring};
use authmesh_tokens::{Table, WithTokens as _};

use super::issuer::IssuerClients;
use super::redis_note::RedisNote;
use super::sign_out::{Providers, SignOutService};
use super::{mesh, token_table};
use crate::config::Config;
use crate::serve::base::reload::{ComparableKeyRing, WatchedFiles};
use crate::serve::base::task;
use crate::serve::{Metrics, ServeError};

/// A started node, with everything that its APIs use.
#[derive(Debug)]
pub(crate) struct Node {
    /// Revokes tokens, also at their providers.
    pub(crate) sign_out: SignOutService,
    pub(crate) metrics: Metrics,
    pub(crate) files: WatchedFiles,
}

/// A node that has read its files and opened its database, but has not joined the cluster yet.
pub(crate) struct NodeBuilder<'a> {
    config: &'a Config,
    metrics: &'a Metrics,
    files: &'a WatchedFiles,
    builder: Builder,
    cluster_ring: Option<KeyRing>,
    /// The providers' management APIs, for signing users out.
    providers: Providers,
    /// A file that records which Redis has the revocations, so that the node notices if that Redis is replaced.
    redis_note: Option<RedisNote>,
    /// The table of token records, with its own key ring.
    table: Option<(Table, KeyRing)>,
}

impl<'a> NodeBuilder<'a> {
    /// `snapshot_error` says why the snapshot in the state directory cannot be used, if there is such a snapshot.
    pub(crate) async fn new(
        config: &'a Config,
        address: SocketAddr,
        snapshot_error: Option<String>,
        metrics: &'a Metrics,
        files: &'a WatchedFiles,
    ) -> Result<Self, ServeError> {
        let cluster_ring = mesh::key_ring(config)?;
        let issuers = IssuerClients::for_node(config, files)?;
        let providers = Providers::new(&issuers)?;
        let redis_note = RedisNote::new(config, cluster_ring.as_ref());
        let mut builder = mesh::builder(config, &issuers, address, cluster_ring.as_ref(), metrics)?;
        // If there is evidence of revocations that the node cannot load yet, it stays unready until it has them.
        if let Some(cause) = snapshot_error {
            builder = builder.expect_revocations(cause);
        } else if let Some((summary, cause)) = redis_note.as_ref().and_then(|note| note.awaited_revocations(config)) {
            builder = builder.await_revocations(summary, cause);
        }
        let mut table = None;
        if let Some(settings) = &config.tokens {
            let ring = keyring::load(&settings.key_ring_file).map_err(ServeError::new)?;
            let opened_table = token_table::open(settings, ring.clone()).await?.meter(metrics.meter());
            builder = builder.tokens(&opened_table, &settings.issuer, settings.audience.clone());
            table = Some((opened_table, ring));
        }
        Ok(Self {
            config,
            metrics,
            files,
            builder,
            cluster_ring,
            providers,
            redis_note,
            table,
        })
    }

    /// Joins the cluster without waiting for its revocations, and reloads the key ring files whenever they change.
    pub(crate) async fn start(self) -> Result<Node, ServeError> {
        let Self { config, files, .. } = self;
        let mesh = self.builder.start_without_waiting().await.map_err(ServeError::new)?;
        if let Some((path, ring)) = config.cluster.key_ring_file.as_deref().zip(self.cluster_ring) {
            let mesh = mesh.clone();
            files.watch(
                ComparableKeyRing::file("cluster.key_ring_file", path, ring),
                move |ComparableKeyRing(ring)| {
                    mesh.set_key_ring(ring)
                        .map_err(|error| format!("cannot be used: {error}"))
                },
            );
        }
        // A node with a snapshot has its own copy of the revocations.
        let needs_note = config.redis.is_some() && config.revocations.snapshot.is_none();
        if let Some(redis_note) = self.redis_note.filter(|_| needs_note) {
            task::spawn(redis_note.keep_updated(mesh.clone(), files.stop_token()));
        }
        let mut tokens = None;
        if let Some(((table, ring), settings)) = self.table.zip(config.tokens.as_ref()) {
            // `on` attaches the table to the running node, and returns the API for issuing and revoking tokens.
            let table_handle = table.tokens(&mesh).await.map_err(ServeError::new)?;
            tokens = Some(table_handle.clone());
            let file = ComparableKeyRing::file("tokens.key_ring_file", &settings.key_ring_file, ring);
            files.watch(file, move |ComparableKeyRing(ring)| {
                table_handle
                    .set_key_ring(ring)
                    .map_err(|error| format!("cannot be used: {error}"))
            });
        }
        Ok(Node {
            sign_out: SignOutService::new(mesh, tokens, self.providers),
            metrics: self.metrics.clone(),
            files: files.clone(),
        })
    }
}
