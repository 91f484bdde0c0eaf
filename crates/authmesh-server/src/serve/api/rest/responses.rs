//! Parts of responses that several APIs share.

use authmesh_core::CommitState;
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::Serialize;

use super::problem::{self, Problem};

/// The response to a request that has timed out, and that is safe to repeat.
pub(crate) fn timed_out() -> Response {
    let detail = "the request timed out, but the operation may still complete: send the request again";
    Problem::new(problem::TIMED_OUT, detail).into_response()
}

/// What an action affected, for the audit trail. Handlers add it to their response's extensions.
#[derive(Debug, Clone)]
pub(crate) struct AuditSubject(pub(crate) String);

/// The result of a change that applies to every node.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct ChangeResult {
    /// Whether the change has been committed.
    state: CommitState,
}

impl ChangeResult {
    pub(crate) const fn new(is_committed: bool) -> Self {
        Self {
            state: if is_committed {
                CommitState::Committed
            } else {
                CommitState::Unconfirmed
            },
        }
    }
}
