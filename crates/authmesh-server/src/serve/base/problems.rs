//! The kinds of problems that the server adds to those of the SDK. `AuthMesh::set_problem` raises and clears them.

use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_core::internal::ProblemKind;
use tokio_util::sync::CancellationToken;

use super::task;
use crate::output::LineQueue;

const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Faults that a node finds before it has a list of problems. It then runs without the failed part, so they last until
/// it is restarted.
#[derive(Debug, Default)]
pub(crate) struct StartupProblems(Vec<(&'static ProblemKind, String)>);

impl StartupProblems {
    /// Keeps only the first cause of each kind, from which the later ones follow.
    pub(crate) fn add(&mut self, kind: &'static ProblemKind, cause: String) {
        if self.0.iter().all(|(known, _)| known.name != kind.name) {
            self.0.push((kind, cause));
        }
    }

    pub(crate) fn report_to(&self, mesh: &AuthMesh) {
        for (kind, cause) in &self.0 {
            mesh.set_problem(kind, None, Some(cause));
        }
    }

    /// For an error that keeps the node from starting, and that may follow from these faults.
    pub(crate) fn log(&self) {
        for (kind, cause) in &self.0 {
            tracing::warn!(target: "authmesh::serve", cause, "{}", kind.summary);
        }
    }
}

/// Calls `check` now, and then periodically until `stop`. For conditions that no event announces.
pub(crate) fn keep_checking(stop: CancellationToken, check: impl Fn() + Send + 'static) {
    check();
    task::spawn(async move {
        while stop
            .run_until_cancelled(tokio::time::sleep(CHECK_PERIOD))
            .await
            .is_some()
        {
            check();
        }
    });
}

/// Raises a problem of this kind while a queue loses lines. The queue cannot do that itself, because raising a problem
/// writes a line.
pub(crate) fn watch_queue(mesh: &AuthMesh, stop: CancellationToken, kind: &'static ProblemKind, queue: LineQueue) {
    let mesh = mesh.clone();
    keep_checking(stop, move || mesh.set_problem(kind, None, queue.check().as_deref()));
}

authmesh_core::problem_kinds! {
    #[cfg(test)]
    pub(crate) const SERVER_PROBLEM_KINDS;

    RESTART_NEEDED {
        name: "restart_needed",
        severity: Degraded,
        log: (WARN, "authmesh::audit"),
        summary: "the configuration file has changes that are not in effect",
        remedy: "Restart the node, or undo the changes. Only routes, audiences, clients and followers change without a \
                 restart.",
        recovery: "the configuration file is in effect again",
    }
    AUDIT_FILE_FAILING {
        name: "audit_file_failing",
        severity: Degraded,
        log: (ERROR, "authmesh::log"),
        summary: "the audit trail cannot be written to `audit.file`, so it goes to standard error",
        remedy: "Check that the file's directory exists and is writable, and that its disk has free space.",
        recovery: "the audit trail is written to `audit.file` again",
    }
    LOG_LINES_DROPPED {
        name: "log_lines_dropped",
        severity: Warning,
        log: (WARN, "authmesh::log"),
        summary: "standard error does not accept the log, so lines are lost",
        remedy: "Check the program that reads the node's standard error, such as a log collector.",
        recovery: "standard error accepts the log again",
    }
    TELEMETRY_FAILING {
        name: "telemetry_failing",
        severity: Warning,
        log: (WARN, "authmesh::serve::telemetry::exporters", endpoint),
        summary: "cannot export telemetry to the collector",
        remedy: "Check the collector, `telemetry.endpoint`, and the credentials in `OTEL_EXPORTER_OTLP_HEADERS`.",
        recovery: "the collector accepts telemetry again",
    }
    STATE_DIR_UNUSABLE {
        name: "state_dir_unusable",
        severity: Degraded,
        log: (WARN, "authmesh::serve::state"),
        summary: "this node could not write to its state directory when it started",
        remedy: "Make the directory writable for the user that runs the server, and restart the node. A single node \
            loses the revocations that it could not store, so repeat them afterwards.",
        recovery: "this node uses its state directory",
    }
    SNAPSHOT_UNUSED {
        name: "snapshot_unused",
        severity: Warning,
        log: (WARN, "authmesh::serve::state"),
        summary: "the state directory has a snapshot that this node does not read, so revoked tokens may pass",
        remedy: "Remove the setting `revocations.snapshot`, or delete the old snapshot if the cluster has its \
            revocations. Then restart the node.",
        recovery: "the state directory has no unused snapshot",
    }
    ADMIN_API_DISABLED {
        name: "admin_api_disabled",
        severity: Degraded,
        log: (WARN, "authmesh::serve"),
        summary: "the admin API is disabled, so operators cannot revoke tokens at this node",
        remedy: "Set `admin.listen` to a free address, and make sure that the node has an admin credential. Then \
            restart the node.",
        recovery: "the admin API is enabled",
    }
    CONNECTIONS_REFUSED {
        name: "connections_refused",
        severity: Warning,
        expiry_seconds: 60,
        log: (WARN, "authmesh::serve::listener"),
        summary: "this node cannot accept all connections",
        remedy: "Raise the limit of open files (`LimitNOFILE=` in systemd, `--ulimit nofile=` in Docker), or start \
            more nodes.",
        recovery: "this node has accepted all recent connections",
    }
    PROXY_HEADERS_MISSING {
        name: "proxy_headers_missing",
        severity: Warning,
        expiry_seconds: 240,
        log: (WARN, "authmesh::serve::routes"),
        summary: "the routes depend on the method or host, so some tokens must satisfy every route that could apply",
        remedy: "Configure the proxy to set `X-Forwarded-Method` and `X-Forwarded-Host`.",
        recovery: "all recent requests had a method and a host",
    }
    FOLLOWER_REFUSED {
        name: "follower_refused",
        severity: Degraded,
        expiry_seconds: 600,
        log: (WARN, "authmesh::serve", follower),
        summary: "this node refuses the calls of a service, so the service cannot verify tokens",
        remedy: "Give the service an audience in `server.followers` that an issuer accepts.",
        recovery: "this node no longer refuses calls of the service",
    }
}
