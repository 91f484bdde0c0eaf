//! Tests the Helm chart and the snippets for proxies with real programs, except for Kubernetes itself.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod cases;
mod config;
mod documents;
mod envoy;
mod gateways;
mod live;
mod manifests;
mod monitoring;
mod platform;
mod protocols;
mod refusals;
mod rendering;
mod secrets;
mod sections;
mod service_mesh;
mod services;
mod settings;
mod tls;
mod upgrades;
mod upstreams;
