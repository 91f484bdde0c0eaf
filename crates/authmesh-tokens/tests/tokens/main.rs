//! Token records on real databases, and on clusters of nodes in memory.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod announcements;
mod api_keys;
mod audit_log;
mod bad_input;
mod bulk;
mod clocks;
#[cfg(feature = "sql")]
mod concurrent_keys;
#[cfg(feature = "sql")]
mod connections;
mod counts;
mod crashes;
mod dropped_calls;
#[cfg(feature = "sql")]
mod faults;
mod faulty_store;
#[cfg(feature = "sql")]
mod imports;
#[cfg(feature = "sql")]
mod isolation;
mod issue_times;
mod late_tokens;
mod links;
mod lists;
mod lost_responses;
mod many_records;
mod memory;
mod month;
#[cfg(feature = "sql")]
mod pooler;
#[cfg(feature = "sql")]
mod races;
#[cfg(feature = "sql")]
mod restored;
mod revoked;
mod revoked_links;
#[cfg(feature = "sql")]
mod rings;
mod sessions;
mod setup;
mod sign_outs;
mod signing;
#[cfg(feature = "sql")]
mod stored_data;
#[cfg(feature = "sql")]
mod stores;
mod verifiable;
