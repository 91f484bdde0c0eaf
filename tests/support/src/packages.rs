//! Installs the packages of `clients` outside the checkout, next to their tests, and runs services that use them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tempfile::TempDir;

use crate::client::{Answer, http, send};
use crate::ports::Port;
use crate::process::{Process, command, run};
use crate::repository::root;
use crate::{eventually, tools};

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The name of the package for Node.js in a release.
pub const NPM_TARBALL: &str = concat!("authmesh-", env!("CARGO_PKG_VERSION"), "-node.tgz");
/// The name of the package for Python in a release.
pub const WHEEL: &str = concat!("authmesh-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl");

/// A file or folder in `clients`.
pub fn source(path: &str) -> PathBuf {
    root().join("clients").join(path)
}

/// A static is never dropped. The returned shell therefore removes the folder when this process closes its input.
fn remove_at_exit(folder: &Path) -> Child {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"read -r _; rm -rf "$0""#]).arg(folder);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.spawn().expect("a shell")
}

/// The installed packages for Node.js and Python.
#[derive(Debug)]
pub struct Packages {
    folder: TempDir,
}

impl Packages {
    /// Builds the packages as a release does, and installs them. All tests of a process share the result.
    pub fn install() -> Arc<Self> {
        static SHARED: OnceLock<(Arc<Packages>, Child)> = OnceLock::new();
        let (packages, _cleaner) = SHARED.get_or_init(|| {
            let packages = Self::empty();
            let dist = tools::built("authmesh-dist").expect("`cargo build -p authmesh-dist` has run");
            let mut build = command(dist);
            build.args(["--only-clients", "--out"]).arg(packages.release());
            run(build.current_dir(root()).env("SOURCE_DATE_EPOCH", "1700000000"));
            packages.add(&packages.release().join(NPM_TARBALL), &packages.release().join(WHEEL));

            let cleaner = remove_at_exit(packages.folder.path());
            (Arc::new(packages), cleaner)
        });
        Arc::clone(packages)
    }

    /// Installs the packages of an earlier commit. Returns `None` if the clone does not have that commit.
    pub fn install_from(commit: &str) -> Option<Self> {
        let packages = Self::empty();
        let folder = packages.folder.path();
        let mut git = command("git");
        git.args(["archive", "--prefix=old/", "--output"]);
        git.arg(folder.join("old.tar")).arg(format!("{commit}:clients"));
        if !git.current_dir(root()).output().unwrap().status.success() {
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
        let modules = packages.express4().join("node_modules");
        fs::create_dir_all(&modules).unwrap();
        std::os::unix::fs::symlink(packages.node_modules().join("express4"), modules.join("express")).unwrap();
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
        // The tests' Python already has the dependencies.
        pip.arg("--no-deps");
        run(pip.arg("--target").arg(self.site()).arg(python));
    }

    /// The output of `cargo xtask dist`.
    pub fn release(&self) -> PathBuf {
        self.folder.path().join("release")
    }

    /// The project with the scripts.
    pub fn app(&self) -> PathBuf {
        self.folder.path().join("node/app")
    }

    /// The packages of `tests/e2e/fixtures/npm`.
    pub fn node_modules(&self) -> PathBuf {
        self.folder.path().join("node/node_modules")
    }

    /// A folder of the project in which `express` is version 4.
    pub fn express4(&self) -> PathBuf {
        self.app().join("express4")
    }

    /// Where the package for Python is installed.
    pub fn site(&self) -> PathBuf {
        self.folder.path().join("site")
    }

    /// Runs a script with the interpreter for its extension.
    pub fn run(&self, script: &str) -> Command {
        if script.ends_with(".py") {
            return self.python(&[script]);
        }
        let mut node = command("node");
        node.arg(script).current_dir(self.app());
        node
    }

    /// Runs a Python that finds the package.
    pub fn python(&self, arguments: &[&str]) -> Command {
        let mut python = command(tools::python());
        python.args(arguments).current_dir(self.app());
        // gunicorn writes into the home folder.
        python.env("PYTHONPATH", self.site()).env("HOME", self.app());
        python
    }

    /// Runs Debian's uWSGI, which embeds the system's Python and gets the libraries of the tests' Python.
    pub fn uwsgi(&self, port: &str, arguments: &[&str]) -> Command {
        tools::require("uwsgi_python3");
        let script = "import sysconfig; print(sysconfig.get_path('purelib'), end='')";
        let libraries = run(&mut self.python(&["-c", script]));
        let mut uwsgi = command("uwsgi_python3");
        uwsgi.args(["--master", "--no-orphans", "--need-app"]);
        uwsgi.arg(format!("--http-socket=127.0.0.1:{port}")).args(arguments);
        uwsgi.arg("--pythonpath").arg(self.site());
        uwsgi.arg("--pythonpath").arg(libraries);
        uwsgi.current_dir(self.app());
        uwsgi
    }
}

/// A running web service with the protected route `/orders`.
#[derive(Debug)]
pub struct Service {
    /// Names the service in the messages of failed assertions.
    pub name: &'static str,
    /// Where the service listens.
    pub port: Port,
    /// The service's process.
    pub process: Process,
}

impl Service {
    /// Starts the command that `run` returns for a port number, which it also gets in `PORT`.
    pub fn spawn(name: &'static str, run: impl FnOnce(&str) -> Command) -> Self {
        let port = Port::reserve();
        let number = port.number().to_string();
        let mut run = run(&number);
        run.env("PORT", number);
        let process = Process::spawn(name, run);
        Self { name, port, process }
    }

    /// Waits until the service listens.
    pub async fn listening(mut self) -> Self {
        let started = self.process.accepting(self.port.address(), READY_TIMEOUT).await;
        started.unwrap_or_else(|error| panic!("{error}\n{}", self.process.log()));
        self
    }

    /// Requests a path.
    pub async fn get_path(&self, path: &str, token: Option<&str>) -> Answer {
        let request = http().get(self.port.url(path));
        match token {
            Some(token) => send(request.bearer_auth(token)).await,
            None => send(request).await,
        }
    }

    /// Requests `/orders`.
    pub async fn get(&self, token: Option<&str>) -> Answer {
        self.get_path("/orders", token).await
    }

    /// Waits for a status, because a revocation takes a moment to arrive, and a service on a busy machine may be blind.
    pub async fn until(&self, token: &str, status: u16) -> Answer {
        let mut found = None;
        eventually(&format!("{} responds with {status}", self.name), async || {
            found = Some(self.get(Some(token)).await).filter(|response| response.status == status);
            found.is_some()
        })
        .await;
        found.unwrap()
    }
}
