//! The HTTP API for token records.
//!
//! Services call this API on its own listener, and authenticate with an API key that is itself a token record.
//! Operators call it through the admin API, and only they may grant scopes such as `tokens:issue`. [`public`] serves
//! the JWKS for the tokens that authmesh signs, on the forward-auth listener. [`restored`] finds the API keys
//! that must be revoked again after the database was restored from a backup.

mod api;
mod caller;
mod messages;
mod public;
mod restored;

#[cfg(test)]
pub(crate) use api::DOCUMENT;
pub(crate) use api::{TokensState, for_operators, for_services};
pub(crate) use caller::Caller;
pub(crate) use public::router as public_router;
pub(crate) use restored::parse_revoked_keys;
