//! Tests connection limits and idle timeouts.

mod backlog;
mod body;
mod idle;
mod slots;
pub(super) mod tls;
