//! Installs the packages outside the checkout, next to their tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Weak};

use authmesh_tests::chart::root;
use authmesh_tests::process::{command, run};
use authmesh_tests::tools;
use parking_lot::Mutex;
use tempfile::TempDir;

use super::source;

pub(super) const NPM_TARBALL: &str = concat!("authmesh-", env!("CARGO_PKG_VERSION"), "-node.tgz");
pub(super) const WHEEL: &str = concat!("authmesh-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl");

pub(super) struct Packages {
    folder: TempDir,
}

impl Packages {
    /// Builds the packages as a release does, and installs them. Tests that run at the same time share the result.
    pub(super) fn install() -> Arc<Self> {
        static SHARED: Mutex<Weak<Packages>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock();
        if let Some(packages) = shared.upgrade() {
            return packages;
        }
        let packages = Arc::new(Self::empty());
        let dist = tools::built("authmesh-dist").expect("`cargo build -p authmesh-dist` has run");
        let mut build = command(dist);
        build.args(["--only-clients", "--out"]).arg(packages.release());
        run(build.current_dir(root()).env("SOURCE_DATE_EPOCH", "1700000000"));
        packages.add(&packages.release().join(NPM_TARBALL), &packages.release().join(WHEEL));
        *shared = Arc::downgrade(&packages);
        packages
    }

    /// Installs the packages of an earlier commit. Returns `None` if the clone does not have that commit.
    pub(super) fn install_from(commit: &str) -> Option<Self> {
        let packages = Self::empty();
        let (folder, tree) = (
            packages.folder.path(),
            format!("{commit}:crates/authmesh-server/clients"),
        );
        let mut git = command("git");
        git.args(["archive", "--prefix=old/", "--output"]);
        git.arg(folder.join("old.tar")).arg(tree).current_dir(root());
        if !git.output().unwrap().status.success() {
            return None;
        }
        run(command("tar").args(["-xf", "old.tar"]).current_dir(folder));
        packages.add(&folder.join("old/node"), &folder.join("old/python"));
        Some(packages)
    }

    fn empty() -> Self {
        let packages = Self {
            folder: tempfile::tempdir().unwrap(),
        };
        tools::node_project(packages.folder.path());
        let app = packages.app();
        fs::create_dir(&app).unwrap();
        fs::write(app.join("package.json"), r#"{"private": true, "type": "module"}"#).unwrap();
        fs::copy(source("vectors.json"), app.join("vectors.json")).unwrap();
        for tests in ["node/test", "python/tests"] {
            let scripts = fs::read_dir(source(tests)).unwrap();
            for script in scripts.map(Result::unwrap).filter(|script| script.path().is_file()) {
                fs::copy(script.path(), app.join(script.file_name())).unwrap();
            }
        }
        packages
    }

    fn add(&self, node: &Path, python: &Path) {
        let mut npm = command("npm");
        npm.args(["install", "--no-audit", "--no-fund", "--offline"]);
        run(npm.arg(node).current_dir(self.app()));
        let mut pip = command(tools::python());
        pip.args(["-m", "pip", "install", "--quiet", "--no-build-isolation", "--no-index"]);
        run(pip.arg("--target").arg(self.site()).arg(python));
    }

    /// The output of `cargo xtask dist`.
    pub(super) fn release(&self) -> PathBuf {
        self.folder.path().join("release")
    }

    /// The project with the scripts.
    pub(super) fn app(&self) -> PathBuf {
        self.folder.path().join("node/app")
    }

    /// The packages of `tests/npm`.
    pub(super) fn node_modules(&self) -> PathBuf {
        self.folder.path().join("node/node_modules")
    }

    /// Where the package for Python is installed.
    pub(super) fn site(&self) -> PathBuf {
        self.folder.path().join("site")
    }

    /// Runs a script with the interpreter for its extension.
    pub(super) fn run(&self, script: &str) -> Command {
        if script.ends_with(".py") {
            return self.python(&[script]);
        }
        let mut node = command("node");
        node.arg(script).current_dir(self.app());
        node
    }

    pub(super) fn python(&self, arguments: &[&str]) -> Command {
        let mut python = command(tools::python());
        python.args(arguments).current_dir(self.app());
        // gunicorn writes into the home folder.
        python.env("PYTHONPATH", self.site()).env("HOME", self.app());
        python
    }
}
