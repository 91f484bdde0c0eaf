//! Starts the test service of a package under each server and framework that the package supports.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tempfile::TempDir;

use crate::packages::{Packages, Service, source};
use crate::process::{command, run};
use crate::tools;

/// The name under which the services follow a node.
pub const NAME: &str = "orders-api";

/// The language of a package.
#[derive(Clone, Copy, Debug)]
pub enum Language {
    Python,
    Node,
    Go,
}

/// The installed test services of one language.
#[derive(Debug)]
pub enum Servers {
    Python(Arc<Packages>),
    Node(Arc<Packages>),
    Go(Arc<TempDir>),
}

/// Starts one service for each set of calls of each package. They need the installed `servers` while they run.
pub async fn start_all(servers: &[Servers], url: &str, secret: &str) -> Vec<Service> {
    let mut services = Vec::new();
    for language in servers {
        services.extend(language.start_each_api(url, secret).await);
    }
    services
}

fn build_go_service() -> Arc<TempDir> {
    static SHARED: Mutex<Weak<TempDir>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock();
    shared.upgrade().unwrap_or_else(|| {
        let folder = Arc::new(tempfile::tempdir().unwrap());
        let mut go = tools::go();
        go.args(["build", "-o"]).arg(folder.path());
        run(go.arg("./internal/testservice").current_dir(source("go")));
        *shared = Arc::downgrade(&folder);
        folder
    })
}

impl Servers {
    /// Installs a package and its services. Values that exist at the same time share the installation.
    pub fn install(language: Language) -> Self {
        match language {
            Language::Python => Self::Python(Packages::install()),
            Language::Node => Self::Node(Packages::install()),
            Language::Go => Self::Go(build_go_service()),
        }
    }

    /// Installs the packages for Python, Node.js and Go, in this order.
    pub fn install_all() -> [Self; 3] {
        [Language::Python, Language::Node, Language::Go].map(Self::install)
    }

    /// The first server starts fastest.
    fn names(&self) -> &'static [&'static str] {
        match self {
            Self::Python(_) => &["gunicorn", "gevent", "uWSGI", "FastAPI", "Starlette"],
            Self::Node(_) => &["Express 5", "Express 4", "Fastify"],
            Self::Go(_) => &["net/http"],
        }
    }

    /// Starts one service under each server. Each has one worker, so that its counters can be read.
    pub async fn start_each(&self, url: &str, secret: &str) -> Vec<Service> {
        self.start(self.names(), url, secret, None).await
    }

    /// Starts one service for each set of calls. Python has synchronous and asynchronous ones.
    pub async fn start_each_api(&self, url: &str, secret: &str) -> Vec<Service> {
        match self {
            Self::Python(_) => self.start(&["gunicorn", "FastAPI"], url, secret, None).await,
            _ => self.start_workers(1, url, secret).await,
        }
    }

    /// Starts `count` equal workers.
    pub async fn start_workers(&self, count: usize, url: &str, secret: &str) -> Vec<Service> {
        self.start(&vec![self.names()[0]; count], url, secret, None).await
    }

    /// Starts one worker, which passes the certificate of a private CA to the package.
    pub async fn start_with_ca(&self, url: &str, secret: &str, ca_file: &Path) -> Service {
        self.start(&self.names()[..1], url, secret, Some(ca_file))
            .await
            .remove(0)
    }

    async fn start(&self, names: &[&'static str], url: &str, secret: &str, ca_file: Option<&Path>) -> Vec<Service> {
        let spawn = |name: &&'static str| {
            Service::spawn(name, |port| {
                let mut command = self.command(name, port);
                command.envs([
                    ("AUTHMESH_URL", url),
                    ("AUTHMESH_CLIENT", NAME),
                    ("AUTHMESH_SECRET", secret),
                ]);
                command.envs(ca_file.map(|path| ("AUTHMESH_CA_FILE", path)));
                command
            })
        };
        let mut services = Vec::new();
        for starting in names.iter().map(spawn).collect::<Vec<_>>() {
            services.push(starting.listening().await);
        }
        services
    }

    fn command(&self, name: &str, port: &str) -> Command {
        let bind = format!("--bind=127.0.0.1:{port}");
        match (self, name) {
            (Self::Python(packages), "gunicorn") => {
                packages.python(&["-m", "gunicorn", &bind, "--preload", "--threads=8", "service_wsgi:app"])
            }
            (Self::Python(packages), "gevent") => {
                packages.python(&["-m", "gunicorn", &bind, "--worker-class=gevent", "service_wsgi:app"])
            }
            (Self::Python(packages), "uWSGI") => packages.uwsgi(port, &["--threads=8", "--module=service_wsgi:app"]),
            (Self::Python(packages), "FastAPI") => {
                packages.python(&["-m", "uvicorn", "--port", port, "--loop=uvloop", "service_fastapi:app"])
            }
            (Self::Python(packages), _) => {
                packages.python(&["-m", "uvicorn", "--port", port, "--loop=asyncio", "service_asgi:app"])
            }
            (Self::Node(packages), "Express 5") => packages.run("service-express.mjs"),
            (Self::Node(packages), "Express 4") => {
                let copy = packages.express4().join(format!("service-{port}.mjs"));
                std::fs::copy(packages.app().join("service-express.mjs"), &copy).unwrap();
                packages.run(copy.to_str().unwrap())
            }
            (Self::Node(packages), _) => packages.run("service-fastify.mjs"),
            (Self::Go(folder), _) => command(folder.path().join("testservice")),
        }
    }
}
