//! Collects and prints the findings of `authmesh doctor`: one line for the result of each check.

use std::io::{self, Write};

use serde_json::{Value, json};

use crate::cli::common::io::Exit;
use crate::cli::common::text::{sanitize, sanitize_up_to};

/// Enough for a problem of a node, with its cause.
const MAX_MESSAGE_CHARS: usize = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Ok,
    Info,
    Warn,
    Fail,
    /// Could not be checked.
    Unknown,
}

impl Level {
    /// The word in the text output, and the stable word in JSON.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Ok => ("ok", "ok"),
            Self::Info => ("info", "info"),
            Self::Warn => ("warn", "warn"),
            Self::Fail => ("FAIL", "fail"),
            Self::Unknown => ("????", "unknown"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Finding {
    level: Level,
    topic: &'static str,
    message: String,
    /// How to fix the problem. May be empty.
    advice: String,
}

/// Findings in the order of the checks.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The area that is being checked, such as `redis`. New findings get this topic.
    pub(super) topic: &'static str,
    findings: Vec<Finding>,
}

impl Findings {
    pub(super) fn new(topic: &'static str) -> Self {
        Self {
            topic,
            ..Self::default()
        }
    }

    pub(super) fn ok(&mut self, message: impl Into<String>) {
        self.push(Level::Ok, message.into(), "");
    }

    pub(super) fn info(&mut self, message: impl Into<String>) {
        self.push(Level::Info, message.into(), "");
    }

    pub(super) fn warn(&mut self, message: impl Into<String>, advice: impl AsRef<str>) {
        self.push(Level::Warn, message.into(), advice.as_ref());
    }

    pub(super) fn fail(&mut self, message: impl Into<String>, advice: impl AsRef<str>) {
        self.push(Level::Fail, message.into(), advice.as_ref());
    }

    pub(super) fn unknown(&mut self, message: impl Into<String>, advice: impl AsRef<str>) {
        self.push(Level::Unknown, message.into(), advice.as_ref());
    }

    fn push(&mut self, level: Level, message: String, advice: &str) {
        self.findings.push(Finding {
            level,
            topic: self.topic,
            message: sanitize_up_to(&message, MAX_MESSAGE_CHARS),
            advice: sanitize(advice),
        });
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.findings.append(&mut other.findings);
    }

    /// Appends the findings about several Redis servers. A finding that all servers share appears once. Each other
    /// finding is prefixed with its server's name.
    pub(super) fn append_servers(&mut self, servers: Vec<(String, Self)>) {
        for (index, (name, server)) in servers.iter().enumerate() {
            for finding in &server.findings {
                let mut finding = finding.clone();
                let is_shared = servers.iter().all(|(_, server)| server.findings.contains(&finding));
                if is_shared {
                    if index > 0 {
                        continue;
                    }
                } else {
                    finding.message = format!("{}: {}", sanitize(name), finding.message);
                }
                self.findings.push(finding);
            }
        }
    }

    /// Adds the failures and warnings of the server `name`, all as warnings.
    pub(super) fn append_as_warnings(&mut self, name: &str, server: Self) {
        for mut finding in server.findings {
            if matches!(finding.level, Level::Fail | Level::Warn) {
                finding.level = Level::Warn;
                finding.message = format!("{}: {}", sanitize(name), finding.message);
                self.findings.push(finding);
            }
        }
    }

    fn has(&self, level: Level) -> bool {
        self.findings.iter().any(|finding| finding.level == level)
    }

    pub(super) fn has_failure_in_topic(&self) -> bool {
        let mut findings = self.findings.iter().filter(|finding| finding.topic == self.topic);
        findings.any(|finding| finding.level == Level::Fail)
    }

    /// A failed check takes precedence over one that could not run.
    pub(super) fn exit(&self) -> Exit {
        if self.has(Level::Fail) {
            Exit::CheckFailed
        } else if self.has(Level::Unknown) {
            Exit::Error
        } else {
            Exit::Success
        }
    }

    pub(super) fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        for finding in &self.findings {
            let (word, _) = finding.level.names();
            let Finding { message, advice, .. } = finding;
            let period = if advice.is_empty() || message.ends_with('.') {
                ""
            } else {
                "."
            };
            writeln!(out, "{}", format!("{word:<5} {message}{period}   {advice}").trim_end())?;
        }
        Ok(())
    }

    pub(super) fn json(&self) -> Value {
        let result = match self.exit() {
            Exit::Success => "ok",
            Exit::CheckFailed => "fail",
            Exit::Error | Exit::Warning => "unknown",
        };
        let checks: Vec<Value> = self
            .findings
            .iter()
            .map(|finding| {
                json!({
                    "level": finding.level.names().1,
                    "topic": finding.topic,
                    "what": finding.message,
                    "advice": finding.advice,
                })
            })
            .collect();
        json!({ "result": result, "checks": checks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_are_printed_one_per_line() {
        let mut report = Findings::default();
        report.ok("redis 7.2.4, cluster, 3 primaries, 3 replicas");
        report.fail(
            "maxmemory-policy allkeys-lru may evict revocations",
            "Set it to volatile-lru or noeviction.",
        );
        report.warn("two\nlines", "");
        let mut out = Vec::new();
        report.print(&mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "ok    redis 7.2.4, cluster, 3 primaries, 3 replicas");
        assert_eq!(
            lines[1],
            "FAIL  maxmemory-policy allkeys-lru may evict revocations.   Set it to volatile-lru or noeviction."
        );
        assert_eq!(lines.len(), 3, "{text}");
    }

    #[test]
    fn findings_common_to_all_servers_appear_once() {
        let part = |port: u16, policy: &str| {
            let mut part = Findings::default();
            part.ok("clock agrees");
            part.ok(format!("policy {policy}"));
            (format!("r:{port}"), part)
        };
        let merged = |parts: Vec<(String, Findings)>| -> Vec<String> {
            let mut report = Findings::default();
            report.append_servers(parts);
            report.findings.into_iter().map(|finding| finding.message).collect()
        };
        assert_eq!(merged(vec![part(1, "a")]), ["clock agrees", "policy a"]);
        assert_eq!(merged(vec![part(1, "a"), part(2, "a")]), ["clock agrees", "policy a"]);
        assert_eq!(
            merged(vec![part(1, "a"), part(2, "b")]),
            ["clock agrees", "r:1: policy a", "r:2: policy b"]
        );
    }

    #[test]
    fn failures_take_precedence_over_unknown() {
        let mut report = Findings::default();
        assert_eq!(report.exit(), Exit::Success);
        report.warn("w", "");
        report.info("i");
        assert_eq!(
            (report.exit(), report.json()["result"].as_str()),
            (Exit::Success, Some("ok"))
        );
        report.unknown("u", "");
        assert_eq!(report.exit(), Exit::Error);
        report.topic = "another";
        assert!(!report.has_failure_in_topic());
        report.fail("f", "");
        assert!(report.has_failure_in_topic());
        assert_eq!(report.exit(), Exit::CheckFailed);
        report.topic = "";
        assert!(!report.has_failure_in_topic());
    }
}
