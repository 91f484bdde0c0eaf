//! A node's list of problems, as `status` and `doctor` show it.

use serde::Deserialize;

use super::status::Health;
use crate::cli::common::text::format_duration;

const WARNING: &str = "warning";

/// An element of `problems` in the response of `GET /v1/health`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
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
        let title = format!("{}{}", subject.unwrap_or_default(), self.summary);
        match self.kind.as_str() {
            "" => title,
            kind => format!("{title} ({kind}, for {})", format_duration(self.for_seconds)),
        }
    }
}

impl Health {
    /// The node's problems. Nodes of earlier versions have no such list, so their errors take its place.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.problems.clone().unwrap_or_else(|| self.errors_as_problems())
    }

    fn errors_as_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.status != "ok" || self.last_error.is_some() {
            let severity = if self.coherent { "degraded" } else { "blind" };
            let cause = self.last_error.as_deref().unwrap_or("see the node's log");
            problems.push(problem(&format!("this node is {severity}"), None, cause, severity));
        }

        let mut add = |summary, subject, error: &Option<String>, severity| {
            problems.extend(error.as_ref().map(|error| problem(summary, subject, error, severity)));
        };
        add("the database fails", None, &self.database_error, "degraded");
        for file in &self.files {
            add(
                "the file cannot be used",
                Some(&file.file),
                &file.last_error,
                "degraded",
            );
        }
        for issuer in &self.issuers {
            add(
                "the last JWKS fetch failed",
                Some(&issuer.issuer),
                &issuer.last_error,
                WARNING,
            );
        }
        for calls in self.upstreams.iter().chain(self.rechecks.iter().map(|one| &one.calls)) {
            add("token checks fail", Some(&calls.issuer), &calls.last_error, WARNING);
        }
        problems
    }
}

fn problem(summary: &str, subject: Option<&String>, cause: &str, severity: &str) -> Problem {
    Problem {
        subject: subject.cloned(),
        severity: severity.to_owned(),
        summary: summary.to_owned(),
        cause: cause.to_owned(),
        ..Problem::default()
    }
}
