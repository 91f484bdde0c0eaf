//! Tests the server with real programs, such as `oidc-provider`, nginx and curl. `cargo xtask integration` runs this.
//!
//! Each test starts separate programs on separate ports, so tests can run in parallel.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod abuse;
mod behind_nginx;
mod broken_redis;
mod browsers;
mod bursts;
mod clients;
mod dev_mode;
mod forward_auth;
mod go_cache;
mod gossip;
mod introspection;
mod issuers;
mod logout;
mod long_lists;
mod mcp;
mod measured;
mod moved_redis;
mod open_files;
mod outages;
mod own_tokens;
mod receipts;
mod recheck;
mod records;
mod redis;
mod redis_cluster;
mod redis_doctor;
mod redis_records;
mod reloading;
mod replaced;
mod revocation;
mod root_certificates;
mod rotation;
mod round_trips;
mod signals;
mod stalled_logs;
mod state_directory;
mod status_page;
mod steps;
mod tls;
mod token_records;
mod unread_bodies;
mod user_snapshot;
