//! A node's list of problems, as `status` and `doctor` show it.

use serde::Deserialize;

use crate::cli::common::text::format_duration;

const WARNING: &str = "warning";

/// An element of `problems` in the response of `GET /v1/health`.
#[derive(Deserialize)]
pub(crate) struct Problem {
    kind: String,
    pub(crate) subject: Option<String>,
    pub(crate) severity: String,
    for_seconds: u64,
    summary: String,
    pub(crate) cause: String,
    pub(crate) remedy: String,
}

impl Problem {
    pub(crate) fn is_warning(&self) -> bool {
        self.severity == WARNING
    }

    /// The subject and the summary, followed by the kind and the age.
    pub(crate) fn title(&self) -> String {
        let subject = self.subject.as_ref().map(|subject| format!("{subject}: "));
        let subject = subject.unwrap_or_default();
        let age = format_duration(self.for_seconds);
        format!("{subject}{} ({}, for {age})", self.summary, self.kind)
    }
}
