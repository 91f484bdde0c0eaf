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

/// A group of servers and frameworks.
#[derive(Clone, Copy, Debug)]
pub enum ServerSet {
    /// Those that CI runs.
    Basic,
    /// Those that start slowly. They allow CORS requests from `https://app.example.com`.
    Frameworks,
    /// An MCP server at `/mcp`. Of the other routes, it has only `/status`.
    Mcp,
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

    /// The first of the basic servers starts fastest.
    fn names(&self, set: ServerSet) -> &'static [&'static str] {
        match (self, set) {
            (Self::Python(_), ServerSet::Basic) => &["gunicorn", "gevent", "uWSGI", "FastAPI", "Starlette"],
            (Self::Python(_), ServerSet::Frameworks) => &["Django", "Flask", "Channels"],
            (Self::Python(_), ServerSet::Mcp) => &["MCP in Python"],
            (Self::Node(_), ServerSet::Basic) => &["Express 5", "Express 4", "Fastify"],
            (Self::Node(_), ServerSet::Frameworks) => &["NestJS on Express", "NestJS on Fastify"],
            (Self::Node(_), ServerSet::Mcp) => &["MCP in TypeScript"],
            (Self::Go(_), ServerSet::Basic) => &["net/http"],
            (Self::Go(_), _) => panic!("the package for Go has no {set:?}"),
        }
    }

    /// Starts one service under each server of a set. Each has one worker, so that its counters can be read.
    pub async fn start_each(&self, set: ServerSet, url: &str, secret: &str) -> Vec<Service> {
        self.start(self.names(set), url, secret, None).await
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
        self.start(&vec![self.names(ServerSet::Basic)[0]; count], url, secret, None)
            .await
    }

    /// Starts one worker, which passes the certificate of a private CA to the package.
    pub async fn start_with_ca(&self, url: &str, secret: &str, ca_file: &Path) -> Service {
        self.start(&self.names(ServerSet::Basic)[..1], url, secret, Some(ca_file))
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
        match self {
            Self::Python(packages) => python_command(packages, name, port),
            Self::Node(packages) => node_command(packages, name, port),
            Self::Go(folder) => command(folder.path().join("testservice")),
        }
    }
}

fn python_command(packages: &Packages, name: &str, port: &str) -> Command {
    let bind = format!("--bind=127.0.0.1:{port}");
    let arguments: &[&str] = match name {
        "gunicorn" => &["gunicorn", &bind, "--preload", "--threads=8", "service_wsgi:app"],
        "gevent" => &["gunicorn", &bind, "--worker-class=gevent", "service_wsgi:app"],
        "uWSGI" => return packages.uwsgi(port, &["--threads=8", "--module=service_wsgi:app"]),
        "FastAPI" => &["uvicorn", "--port", port, "--loop=uvloop", "service_fastapi:app"],
        "Starlette" => &["uvicorn", "--port", port, "--loop=asyncio", "service_asgi:app"],
        "Django" => &["gunicorn", &bind, "--preload", "--threads=8", "service_django:app"],
        "Flask" => &["gunicorn", &bind, "--preload", "--threads=8", "service_flask:app"],
        "Channels" => &["daphne", "--bind=127.0.0.1", "--port", port, "service_channels:app"],
        "MCP in Python" => &["uvicorn", "--port", port, "service_mcp:app"],
        _ => panic!("unknown server {name}"),
    };
    let mut python = packages.python(&[&["-m"], arguments].concat());
    // By default, gunicorn closes an idle connection after 2 s, just when the tests' client may still reuse it.
    python.env("GUNICORN_CMD_ARGS", "--keep-alive=5");
    python
}

fn node_command(packages: &Packages, name: &str, port: &str) -> Command {
    match name {
        "Express 5" => packages.run("service-express.mjs"),
        "Express 4" => {
            let folder = packages.express4().join(port);
            std::fs::create_dir_all(&folder).unwrap();
            for file in ["service-express.mjs", "routes.mjs"] {
                std::fs::copy(packages.app().join(file), folder.join(file)).unwrap();
            }
            packages.run(folder.join("service-express.mjs").to_str().unwrap())
        }
        "Fastify" => packages.run("service-fastify.mjs"),
        "NestJS on Express" => packages.run("service-nest-express.mjs"),
        "NestJS on Fastify" => packages.run("service-nest-fastify.mjs"),
        "MCP in TypeScript" => packages.run("service-mcp.mjs"),
        _ => panic!("unknown server {name}"),
    }
}
