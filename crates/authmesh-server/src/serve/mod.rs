//! The server: a node of the SDK behind HTTP and gRPC endpoints. Start reading at [`run()`].

// The layers, from the top, each with its modules. A module imports only from those after it. `cargo xtask lint` reads this list.
//   run:      server, dry_run, config_reload, running_node, sockets, systemd
//   api:      admin, forward, oauth, logout, cache, write_limit, tokens, revocation_request, rest
//   routing:  routes, path_aliases, method_overrides, resources, original, interpretations
//   listener: accept, backlog, idle, transport, certificate, header_limit, slots, service, body, startup, wake
//   node:     bootstrap, address, sign_out, mesh, issuer, token_table, database, node_file, user_snapshot, state_dir
//   observe:  rejection_log, logging, trail, telemetry, services, followers
//   base:     credential, reload, problems, replies, limits, peer, task, error

/// Starts and stops the server.
mod run {
    pub(crate) mod config_reload;
    pub(crate) mod dry_run;
    pub(crate) mod running_node;
    pub(crate) mod server;
    pub(crate) mod sockets;
    mod systemd;
}

/// The endpoints, with one module for each API. `rest` has what the JSON APIs share.
mod api {
    pub(crate) mod admin;
    pub(crate) mod cache;
    pub(crate) mod forward;
    pub(crate) mod logout;
    pub(crate) mod oauth;
    pub(crate) mod rest;
    pub(crate) mod revocation_request;
    pub(crate) mod tokens;
    pub(crate) mod write_limit;
}

/// Finds the route rules for a client's request.
mod routing {
    pub(crate) mod interpretations;
    pub(crate) mod method_overrides;
    pub(crate) mod original;
    pub(crate) mod path_aliases;
    pub(crate) mod resources;
    pub(crate) mod routes;
}

/// Accepts connections and enforces their limits, for any service.
mod listener {
    pub(crate) mod accept;
    pub(crate) mod backlog;
    pub(crate) mod body;
    pub(crate) mod certificate;
    pub(crate) mod header_limit;
    pub(crate) mod idle;
    pub(crate) mod service;
    pub(crate) mod slots;
    pub(crate) mod startup;
    pub(crate) mod transport;
    pub(crate) mod wake;
}

/// Builds the node from the configuration, and signs users out.
mod node {
    mod address;
    pub(crate) mod bootstrap;
    pub(crate) mod database;
    pub(crate) mod issuer;
    pub(crate) mod mesh;
    pub(crate) mod node_file;
    pub(crate) mod sign_out;
    pub(crate) mod state_dir;
    pub(crate) mod token_table;
    pub(crate) mod user_snapshot;
}

/// Logs, the audit trail, metrics and traces.
mod observe {
    pub(crate) mod followers;
    pub(crate) mod logging;
    pub(crate) mod rejection_log;
    pub(crate) mod services;
    pub(crate) mod telemetry;
    pub(crate) mod trail;
}

/// Small types and utilities for all other layers.
mod base {
    pub(crate) mod credential;
    pub(crate) mod error;
    pub(crate) mod limits;
    pub(crate) mod peer;
    pub(crate) mod problems;
    pub(crate) mod reload;
    pub(crate) mod replies;
    pub(crate) mod task;
}

#[cfg(test)]
mod tests;

pub(crate) use api::admin::AdminAccess;
pub(crate) use api::forward::ForwardSettings;
pub(crate) use api::tokens::parse_revoked_keys;
pub(crate) use base::error::ServeError;
pub(crate) use base::limits::Limits;
pub(crate) use base::reload::WatchedFiles;
pub(crate) use listener::certificate::ServerCertificate;
pub(crate) use node::bootstrap::Node;
#[cfg(test)]
pub(crate) use node::bootstrap::NodeBuilder;
pub(crate) use node::database;
pub(crate) use node::issuer::IssuerClients;
pub(crate) use node::node_file::NodeFile;
pub(crate) use node::sign_out::SignOutService;
pub(crate) use node::state_dir::{GENERATED_CREDENTIAL_FILE, GENERATED_CREDENTIAL_PATH, generated_ring_path};
pub(crate) use observe::logging;
#[cfg(test)]
pub(crate) use observe::telemetry::Exporters;
pub(crate) use observe::telemetry::Metrics;
pub use routing::interpretations::results as path_interpretations;
pub(crate) use run::dry_run::dry_run;
pub(crate) use run::running_node::RunningNode;
pub(crate) use run::server::{ConfigSource, StopReason, run};
pub(crate) use run::sockets::{Sockets, bind};
#[cfg(test)]
pub(crate) use tests::admin_api;
