//! Tests the Helm chart and the snippets for proxies with real programs, except for Kubernetes itself.

mod cases;
mod config;
mod documents;
mod envoy;
mod gateways;
mod live;
mod manifests;
mod monitoring;
mod refusals;
mod secrets;
mod sections;
mod settings;
mod tls;
mod upgrades;
