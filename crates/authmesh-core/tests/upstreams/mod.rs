//! Tokens that a provider validates, in virtual time, with a scripted provider and nodes of one in-memory cluster.

mod bound;
mod budget;
mod cluster;
mod credentials;
mod failing_tokens;
mod invariants;
mod issued_at;
mod lifetimes;
mod outages;
mod provider;
mod refresh;
mod responses;
mod routes;
mod settings;
mod stale_records;
