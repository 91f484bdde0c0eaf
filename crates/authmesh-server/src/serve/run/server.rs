//! Runs a server from its configuration until it has to stop.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::config_reload::ConfigReloader;
use super::running_node::RunningNode;
use super::sockets::Sockets;
use super::systemd;
use crate::config::{Config, LoadedConfig};
use crate::output;
use crate::serve::api::forward::ForwardSettings;
use crate::serve::base::problems::{AUDIT_FILE_FAILING, LOG_LINES_DROPPED, STATE_DIR_UNUSABLE, watch_queue};
use crate::serve::base::reload::{WatchedFiles, reload_on_sighup, watch_token_files};
use crate::serve::node::bootstrap::NodeBuilder;
use crate::serve::node::node_file::NodeFile;
use crate::serve::node::state_dir::{self, StateDirStatus};
use crate::serve::node::user_snapshot::UserSnapshot;
use crate::serve::observe::logging;
use crate::serve::observe::telemetry::Exporters;
use crate::serve::observe::trail::Sinks;
use crate::serve::{Limits, Metrics, ServeError};
use crate::signals::Signals;

pub(crate) enum StopReason {
    Signal,
    /// An operator removed this node from the cluster, or a newer process with the same identity replaced it.
    RemovedFromCluster,
}

/// Where a node gets its configuration and its defaults. It has no `Debug`, because `env` may contain secrets.
pub(crate) struct ConfigSource {
    pub(crate) file: Option<PathBuf>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) state_dir: Option<PathBuf>,
}

pub(crate) async fn run(
    source: ConfigSource,
    open_file_limit: usize,
    signals: &Signals,
) -> Result<StopReason, ServeError> {
    let mut loaded = Config::load(source.file.as_deref(), source.env.iter().cloned()).map_err(ServeError::new)?;
    let exporters = Exporters::new(&loaded.config, |name| std::env::var(name).ok())?;
    let sinks = Sinks::new(&loaded.config, &exporters)?;
    let queues = [
        (AUDIT_FILE_FAILING, sinks.file_queue()),
        (LOG_LINES_DROPPED, output::stderr_queue()),
    ];
    logging::init(&loaded.config.log, &exporters, sinks);

    state_dir::ensure_key_ring_beside_snapshot(&mut loaded.config)?;
    let mut dir_status = state_dir::apply_defaults(&mut loaded.config, source.state_dir.as_deref())?;
    if dir_status.has_generated_credential {
        loaded.remove_admin_credential_warning();
    }
    log_config_warnings(&loaded, &exporters);
    let config = &loaded.config;

    let metrics = Metrics::with_exporters(&exporters)?;
    let watched = WatchedFiles::default();
    exporters.watch(&watched);
    reload_on_sighup(&watched);
    watch_token_files(&watched, config);

    let sockets = Sockets::bind(config, dir_status.has_generated_credential, &watched).await?;
    // The addresses of the listeners for forward auth, the admin API and back-channel logout.
    let address = sockets.forward_address()?;
    let admin = sockets.admin_address();
    let logout = sockets.logout_address();
    // Before the node starts, which can take long, so that no command uses the addresses of an earlier process.
    write_node_file(&mut dir_status, &loaded, address, admin);
    let limits = Limits::new(config, open_file_limit, sockets.optional_listener_count());

    let builder = NodeBuilder::new(config, address, dir_status.snapshot_error, &metrics, &watched)
        .await
        .inspect_err(|_| dir_status.problems.log())?;
    let user_snapshot = if dir_status.lacks_storage {
        UserSnapshot::open(config, loaded.file.as_deref())?
    } else {
        UserSnapshot::default()
    };
    // From here on, other nodes may know this node, so it has to leave the cluster before it exits.
    let stop = signals.enable_graceful_stop();
    let node = builder.user_snapshot(&user_snapshot).start().await?;
    // The SDK's handle of this node, which the sign-out service holds. It must outlive the listeners, because the last
    // export of the metrics reads them through it.
    let mesh = node.sign_out.mesh.clone();
    let settings = ForwardSettings::from_config(config, &mesh)?;

    exporters.report_to(&mesh);
    dir_status.problems.report_to(&mesh);
    for (kind, queue) in queues {
        if let Some(queue) = queue {
            watch_queue(&mesh, watched.stop_token(), kind, queue);
        }
    }

    let running_node = RunningNode::start(node, sockets, settings, limits);
    if let Some((path, forward)) = loaded.file.as_deref().zip(running_node.forward_state.clone()) {
        let reloader = ConfigReloader {
            started_with: loaded.clone(),
            forward,
            mesh: mesh.clone(),
        };
        reloader.watch(path, source.env, &watched);
    }

    tracing::info!(
        target: "authmesh::serve",
        %address, admin = admin.map(tracing::field::display), logout = logout.map(tracing::field::display),
        cluster = %config.cluster.name, node = %config.cluster.node,
        issuers = config.issuers.len(), redis = config.redis.is_some(), gossip = config.gossip.is_some(),
        "authmesh {} is serving", env!("CARGO_PKG_VERSION")
    );
    // This does not wait for /readyz: systemd would kill a node that rightly waits for its revocations.
    systemd::notify_started();

    let reason = tokio::select! {
        () = stop.cancelled() => StopReason::Signal,
        () = mesh.removed() => StopReason::RemovedFromCluster,
    };
    tracing::info!(target: "authmesh::serve", "shutting down: waiting for in-flight requests to finish");
    watched.stop();
    running_node.stop().await;
    exporters.stop(&metrics).await;
    Ok(reason)
}

fn log_config_warnings(loaded: &LoadedConfig, exporters: &Exporters) {
    for warning in &loaded.warnings {
        tracing::warn!(target: "authmesh::serve", "{warning}");
    }
    for warning in exporters.warnings() {
        tracing::warn!(target: "authmesh::serve", "{warning}");
    }
}

/// Tells the CLI where this node listens. A failure is reported as a problem and does not stop the node.
fn write_node_file(
    dir_status: &mut StateDirStatus,
    loaded: &LoadedConfig,
    address: SocketAddr,
    admin: Option<SocketAddr>,
) {
    let Some(folder) = &dir_status.folder else { return };

    let file = NodeFile::new(
        &loaded.config,
        loaded.file.as_deref(),
        address,
        admin,
        dir_status.has_generated_credential,
    );
    if let Err(error) = file.write(folder) {
        let cause = format!(
            "commands will not find this node with --state-dir {}: {error}",
            folder.display()
        );
        dir_status.problems.add(STATE_DIR_UNUSABLE, cause);
    }
}
