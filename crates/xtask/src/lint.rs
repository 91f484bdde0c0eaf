//! `cargo xtask lint`: all checks that need no test run.

use clap::Args;

use crate::steps::Steps;
use crate::tools::{Task, Tools, install_components};
use crate::workspace::Workspace;
use crate::{Exit, Result, addresses, clippy, deny, features, layers, log_fields, pages, probe, python, rules, shell};

/// Arguments of `cargo xtask lint`.
#[derive(Debug, Args)]
pub(crate) struct LintOptions {
    /// Run only the checks that do not compile the workspace.
    #[arg(long)]
    files: bool,
}

/// Runs the checks; a failed one does not stop the others.
pub(crate) fn run(workspace: &Workspace, options: &LintOptions) -> Result<Exit> {
    let mut tools = Tools::prepare(workspace, Task::Lint)?;
    install_components(workspace, &tools)?;
    let mut steps = Steps::default();
    check_files(workspace, &tools, &mut steps);
    if !options.files {
        tools.compile_with_clippy(workspace)?;
        steps.run("clippy", "no lint fires", || clippy::check(workspace, &tools).into());
        steps.run("documentation", "it builds without a warning", || {
            clippy::build_docs(workspace, &tools).into()
        });
    }
    Ok(steps.conclude("lint"))
}

fn check_files(workspace: &Workspace, tools: &Tools, steps: &mut Steps) {
    steps.run("format", "the code is formatted", || {
        check_format(workspace, tools).into()
    });
    steps.run("rules", "rules for files of this repository", || rules::run(workspace));
    steps.run("addresses", "no addresses of other projects under our name", || {
        addresses::run(workspace)
    });
    steps.run("log fields", "no log line has Debug output", || {
        rules::check_files(workspace, log_fields::check)
    });
    steps.run("pages", "links lead somewhere", || pages::run(workspace));
    steps.run(
        "layers",
        "modules of the core and the server import only from below",
        || layers::run(workspace),
    );
    steps.run("lock files", "they fit the manifests", || {
        check_lock_files(workspace, tools).into()
    });
    steps.run("features", "the tests reuse the build of `cargo run`", || {
        features::check(workspace, tools).into()
    });
    steps.run("dependencies", "import rules, licences, sources", || {
        deny::check_rules(workspace, tools).into()
    });
    steps.run("purity", "authmesh-proto needs no std", || probe::run(workspace, tools));
    steps.run("python", "format, lints and types of the test suites", || {
        python::lint(workspace, tools).into()
    });
    steps.run("shell", "lints of the shell scripts", || {
        lint_shell(workspace, tools).into()
    });
}

fn check_format(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let workspace_result = shell::run(tools.cargo(workspace).args(["fmt", "--all", "--check"]));
    // `cargo fmt` covers only members of the workspace, and these files belong to none.
    let extra_files = [
        "crates/authmesh-proto/probe/src/lib.rs",
        "tests/benches/rivals/src/main.rs",
        "tests/benches/rivals/src/memory.rs",
        "tests/benches/rivals/src/rivals/main.rs",
    ];
    let mut rustfmt = tools.program(workspace, "rustfmt");
    let extra_result = shell::run(rustfmt.args(["--check", "--edition", "2024"]).args(extra_files));
    workspace_result.and(extra_result)
}

/// Checks that the lock files match the manifests, because builds with `--locked` would fail otherwise.
fn check_lock_files(workspace: &Workspace, tools: &Tools) -> Result<()> {
    ["Cargo.toml", "tests/benches/rivals/Cargo.toml"]
        .iter()
        .try_for_each(|manifest| {
            let mut update = tools.cargo(workspace);
            update.args(["update", "--workspace", "--locked", "--quiet"]);
            shell::run(update.args(["--manifest-path", manifest]))
        })
}

fn lint_shell(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let mut scripts = rules::list_files(workspace.root())?;
    scripts.retain(|path| path.ends_with(".sh"));
    let mut shellcheck = tools.program(workspace, "shellcheck");
    // Newer versions of ShellCheck add hints about style, which must not fail a build.
    shellcheck.args(["--severity=warning", ".ci/run"]);
    shell::run(shellcheck.args(scripts))
}
