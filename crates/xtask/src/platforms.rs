//! Type-checks the server and the SDK for other operating systems. Nothing is linked or run.

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

/// Each target, and the packages that support it. `tests/support/tools/conda.py` lists the targets too.
const TARGETS: [(&str, &[&str]); 2] = [
    ("aarch64-apple-darwin", &["authmesh", "authmesh-server"]),
    ("x86_64-pc-windows-msvc", &["authmesh"]),
];

pub(crate) fn check(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let tools = tools.with_conda_program(workspace, "rustc")?;
    let fake_cc = workspace.root().join("tests/support/tools/fake-cc.sh");
    let results = TARGETS.iter().map(|(target, packages)| {
        let mut cargo = tools.program(workspace, "cargo");
        cargo.env("CARGO_TARGET_DIR", workspace.target().join("platforms"));
        cargo.env("CARGO_INCREMENTAL", "0");
        for tool in ["CC", "AR"] {
            cargo.env(format!("{tool}_{}", target.replace('-', "_")), &fake_cc);
        }
        cargo.args(["check", "--locked", "--all-features", "--target", target]);
        shell::run(cargo.args(packages.iter().map(|name| format!("--package={name}"))))
    });
    results.fold(Ok(()), Result::and)
}
