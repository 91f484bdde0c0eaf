//! The optional destinations of the audit trail, besides the server's log and the status page: JSON lines on standard
//! error, a file, and an OpenTelemetry collector.

use std::time::SystemTime;

use opentelemetry::logs::{AnyValue, LogRecord as _, Severity};
use serde_json::{Map, Value};
use tracing::Level;

use super::event::TrailEntry;
use super::file::LogFile;
use crate::config::Config;
use crate::output::{self, LineKind, LineQueue};
use crate::serve::ServeError;
use crate::serve::observe::telemetry::{Exporters, TrailLogger};

#[derive(Debug, Default)]
pub(crate) struct Sinks {
    /// The node's name. It is in every line, because a collector receives the lines of many nodes.
    node: String,
    stderr: bool,
    file: Option<LogFile>,
    collector: Option<TrailLogger>,
}

impl Sinks {
    /// Fails if `audit.file` cannot be opened.
    pub(crate) fn new(config: &Config, exporters: &Exporters) -> Result<Self, ServeError> {
        let file = config.audit.file.as_ref().map(|path| {
            LogFile::open(path, &config.cluster.node, config.audit.stderr).map_err(|error| {
                ServeError::new(format!(
                    "audit.file {}: {error}. The file's directory must exist and be writable for the user that runs \
                     the server",
                    path.display()
                ))
            })
        });
        Ok(Self {
            node: config.cluster.node.clone(),
            stderr: config.audit.stderr,
            file: file.transpose()?,
            collector: exporters.trail_logger(),
        })
    }

    /// The queue of `audit.file`, if that is set.
    pub(crate) fn file_queue(&self) -> Option<LineQueue> {
        self.file.as_ref().map(|file| file.lines.clone())
    }

    /// If true, the server's log, which also goes to standard error, omits audit events to avoid duplicates.
    pub(crate) const fn writes_to_stderr(&self) -> bool {
        self.stderr
    }

    /// Whether the trail goes to a file or a collector, so that the log has only a copy.
    pub(crate) const fn has_other_sink(&self) -> bool {
        self.file.is_some() || self.collector.is_some()
    }

    pub(super) fn write(&self, entry: &TrailEntry) {
        if let Some(collector) = &self.collector {
            send(collector, entry);
        }
        if !self.stderr && self.file.is_none() {
            return;
        }
        let line = line(&self.node, entry);
        let is_queued = self.file.as_ref().is_none_or(|file| file.append(&line));
        // Fall back to standard error, so that a full or stalled disk loses no events.
        if self.stderr || !is_queued {
            output::write(LineKind::Audit, line.as_bytes());
        }
    }
}

/// Formats an entry as a JSON line. The event's fields cannot replace the standard fields.
fn line(node: &str, entry: &TrailEntry) -> String {
    let time = output::time();
    let mut object = Map::new();
    for (name, value) in [
        ("time", time.as_str()),
        ("kind", entry.kind),
        ("level", entry.level),
        ("node", node),
        ("what", entry.message.as_str()),
    ] {
        object.insert(name.to_owned(), value.into());
    }
    for (name, value) in &entry.fields {
        object.entry(name.as_str()).or_insert_with(|| value.clone());
    }
    let mut line = Value::Object(object).to_string();
    line.push('\n');
    line
}

fn send(collector: &TrailLogger, entry: &TrailEntry) {
    let mut record = collector.new_record();
    record.set_timestamp(SystemTime::now());
    record.set_event_name(match entry.kind {
        "audit" => "authmesh.audit",
        _ => "authmesh.refused",
    });
    record.set_severity_text(entry.level);
    record.set_severity_number(match entry.severity {
        Level::ERROR => Severity::Error,
        Level::WARN => Severity::Warn,
        _ => Severity::Info,
    });
    record.set_body(AnyValue::from(entry.message.clone()));
    record.add_attributes(entry.fields.iter().map(|(name, value)| {
        let value = match value {
            Value::Bool(value) => AnyValue::Boolean(*value),
            Value::Number(number) => number.as_i64().map_or_else(|| number.to_string().into(), AnyValue::Int),
            Value::String(text) => text.clone().into(),
            other => other.to_string().into(),
        };
        (name.clone(), value)
    }));
    collector.emit(record);
}
