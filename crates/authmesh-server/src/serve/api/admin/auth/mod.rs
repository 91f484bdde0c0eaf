//! Authentication, browser sessions and the audit trail of the admin API.

pub(crate) mod access;
pub(crate) mod audit;
pub(super) mod sessions;
