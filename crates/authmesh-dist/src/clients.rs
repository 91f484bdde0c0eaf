//! The packages for Node.js and Python, which `npm pack` and `pip wheel` build.
//!
//! Users who install from the sources must get the same files, and archives of our own would have to follow every
//! change of two formats. The wheel's build backend is pinned in `build-backend.txt`. A pin in `pyproject.toml` would
//! apply to those users too, and the pinned version does not run on Python 3.9.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use fs_err as fs;
use tempfile::TempDir;

use crate::source::Source;
use crate::{Artifacts, Result, run_for_stdout, sha256, write};

const BACKEND_REQUIREMENTS: &str = include_str!("../build-backend.txt");

/// Builds the packages with the npm and the pip of this machine.
pub(crate) struct Packer<'a> {
    source: &'a Source,
    /// The folder that contains the build backend of the wheel.
    backend: PathBuf,
}

impl<'a> Packer<'a> {
    /// Fails if a tool is missing, and says what to install.
    pub(crate) fn new(source: &'a Source) -> Result<Self> {
        run_for_stdout(Command::new("npm").arg("--version"))
            .context("install npm, which builds the package for Node.js")?;
        let backend = install_backend(source)
            .context("the package for Python needs Python 3.10 or newer, pip, and access to a package index")?;
        Ok(Self { source, backend })
    }

    pub(crate) fn add_packages(&self, artifacts: &mut Artifacts) -> Result<()> {
        let sources = self.copy_sources()?;

        let (name, tarball) = npm_tarball(&sources.path().join("node"))?;
        artifacts.add(&name.replace(".tgz", "-node.tgz"), &tarball)?;

        let (name, wheel) = self.wheel(&sources.path().join("python"))?;
        artifacts.add(&name, &wheel)
    }

    /// Copies the sources with fixed permissions. npm records them, and those of a clone depend on its owner's umask.
    fn copy_sources(&self) -> Result<TempDir> {
        let copy = tempfile::tempdir()?;
        let folders = ["clients/node", "clients/python"].map(|folder| self.source.root.join(folder));
        run_for_stdout(Command::new("cp").arg("-RL").args(folders).arg(copy.path()))?;
        run_for_stdout(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(copy.path()))?;
        Ok(copy)
    }

    /// The file name and the content of the wheel.
    fn wheel(&self, project: &Path) -> Result<(String, Vec<u8>)> {
        let out = tempfile::tempdir()?;
        run_for_stdout(
            pip()
                .args([
                    "wheel",
                    "--no-deps",
                    "--no-index",
                    "--no-build-isolation",
                    "--no-cache-dir",
                ])
                .arg("--wheel-dir")
                .args([out.path(), project])
                .env("PYTHONPATH", &self.backend)
                .env("SOURCE_DATE_EPOCH", self.source.timestamp.to_string()),
        )?;
        read_package(out.path())
    }
}

/// The file name and the content of the npm tarball. npm gives all its files the same fixed time.
fn npm_tarball(project: &Path) -> Result<(String, Vec<u8>)> {
    let out = tempfile::tempdir()?;
    run_for_stdout(
        Command::new("npm")
            .args(["pack", "--offline", "--ignore-scripts", "--no-update-notifier"])
            .arg(project)
            .current_dir(out.path()),
    )?;
    read_package(out.path())
}

/// Installs the build backend into the target directory, once for each Python and list of versions. Returns its folder.
fn install_backend(source: &Source) -> Result<PathBuf> {
    // The output also names the version of Python.
    let pip_version = run_for_stdout(pip().arg("--version"))?;
    let digest = sha256(format!("{pip_version}{BACKEND_REQUIREMENTS}").as_bytes());
    let tools = source.target_dir.join("tools");
    let folder = tools.join(format!("build-backend-{digest:.16}"));
    if folder.exists() {
        return Ok(folder);
    }

    fs::create_dir_all(&tools)?;
    let staging = TempDir::new_in(&tools)?;
    let requirements = staging.path().join("requirements.txt");
    let site = staging.path().join("site");
    write(&requirements, BACKEND_REQUIREMENTS.as_bytes())?;
    run_for_stdout(
        pip()
            .args(["install", "--no-deps", "--only-binary=:all:", "--requirement"])
            .arg(requirements)
            .arg("--target")
            .arg(&site),
    )?;

    // The folder gets its name only when it is complete. A parallel run may have been faster.
    match fs::rename(site, &folder) {
        Err(error) if !folder.exists() => Err(error.into()),
        _ => Ok(folder),
    }
}

fn pip() -> Command {
    let mut command = Command::new("python3");
    command.args(["-m", "pip", "--disable-pip-version-check"]);
    command
}

/// The name and the content of the file that a tool has written into an empty folder.
fn read_package(folder: &Path) -> Result<(String, Vec<u8>)> {
    let entry = fs::read_dir(folder)?.next();
    let entry = entry.with_context(|| format!("no package was written to {}", folder.display()))??;
    Ok((
        entry.file_name().to_string_lossy().into_owned(),
        fs::read(entry.path())?,
    ))
}
