//! The kinds of problems that the server adds to those of the SDK. `AuthMesh::set_problem` raises and clears them.

use std::time::Duration;

use authmesh_core::{AuthMesh, ProblemKind};
use tokio_util::sync::CancellationToken;

use super::task;
use crate::output::LineQueue;

const CHECK_PERIOD: Duration = Duration::from_secs(1);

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

    FILE_UNUSABLE {
        name: "file_unusable",
        severity: Degraded,
        log: (ERROR, "authmesh::audit", file),
        summary: "a configured file cannot be used",
        remedy: "Fix the file. The node reloads it within seconds.",
        recovery: "the file can be used again",
    }
    RESTART_NEEDED {
        name: "restart_needed",
        severity: Degraded,
        log: (WARN, "authmesh::audit"),
        summary: "the configuration file has changes that are not in effect",
        remedy: "Restart the node, or undo the changes. Only routes, clients and followers change without a restart.",
        recovery: "the configuration file is in effect again",
    }
    CERTIFICATE_EXPIRING {
        name: "certificate_expiring",
        severity: Warning,
        log: (WARN, "authmesh::serve::tls"),
        summary: "this node's TLS certificate expires soon",
        remedy: "Replace the files in `tls.cert_file` and `tls.key_file`. If the certificate is short-lived and is \
            renewed automatically, lower `tls.expiry_warning`.",
        recovery: "the TLS certificate was renewed, or a more severe problem replaces this one",
    }
    CERTIFICATE_INVALID {
        name: "certificate_invalid",
        severity: Degraded,
        log: (ERROR, "authmesh::serve::tls"),
        summary: "clients reject this node's TLS certificate, because it has expired or is not valid yet",
        remedy: "Replace the files in `tls.cert_file` and `tls.key_file`. The node reloads them within seconds.",
        recovery: "this node has a valid TLS certificate again",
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
    DATABASE_FAILING {
        name: "database_failing",
        severity: Degraded,
        log: (WARN, "authmesh::database"),
        summary: "this node cannot use the database of its token records",
        remedy: "Check the database, the node's connection to it, and the permissions of the node's user.",
        recovery: "this node can use the database of its token records again",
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
