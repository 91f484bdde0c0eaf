//! Converts a `tracing` event to an entry of the audit trail.

use std::fmt::Debug;

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::Clock as _;
use serde::Serialize;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

use super::current_client_address;

const MAX_FIELD_CHARS: usize = 512;

/// An audit event or a rejected request.
#[derive(Debug, Clone, Serialize, schemars::JsonSchema)]
pub(crate) struct TrailEntry {
    /// Seconds since the Unix epoch.
    pub(super) at: u64,
    /// `audit` or `refused`.
    pub(super) kind: &'static str,
    // The name of `severity`, such as `INFO`.
    pub(super) level: &'static str,
    pub(super) message: String,
    pub(super) fields: Map<String, Value>,
    #[serde(skip)]
    pub(super) severity: Level,
}

/// Returns the kind of trail entry for a log target, or `None` if the target is not part of the trail.
pub(crate) fn entry_kind(target: &str) -> Option<&'static str> {
    match target {
        "authmesh::audit" => Some("audit"),
        "authmesh::refused" => Some("refused"),
        _ => None,
    }
}

impl TrailEntry {
    pub(super) fn from_event(event: &Event<'_>) -> Option<Self> {
        let kind = entry_kind(event.metadata().target())?;
        let mut fields = Fields::default();
        event.record(&mut fields);
        // The address of the client whose request caused the event.
        if let Some(address) = current_client_address() {
            fields.values.entry("from").or_insert(Value::String(truncate(&address)));
        }
        let severity = *event.metadata().level();
        Some(Self {
            at: SystemClock.exactly().wall,
            kind,
            level: severity.as_str(),
            message: fields.message,
            fields: fields.values,
            severity,
        })
    }
}

fn truncate(text: &str) -> String {
    text.chars().take(MAX_FIELD_CHARS).collect()
}

#[derive(Default)]
struct Fields {
    message: String,
    values: Map<String, Value>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        self.values.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.message = truncate(value),
            _ => self.add(field, truncate(value)),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }
}
