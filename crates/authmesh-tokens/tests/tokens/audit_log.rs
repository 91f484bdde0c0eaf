//! Captures the log of the nodes that run on the test's thread.

use std::fs;
use std::sync::Arc;

use authmesh_test_support::logs::subscribe;
use authmesh_tokens::TokenId;
use serde_json::Value;
use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;

pub(crate) struct AuditLog {
    file: NamedTempFile,
    _guard: DefaultGuard,
}

impl AuditLog {
    pub(crate) fn capture() -> Self {
        let file = NamedTempFile::new().unwrap();
        let writer = Arc::new(file.reopen().unwrap());
        Self {
            file,
            _guard: subscribe(tracing_subscriber::fmt().json().with_writer(writer).finish()),
        }
    }

    /// The fields of the audit events.
    pub(crate) fn events(&self) -> Vec<Value> {
        let text = fs::read_to_string(self.file.path()).unwrap();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let events = lines.filter(|line| line["target"] == "authmesh::audit");
        events.map(|line| line["fields"].clone()).collect()
    }

    /// The API keys that `authmesh tokens restored` would revoke again.
    pub(crate) fn revoked_keys(&self) -> Vec<TokenId> {
        let events = self.events().into_iter().filter(|event| event["of"] == "api-key");
        events
            .map(|event| event["id"].as_str().unwrap().parse().unwrap())
            .collect()
    }
}
