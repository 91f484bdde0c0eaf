//! Tests the forward-auth listener, including its OAuth endpoints.

mod bound;
mod claims;
mod clients;
pub(super) mod ext_authz;
mod follow;
pub(super) mod reports;
mod resources;
mod routes;
