//! Starts the test service of a package under each server and framework that the package supports.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use authmesh_test_support::packages::{Packages, Service, source};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::tools;
use tempfile::TempDir;

use crate::followers::NAME;

#[derive(Clone, Copy)]
pub(super) enum Language {
    Python,
    Node,
    Go,
}

/// The installed test services of one language.
pub(super) enum Servers {
    Python(Arc<Packages>),
    Node(Arc<Packages>),
    Go(TempDir),
}

impl Servers {
    pub(super) fn install(language: Language) -> Self {
        match language {
            Language::Python => Self::Python(Packages::install()),
            Language::Node => Self::Node(Packages::install()),
            Language::Go => {
                let (folder, mut go) = (tempfile::tempdir().unwrap(), tools::go());
                go.args(["build", "-o"]).arg(folder.path());
                run(go.arg("./internal/testservice").current_dir(source("go")));
                Self::Go(folder)
            }
        }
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
    pub(super) async fn start_each(&self, url: &str, secret: &str) -> Vec<Service> {
        self.start(self.names(), url, secret, None).await
    }

    /// Starts one service for each set of calls. Python has synchronous and asynchronous ones.
    pub(super) async fn start_each_api(&self, url: &str, secret: &str) -> Vec<Service> {
        match self {
            Self::Python(_) => self.start(&["gunicorn", "FastAPI"], url, secret, None).await,
            _ => self.start_workers(1, url, secret).await,
        }
    }

    /// Starts `count` equal workers.
    pub(super) async fn start_workers(&self, count: usize, url: &str, secret: &str) -> Vec<Service> {
        self.start(&vec![self.names()[0]; count], url, secret, None).await
    }

    /// Starts one worker, which passes the certificate of a private CA to the package.
    pub(super) async fn start_with_ca(&self, url: &str, secret: &str, ca_file: &Path) -> Service {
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
