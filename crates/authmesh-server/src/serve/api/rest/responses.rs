//! Parts of responses that several APIs share.

use authmesh_core::CommitState;
use schemars::JsonSchema;
use serde::Serialize;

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
