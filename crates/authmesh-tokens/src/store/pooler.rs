//! Tells a pooler's permanent refusals from its outages.
//!
//! PgBouncer sends both with the code of a broken connection, so only the message shows the difference. Older versions,
//! such as 1.18, also give that code to PostgreSQL's own refusals of a login.

use sqlx::error::DatabaseError;

const PROTOCOL_VIOLATION: &str = "08P01";

/// Parts of the messages that last until an operator acts. An unknown message counts as an outage, because a node must
/// be able to start during one.
const LOGIN_REFUSALS: [&str; 16] = [
    // PgBouncer's own.
    "authentication failed",
    "bouncer config error",
    "empty password",
    "login rejected",
    "no authentication method",
    "no such database",
    "no such user",
    "password too long",
    "server login failed",
    "SSL required",
    "unsupported startup parameter",
    "username too long",
    // PostgreSQL's.
    "does not exist",
    "is not permitted to log in",
    "permission denied",
    "pg_hba.conf",
];

/// Whether PgBouncer is in statement mode.
pub(super) fn refuses_transactions(error: &dyn DatabaseError) -> bool {
    error.message().contains("statement pooling mode")
}

pub(super) fn refuses_login(error: &dyn DatabaseError) -> bool {
    error.code().is_some_and(|code| code == PROTOCOL_VIOLATION)
        && LOGIN_REFUSALS.iter().any(|part| error.message().contains(part))
}
