//! Describes the machine on which benchmarks were run.

use std::env::consts;
use std::path::Path;
use std::process::Command;
use std::{fmt, fs, thread};

use serde::{Deserialize, Serialize};

use crate::shell;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// CPU cores that this process may use.
    cores: usize,
    cpu: String,
    /// Operating system and architecture, as Rust names them.
    system: String,
    rustc: String,
    commit: String,
    /// Whether the working tree differs from that commit. `None` if git cannot tell.
    modified: Option<bool>,
}

impl Machine {
    pub(crate) fn detect(root: &Path) -> Self {
        let git = |args: &[&str]| stdout_if_ok(Command::new("git").current_dir(root).args(args));
        Self {
            cores: cpu_count(),
            cpu: cpu().unwrap_or_else(unknown),
            system: format!("{}-{}", consts::OS, consts::ARCH),
            rustc: stdout_if_ok(Command::new("rustc").current_dir(root).arg("--version")).unwrap_or_else(unknown),
            commit: git(&["rev-parse", "HEAD"]).unwrap_or_else(unknown),
            modified: git(&["status", "--porcelain"]).map(|changes| !changes.is_empty()),
        }
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        Self {
            cores: 2,
            cpu: "Example 3000".into(),
            system: "linux-x86_64".into(),
            rustc: "rustc 1.95.0".into(),
            commit: "0123456789abcdef0123456789abcdef01234567".into(),
            modified: Some(true),
        }
    }
}

pub(crate) fn cpu_count() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commit = self.commit.get(..12).unwrap_or(&self.commit);
        let modified = if self.modified == Some(true) { ", modified" } else { "" };
        writeln!(f, "{} cores, {}, {}", self.cores, self.cpu, self.system)?;
        writeln!(f, "{}, commit {commit}{modified}", self.rustc)
    }
}

fn unknown() -> String {
    "unknown".into()
}

fn stdout_if_ok(command: &mut Command) -> Option<String> {
    Some(shell::read(command).ok()?.trim().to_owned())
}

fn cpu() -> Option<String> {
    match fs::read_to_string("/proc/cpuinfo") {
        Ok(text) => model_name(&text),
        Err(_) => stdout_if_ok(Command::new("sysctl").args(["-n", "machdep.cpu.brand_string"])),
    }
}

/// Reads Linux's `/proc/cpuinfo`, which has no model name on ARM.
fn model_name(cpuinfo: &str) -> Option<String> {
    let names = cpuinfo.lines().filter_map(|line| line.split_once(':'));
    names
        .filter(|(key, _)| key.trim() == "model name")
        .map(|(_, name)| name.trim().to_owned())
        .next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_name_is_read_from_cpuinfo() {
        let text = "processor\t: 0\nmodel\t\t: 106\nmodel name\t: Example 3000 @ 2.6GHz\nflags\t\t: a b\nmodel name\t: Other\n";
        assert_eq!(model_name(text).as_deref(), Some("Example 3000 @ 2.6GHz"));
        assert_eq!(model_name("processor\t: 0\n"), None);
    }

    #[test]
    fn commit_is_shortened_for_display() {
        let text = Machine::example().to_string();
        assert!(text.contains("commit 0123456789ab, modified\n"), "{text}");
        assert!(text.starts_with("2 cores, Example 3000, linux-x86_64\n"), "{text}");
        let nowhere = Machine {
            commit: unknown(),
            modified: None,
            ..Machine::example()
        };
        assert!(nowhere.to_string().ends_with("commit unknown\n"));
    }
}
