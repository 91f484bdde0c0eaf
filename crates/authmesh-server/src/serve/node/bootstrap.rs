//! Starts a node from its configuration, with its issuers and its token records.

use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use authmesh_core::setup::redis_note::{NoteSettings, user_state_dir};
use authmesh_core::{AuthMesh, BuildError, Builder};
use authmesh_tokens::{MemoryStore, Table, WithTokens as _};

use super::issuer::IssuerClients;
use super::sign_out::SignOutService;
use super::user_snapshot::UserSnapshot;
use super::{address, database, mesh, token_table};
use crate::config::Config;
use crate::serve::base::reload::WatchedFiles;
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
    metrics: &'a Metrics,
    files: &'a WatchedFiles,
    builder: Builder,
    /// The table of token records.
    table: Option<Table>,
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
        mesh::require_ring_for_secrets(config)?;
        let table = match &config.tokens {
            Some(settings) => Some(token_table::load_ring(database::open(settings).await?, settings)?),
            None => None,
        };
        let issuers = IssuerClients::for_node(config, files)?;
        let address = address::for_members(config, address).await;
        let (mut builder, table) = configure(config, address, &issuers, table, metrics, files)?;

        // If there is evidence of revocations that the node cannot load yet, it stays unready until it has them.
        if let Some(cause) = snapshot_error {
            builder = builder.expect_revocations(cause);
        }
        if let Some(folder) = user_state_dir(|name| std::env::var_os(name)) {
            let redis = config.redis.as_ref();
            builder = builder.redis_note(NoteSettings {
                folder,
                urls: redis.map(|redis| redis.url.clone()).unwrap_or_default(),
                prefix: redis.map(|redis| redis.prefix.clone()).unwrap_or_default(),
                existing: config.cluster.existing,
            });
        }

        Ok(Self {
            metrics,
            files,
            builder,
            table,
        })
    }

    pub(crate) fn user_snapshot(self, snapshot: &UserSnapshot) -> Self {
        Self {
            builder: snapshot.configure(self.builder),
            ..self
        }
    }

    /// Joins the cluster without waiting for its revocations.
    pub(crate) async fn start(self) -> Result<Node, ServeError> {
        let mesh = self.builder.start_without_waiting().await.map_err(name_setting)?;
        let tokens = match self.table {
            Some(table) => Some(table.tokens(&mesh).await.map_err(ServeError::new)?),
            None => None,
        };
        Ok(Node {
            sign_out: SignOutService::new(mesh, tokens),
            metrics: self.metrics.clone(),
            files: self.files.clone(),
        })
    }
}

/// Builds a node without yielding to the runtime, and with its token records in memory. `config` must have neither
/// gossip nor a snapshot, for which the builder would wait. Adds the secrets and certificates that this machine
/// lacks to `missing`, and continues without them.
pub(crate) fn build_for_dry_run(config: &Config, missing: &mut Vec<ServeError>) -> Result<AuthMesh, ServeError> {
    let new_table = || Table::new(MemoryStore::default());
    let table = config.tokens.as_ref().map(|settings| {
        token_table::load_ring(new_table(), settings).unwrap_or_else(|error| {
            missing.push(error);
            new_table()
        })
    });

    let mut issuers = Vec::new();
    for issuer in &config.issuers {
        issuers.push(IssuerClients::for_dry_run(issuer, config.danger.allow_http, missing)?);
    }
    let (builder, _) = configure(
        config,
        config.server.listen,
        &issuers,
        table,
        &Metrics::new()?,
        &WatchedFiles::default(),
    )?;

    // A single poll, because driving the runtime would run the node's tasks, which open connections.
    match pin!(builder.start_without_waiting()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.map_err(name_setting),
        Poll::Pending => Err(ServeError::new(
            "the check did not finish. This is a bug in authmesh: please report it",
        )),
    }
}

/// Applies all settings to a builder and to the table. Reads files, but opens no connections.
fn configure(
    config: &Config,
    address: SocketAddr,
    issuers: &[IssuerClients],
    table: Option<Table>,
    metrics: &Metrics,
    files: &WatchedFiles,
) -> Result<(Builder, Option<Table>), ServeError> {
    let mut builder = mesh::builder(config, issuers, address, metrics)?.watched_files(files.clone());
    for clients in issuers {
        if let Some(settings) = &clients.issuer.sign_out {
            builder = builder.sign_out(&clients.issuer.url, clients.sign_out(settings)?);
        }
    }

    let Some((table, settings)) = table.zip(config.tokens.as_ref()) else {
        return Ok((builder, None));
    };
    let table = token_table::configure(table, settings)?
        .request_timeout(config.server.request_timeout)
        .meter(metrics.meter());
    let builder = builder.tokens(&table, &settings.issuer, settings.audience.clone());
    Ok((builder, Some(table)))
}

/// Replaces the SDK's name for a setting with the server's.
fn name_setting(error: BuildError) -> ServeError {
    let setting = match error.setting {
        "unique_names" => "cluster.unique_names",
        "snapshot" => "revocations.snapshot",
        "named_claim" => "issuers[].claims",
        "opaque" => "issuers[].upstream.opaque",
        other => other,
    };
    ServeError::new(BuildError { setting, ..error })
}
