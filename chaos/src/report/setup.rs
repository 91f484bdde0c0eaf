//! What a reader needs to judge a run, and to repeat it.

use std::fs;
use std::path::Path;
use std::process::Command;

use authmesh_test_support::{repository, tools};
use serde::{Deserialize, Serialize};

use crate::busy;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    pub cpu: String,
    pub cores: usize,
    pub kernel: String,
    /// The load average of the minute before the run.
    pub load: String,
    pub commit: String,
    /// What the server's `--version` prints.
    pub server: String,
    pub server_build: String,
    pub suite_build: String,
    /// The version of the server with which scenario 29 starts.
    pub previous_server: Option<String>,
    pub command: String,
}

impl Setup {
    /// Describes this machine and this process.
    pub fn detect() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let cpus = read("/proc/cpuinfo");
        let model = cpus
            .lines()
            .find_map(|line| line.strip_prefix("model name")?.split_once(": "));

        Self {
            cpu: model.map_or("unknown", |(_, model)| model).to_owned(),
            cores: cpus.lines().filter(|line| line.starts_with("processor")).count(),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            load: read("/proc/loadavg").split(' ').next().unwrap_or_default().to_owned(),
            commit: describe_commit().unwrap_or_else(|| "unknown".to_owned()),
            server: version(&tools::authmesh_binary()),
            server_build: build_profile(&tools::authmesh_binary()),
            suite_build: build_profile(&std::env::current_exe().unwrap_or_default()),
            previous_server: tools::previous_binary().map(|path| version(&path)),
            command: describe_command(),
        }
    }
}

/// The folder names the profile, as in `target/release/authmesh`.
fn build_profile(program: &Path) -> String {
    let folder = program.parent().and_then(Path::file_name);
    folder.unwrap_or_default().to_string_lossy().into_owned()
}

fn version(server: &Path) -> String {
    output(Command::new(server).arg("--version")).unwrap_or_else(|| "unknown".to_owned())
}

fn describe_commit() -> Option<String> {
    let commit = git(&["rev-parse", "--short=9", "HEAD"])?;
    // An earlier run may have replaced the report.
    let changes = git(&["diff", "--name-only", "HEAD", "--", ".", ":!chaos/report.md"])?;
    let suffix = if changes.is_empty() {
        ""
    } else {
        " with uncommitted changes"
    };
    Some(commit + suffix)
}

fn git(arguments: &[&str]) -> Option<String> {
    output(Command::new("git").args(arguments).current_dir(repository::root()))
}

fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then_some(text)
}

/// Omits `AUTHMESH_PREVIOUS_BIN`, whose path means nothing on another machine.
fn describe_command() -> String {
    let variables = busy::VARIABLES
        .into_iter()
        .filter_map(|name| Some(format!("{name}={}", std::env::var(name).ok()?)));
    let words: Vec<String> = variables
        .chain(["cargo xtask chaos".to_owned()])
        .chain(std::env::args().skip(1))
        .collect();
    words.join(" ")
}
