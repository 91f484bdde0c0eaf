//! The programs that write the Debian package, the SBOM and the chart.

use std::path::PathBuf;
use std::process::Command;

use crate::source::{Source, cargo};
use crate::{Result, run_for_stdout};

pub(crate) struct Tools {
    pub(crate) cargo_deb: PathBuf,
    pub(crate) cargo_cyclonedx: PathBuf,
    pub(crate) helm: PathBuf,
}

impl Tools {
    /// Installs the programs that an earlier run has not installed.
    pub(crate) fn install(source: &Source) -> Result<Self> {
        // Helm 3 writes the current time into a chart.
        let mut find_helm = Command::new("python3");
        find_helm.args(["tests/support/tools/conda.py", "helm4"]);
        let helm = run_for_stdout(find_helm.current_dir(&source.root))?;

        println!("installing cargo-deb and cargo-cyclonedx, which takes some minutes the first time");
        let folder = source.target_dir.join("tools/dist");
        // Both run for only seconds, so a fast build matters more than optimization.
        run_for_stdout(
            cargo()
                .args(["install", "--locked", "--debug", "--no-default-features"])
                .args(["cargo-deb@3.8.0", "cargo-cyclonedx@0.5.10", "--root"])
                .arg(&folder),
        )?;
        Ok(Self {
            cargo_deb: folder.join("bin/cargo-deb"),
            cargo_cyclonedx: folder.join("bin/cargo-cyclonedx"),
            helm: helm.trim().into(),
        })
    }
}
