//! What git and cargo know about this checkout.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow};
use serde::Deserialize;

use crate::{Result, run_for_stdout};

/// The checkout that a release is built from.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) root: PathBuf,
    pub(crate) target_dir: PathBuf,
    pub(crate) version: String,
    /// The hash of the commit. `None` outside of a git repository.
    pub(crate) revision: Option<String>,
    /// Time of the commit, in seconds since 1970. It is the modification time of all files in the release.
    pub(crate) timestamp: u64,
    pub(crate) license: String,
    /// The `Cargo.toml` of each member of the workspace.
    pub(crate) manifests: Vec<PathBuf>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) license: Option<String>,
    /// The registry that the crate comes from. `None` for the crates of this repository.
    pub(crate) source: Option<String>,
    pub(crate) manifest_path: PathBuf,
}

#[derive(Debug, Deserialize)]
struct Workspace {
    workspace_root: PathBuf,
    target_directory: PathBuf,
    packages: Vec<Package>,
}

/// The same cargo that runs this program.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // These variables describe authmesh-dist. If they were inherited, build scripts that watch them would run again.
    let is_package_var = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_package_var)) {
        command.env_remove(name);
    }
    command
}

impl Source {
    pub(crate) fn check_tag(&self, tag: &str) -> Result<()> {
        if tag.strip_prefix('v') == Some(&self.version) {
            return Ok(());
        }
        Err(anyhow!(
            "the tag {tag} does not match the version {0} in Cargo.toml: change the version, or use the tag v{0}",
            self.version
        ))
    }

    /// Finds the checkout that this program was built from.
    pub(crate) fn find() -> Result<Self> {
        let mut metadata = cargo();
        metadata.args(["metadata", "--no-deps", "--format-version", "1"]);
        if let Some(manifest) = env::var_os("CARGO_MANIFEST_DIR") {
            metadata
                .arg("--manifest-path")
                .arg(Path::new(&manifest).join("Cargo.toml"));
        }
        let workspace: Workspace = parse(&run_for_stdout(&mut metadata)?)?;
        let manifests = workspace
            .packages
            .iter()
            .map(|package| package.manifest_path.clone())
            .collect();
        let server = workspace
            .packages
            .into_iter()
            .find(|package| package.name == "authmesh-server")
            .context("this workspace has no package authmesh-server")?;

        let root = workspace.workspace_root;
        let git = |arguments: &[&str]| run_for_stdout(Command::new("git").current_dir(&root).args(arguments));
        let revision = git(&["rev-parse", "HEAD"]).ok().map(|text| text.trim().to_owned());
        if revision.is_some() && !git(&["status", "--porcelain"])?.is_empty() {
            println!("warning: uncommitted changes are included, so the commit does not describe the results");
        }

        let timestamp = match env::var("SOURCE_DATE_EPOCH") {
            Ok(text) => text,
            Err(_) => git(&["log", "-1", "--format=%ct"])
                .context("the time of the commit is unknown: set SOURCE_DATE_EPOCH to seconds since 1970")?,
        };
        let timestamp = timestamp
            .trim()
            .parse()
            .context("SOURCE_DATE_EPOCH must be a number of seconds since 1970")?;

        Ok(Self {
            root,
            target_dir: workspace.target_directory,
            version: server.version,
            revision,
            timestamp,
            license: server.license.unwrap_or_default(),
            manifests,
        })
    }

    pub(crate) fn rfc3339_timestamp(&self) -> String {
        (jiff::Timestamp::UNIX_EPOCH + std::time::Duration::from_secs(self.timestamp)).to_string()
    }

    /// The packages whose code is in the binary for a platform.
    pub(crate) fn linked_packages(&self, platform: &str) -> Result<Vec<Package>> {
        let run = |arguments: &[&str]| run_for_stdout(cargo().current_dir(&self.root).args(arguments).arg("--locked"));
        let tree = run(&[
            "tree",
            "-p=authmesh-server",
            "--edges=normal",
            "--prefix=none",
            "--target",
            platform,
        ])?;
        let is_linked = |package: &Package| {
            let words = [package.name.as_str(), &format!("v{}", package.version)];
            tree.lines().any(|line| line.split(' ').take(2).eq(words))
        };
        let workspace: Workspace = parse(&run(&[
            "metadata",
            "--format-version=1",
            "--filter-platform",
            platform,
        ])?)?;
        Ok(workspace.packages.into_iter().filter(is_linked).collect())
    }
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    serde_json::from_str(text).context("cannot parse the output of `cargo metadata`")
}

#[cfg(test)]
mod tests {
    use super::Source;

    #[test]
    fn the_tag_must_name_the_version() {
        let source = Source::find().unwrap();
        let version = env!("CARGO_PKG_VERSION");
        source.check_tag(&format!("v{version}")).unwrap();
        for tag in [version, "v999.0.0", &format!("v{version}-rc.1")] {
            let error = source.check_tag(tag).unwrap_err().to_string();
            assert!(error.contains(tag), "{error}");
            assert!(error.contains("Cargo.toml"), "{error}");
        }
    }
}
