//! The workspace's directories and benchmarks, from `cargo metadata`.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use serde::Deserialize;

use crate::{Result, shell};

#[derive(Debug, Deserialize)]
pub(crate) struct Workspace {
    #[serde(rename = "workspace_root")]
    root: PathBuf,
    target_directory: PathBuf,
    packages: Vec<Package>,
}

#[derive(Debug, Deserialize)]
struct Package {
    name: String,
    /// The registries that the package may be published to. `None`: any.
    publish: Option<Vec<String>>,
    targets: Vec<Target>,
}

impl Package {
    fn is_published(&self) -> bool {
        self.publish.as_ref().is_none_or(|registries| !registries.is_empty())
    }
}

#[derive(Debug, Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    #[serde(default, rename = "required-features")]
    features: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bench {
    pub(crate) package: String,
    pub(crate) name: String,
    pub(crate) features: Vec<String>,
}

impl Workspace {
    /// Runs `cargo metadata`. Fails if cargo does, for example because of an invalid manifest.
    pub(crate) fn find() -> Result<Self> {
        // Set by `cargo run`. Selects the checkout that this program was built from, whatever the current directory is.
        let folder = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| ".".into());
        let mut command = shell::cargo();
        command
            .current_dir(folder)
            .args(["metadata", "--no-deps", "--format-version", "1"]);
        Self::parse(&shell::read(&mut command)?)
    }

    fn parse(metadata: &str) -> Result<Self> {
        serde_json::from_str(metadata).map_err(|e| anyhow!("cannot parse the output of `cargo metadata`: {e}"))
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The target directory, which respects `CARGO_TARGET_DIR`.
    pub(crate) fn target(&self) -> &Path {
        &self.target_directory
    }

    /// Where `cargo build` puts a program of this workspace.
    pub(crate) fn debug_program(&self, name: &str) -> PathBuf {
        self.target_directory.join("debug").join(name)
    }

    /// Directory for tools that only this checkout uses.
    pub(crate) fn tools(&self) -> PathBuf {
        self.target_directory.join("tools")
    }

    pub(crate) fn published_packages(&self) -> impl Iterator<Item = &str> {
        let published = self.packages.iter().filter(|package| package.is_published());
        published.map(|package| package.name.as_str())
    }

    pub(crate) fn programs_of(&self, name: &str) -> impl Iterator<Item = &str> {
        let package = self.packages.iter().find(|package| package.name == name);
        let targets = package.into_iter().flat_map(|package| &package.targets);
        targets
            .filter(|target| target.kind == ["bin"])
            .map(|target| target.name.as_str())
    }

    pub(crate) fn benches(&self) -> Vec<Bench> {
        let mut benches: Vec<Bench> = self
            .packages
            .iter()
            .flat_map(|package| {
                let is_bench = |target: &&Target| target.kind.iter().any(|kind| kind == "bench");
                package.targets.iter().filter(is_bench).map(|target| Bench {
                    package: package.name.clone(),
                    name: target.name.clone(),
                    features: target.features.clone(),
                })
            })
            .collect();
        benches.sort();
        benches
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const METADATA: &str = r#"{
        "workspace_root": "/src", "target_directory": "/src/target", "version": 1,
        "packages": [
            {"name": "b", "version": "0.1.0", "targets": [
                {"name": "b", "kind": ["lib"]}, {"name": "verify", "kind": ["bench"]}, {"name": "digest", "kind": ["bench"]}]},
            {"name": "c", "version": "0.1.0", "publish": [], "targets": [{"name": "c", "kind": ["lib"]}]},
            {"name": "a", "version": "0.1.0", "targets": [
                {"name": "a", "kind": ["bin"]}, {"name": "wire", "kind": ["bench"], "required-features": ["sql"]}, {"name": "t", "kind": ["test"]}]}
        ]}"#;

    #[test]
    fn benchmarks_are_sorted() {
        let workspace = Workspace::parse(METADATA).unwrap();
        let found: Vec<_> = workspace
            .benches()
            .into_iter()
            .map(|b| format!("{}/{}", b.package, b.name))
            .collect();
        assert_eq!(found, ["a/wire", "b/digest", "b/verify"]);
        assert_eq!(workspace.benches()[0].features, ["sql"]);
    }

    #[test]
    fn packages_without_a_registry_are_unpublished() {
        let workspace = Workspace::parse(METADATA).unwrap();
        assert!(workspace.published_packages().eq(["b", "a"]));
    }

    #[test]
    fn tools_are_installed_into_the_target_directory() {
        let workspace = Workspace::parse(METADATA).unwrap();
        assert_eq!(workspace.tools(), Path::new("/src/target/tools"));
    }

    #[test]
    fn unreadable_metadata_is_an_error() {
        let error = Workspace::parse("{}").unwrap_err();
        assert!(error.to_string().contains("cargo metadata"), "{error}");
    }
}
