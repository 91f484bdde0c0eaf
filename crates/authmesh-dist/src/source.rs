//! What git and cargo know about this checkout.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::{Error, Result, run_for_stdout};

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

/// The dependencies of the `authmesh` binary on one platform, as `cargo metadata` describes them.
#[derive(Debug, Deserialize)]
pub(crate) struct Graph {
    packages: Vec<Package>,
    resolve: Resolve,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    id: String,
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) license: Option<String>,
    /// The registry that the crate comes from. `None` for the crates of this repository.
    pub(crate) source: Option<String>,
    pub(crate) manifest_path: PathBuf,
}

#[derive(Debug, Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Node {
    id: String,
    deps: Vec<Dependency>,
}

#[derive(Debug, Deserialize)]
struct Dependency {
    pkg: String,
    dep_kinds: Vec<DependencyKind>,
}

#[derive(Debug, Deserialize)]
struct DependencyKind {
    /// `dev` or `build`. `None` for a normal dependency, which is linked into the binary.
    kind: Option<String>,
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
        Err(Error(format!(
            "the tag {tag} does not match the version {0} in Cargo.toml: change the version, or use the tag v{0}",
            self.version
        )))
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
            .ok_or_else(|| Error("this workspace has no package authmesh-server".into()))?;

        let root = workspace.workspace_root;
        let git = |arguments: &[&str]| run_for_stdout(Command::new("git").current_dir(&root).args(arguments));
        let revision = git(&["rev-parse", "HEAD"]).ok().map(|text| text.trim().to_owned());
        if revision.is_some() && !git(&["status", "--porcelain"])?.is_empty() {
            println!("warning: uncommitted changes are included, so the commit does not describe the results");
        }

        let timestamp = match env::var("SOURCE_DATE_EPOCH") {
            Ok(text) => text,
            Err(_) => git(&["log", "-1", "--format=%ct"]).map_err(|error| {
                Error(format!(
                    "the time of the commit is unknown: set SOURCE_DATE_EPOCH to seconds since 1970. {error}"
                ))
            })?,
        };
        let timestamp = timestamp
            .trim()
            .parse()
            .map_err(|_| Error("SOURCE_DATE_EPOCH must be a number of seconds since 1970".into()))?;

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

    pub(crate) fn rfc3339_timestamp(&self) -> Result<String> {
        let time = format!("@{}", self.timestamp);
        let text = run_for_stdout(Command::new("date").args(["-u", "-d", &time, "+%Y-%m-%dT%H:%M:%SZ"]))?;
        Ok(text.trim().to_owned())
    }

    pub(crate) fn dependency_graph(&self, platform: &str) -> Result<Graph> {
        let mut metadata = cargo();
        metadata.current_dir(&self.root).args([
            "metadata",
            "--locked",
            "--format-version",
            "1",
            "--filter-platform",
            platform,
        ]);
        parse(&run_for_stdout(&mut metadata)?)
    }
}

impl Graph {
    /// The packages whose code is in the binary, in the order of their IDs.
    pub(crate) fn linked_packages(&self) -> Result<Vec<&Package>> {
        let packages: BTreeMap<&str, &Package> = self.packages.iter().map(|p| (p.id.as_str(), p)).collect();
        let nodes: BTreeMap<&str, &Node> = self.resolve.nodes.iter().map(|n| (n.id.as_str(), n)).collect();
        let mut pending: Vec<&str> = self
            .packages
            .iter()
            .filter(|package| package.name == "authmesh-server")
            .map(|package| package.id.as_str())
            .collect();
        let mut packages_by_id = BTreeMap::new();
        while let Some(id) = pending.pop() {
            if packages_by_id.contains_key(id) {
                continue;
            }
            let (Some(package), Some(node)) = (packages.get(id), nodes.get(id)) else {
                return Err(Error(format!("cargo does not describe {id}")));
            };
            let is_normal = |dependency: &&Dependency| dependency.dep_kinds.iter().any(|kind| kind.kind.is_none());
            pending.extend(node.deps.iter().filter(is_normal).map(|dep| dep.pkg.as_str()));
            packages_by_id.insert(id, *package);
        }
        Ok(packages_by_id.into_values().collect())
    }
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| Error(format!("cannot parse the output of `cargo metadata`: {error}")))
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
