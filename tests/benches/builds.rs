//! Builds the programs that benchmarks need, and runs those of `tests/benches/rivals`.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use authmesh_test_support::{repository, tools};

/// Builds a program in release mode and returns its path. Returns `None` if that fails, for example without a network,
/// after cargo has printed the error.
pub fn build(program: &str) -> Option<PathBuf> {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("rivals/Cargo.toml");
    let target = tools::target_dir().join("rivals");
    let mut build = cargo();
    build
        .args(["build", "--release", "--locked", "--bin", program, "--manifest-path"])
        .arg(manifest)
        .arg("--target-dir")
        .arg(&target);
    run_succeeds(build).then(|| target.join("release").join(program))
}

/// Builds a benchmark program, and runs it with this process's arguments and these environment variables.
pub fn run(program: &str, environment: &[(&str, PathBuf)]) -> ExitCode {
    let Some(path) = build(program) else {
        eprintln!("could not build {program} (see above)");
        return ExitCode::FAILURE;
    };
    let mut run = Command::new(path);
    run.args(std::env::args_os().skip(1));
    run.envs(environment.iter().map(|(name, value)| (name, value)));
    match run.status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(status) => {
            eprintln!("{program} ended with {status}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("could not start {program}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the server to measure: `$AUTHMESH_BIN`, or else a release build.
pub fn server() -> Option<PathBuf> {
    match std::env::var_os("AUTHMESH_BIN") {
        Some(_) => Some(tools::authmesh_binary()),
        None => build_server(),
    }
}

/// Builds `authmesh` itself in release mode.
pub fn build_server() -> Option<PathBuf> {
    let build = workspace_build("authmesh-server", "release");
    run_succeeds(build).then(|| tools::target_dir().join("release/authmesh"))
}

/// Builds `authmesh-dist`, which makes the packages. It is not measured, so a debug build is enough.
pub fn build_dist() -> bool {
    run_succeeds(workspace_build("authmesh-dist", "dev"))
}

fn workspace_build(package: &str, profile: &str) -> Command {
    let mut build = cargo();
    build
        .args(["build", "--locked", "--package", package, "--profile", profile])
        .arg("--target-dir")
        .arg(tools::target_dir())
        .current_dir(repository::root());
    build
}

fn cargo() -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut build = Command::new(cargo);
    // Variables about the package of this benchmark would cause other packages to be rebuilt.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            build.env_remove(name);
        }
    }
    build
}

fn run_succeeds(mut build: Command) -> bool {
    build.status().is_ok_and(|status| status.success())
}
