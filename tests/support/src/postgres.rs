//! Runs a PostgreSQL server, which tests can suspend, kill and restart.

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use tempfile::TempDir;

use crate::certificates::CertifiedKey;
use crate::ports::Port;
use crate::process::{NotReady, Process, command, run, run_with_input, started};
use crate::tools;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Where Debian puts the programs, in a folder for each version.
const DEBIAN_INSTALL_DIR: &str = "/usr/lib/postgresql";

/// A running `postgres` on a loopback port, with an empty database.
#[derive(Debug)]
pub struct Postgres {
    process: Process,
    folder: TempDir,
    port: Port,
}

impl Postgres {
    /// Creates a database and starts its server.
    pub async fn start() -> Self {
        let programs = programs();
        started(async || {
            let port = Port::reserve();
            let folder = TempDir::new().expect("could not create a folder");
            initialize(&programs, folder.path());
            let process = launch(&programs, &port, folder.path()).await?;
            Ok(Self { process, folder, port })
        })
        .await
    }

    /// `postgres://postgres@127.0.0.1:PORT/postgres`.
    pub fn url(&self) -> String {
        format!("postgres://postgres@{}/postgres", self.port.address())
    }

    /// Where the server listens.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Runs statements in a database as the superuser, each in its own transaction. Returns their output.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        let mut psql = command(programs().join("psql"));
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1"]);
        psql.arg(format!("postgres://postgres@{}/{database}", self.port.address()));
        for statement in statements.split(';') {
            psql.args(["-c", statement]);
        }
        crate::process::run(&mut psql).trim().to_owned()
    }

    /// Offers TLS with this certificate. Restarts the server.
    pub async fn use_certificate(&mut self, identity: &CertifiedKey) {
        for (source, name) in [(&identity.certificate, "server.crt"), (&identity.key, "server.key")] {
            let path = self.folder.path().join("data").join(name);
            std::fs::copy(source, &path).expect("the folder is ours");
            std::fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("the file is ours");
            chown_to_nobody(&path);
        }
        self.sql("postgres", "ALTER SYSTEM SET ssl = on");
        self.stop().await;
        self.restart().await;
    }

    /// Suspends the process that accepts connections. Established ones continue.
    pub fn freeze(&self) {
        self.process.signal("STOP");
    }

    /// Resumes the server after [`Postgres::freeze`].
    pub fn thaw(&self) {
        self.process.signal("CONT");
    }

    /// Stops the server at once, as in a crash.
    pub async fn stop(&mut self) {
        self.process.signal("QUIT");
        crate::eventually("PostgreSQL ends", async || !self.process.is_alive()).await;
    }

    /// Starts the server again with its data, after [`Postgres::stop`].
    pub async fn restart(&mut self) {
        let process = launch(&programs(), &self.port, self.folder.path()).await;
        self.process = process.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Requires a password for this role's new connections.
    pub fn require_password(&self, role: &str) {
        let rules = format!("host all {role} 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n");
        std::fs::write(self.folder.path().join("data/pg_hba.conf"), rules).expect("the folder is ours");
        self.process.signal("HUP");
    }

    /// Starts the server again as a read-only standby, after [`Postgres::stop`].
    pub async fn restart_as_standby(&mut self) {
        let signal = self.folder.path().join("data/standby.signal");
        std::fs::write(signal, "").expect("the folder is ours");
        self.restart().await;
    }
}

/// The folder with the server's programs: the first on `PATH`, or else that of the newest Debian package.
fn programs() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let versions = std::fs::read_dir(DEBIAN_INSTALL_DIR).into_iter().flatten().flatten();
    let mut installed: Vec<PathBuf> = versions.map(|version| version.path().join("bin")).collect();
    installed.sort();
    let mut folders = std::env::split_paths(&path).chain(installed.into_iter().rev());
    let needed = ["initdb", "postgres", "pg_isready"];
    let found = folders.find(|folder| needed.iter().all(|program| folder.join(program).is_file()));
    found.unwrap_or_else(|| tools::missing("`postgres` is not installed (on Debian, `cargo xtask test` installs it)"))
}

/// A command that runs as `nobody` if this process is root, because PostgreSQL refuses to run as root.
pub(crate) fn unprivileged(program: PathBuf) -> Command {
    if !is_root() {
        return command(program);
    }
    let mut run = command("setpriv");
    run.args([
        "--reuid=nobody",
        "--regid=nogroup",
        "--clear-groups",
        "--pdeathsig",
        "KILL",
        "--",
    ])
    .arg(program);
    run
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Lets [`unprivileged`] programs use a folder.
pub(crate) fn chown_to_nobody(folder: &Path) {
    if is_root() {
        run(Command::new("chown").arg("nobody:").arg(folder));
    }
}

/// Creates the folder `data` in `folder`. `initdb` is slow, so it runs once per process, and each server gets a copy.
fn initialize(programs: &Path, folder: &Path) {
    static ARCHIVE: OnceLock<Vec<u8>> = OnceLock::new();
    let archive = ARCHIVE.get_or_init(|| {
        let template = TempDir::new().expect("could not create a folder");
        run_initdb(programs, template.path());
        let mut tar = Command::new("tar");
        let output = tar.args(["-cf", "-", "data"]).current_dir(&template).output();
        let output = output.expect("`tar` starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    });
    chown_to_nobody(folder);
    // As root, `tar` restores the owner.
    run_with_input(Command::new("tar").args(["-xpf", "-"]).current_dir(folder), archive);
}

fn run_initdb(programs: &Path, folder: &Path) {
    chown_to_nobody(folder);
    let mut initdb = unprivileged(programs.join("initdb"));
    initdb.args([
        "--auth=trust",
        "--username=postgres",
        "--no-sync",
        // In MiB. The default of 16 would be almost half of each copy.
        "--wal-segsize=1",
        "--encoding=UTF8",
        "--locale=C",
        "-D",
    ]);
    run(initdb.arg(folder.join("data")).current_dir("/"));
}

async fn launch(programs: &Path, port: &Port, folder: &Path) -> Result<Process, NotReady> {
    let mut postgres = unprivileged(programs.join("postgres"));
    postgres
        .args(["-h", "127.0.0.1", "-p", &port.number().to_string()])
        .args([
            "-c",
            "fsync=off",
            "-c",
            "unix_socket_directories=",
            "-c",
            "max_connections=300",
            "-D",
        ])
        .arg(folder.join("data"))
        .current_dir("/");
    let mut process = Process::spawn("postgres", postgres);
    process.accepting(port.address(), READY_TIMEOUT).await?;
    // After a crash, the server accepts connections before it has recovered.
    let number = port.number().to_string();
    crate::eventually("PostgreSQL answers", async || {
        let mut probe = Command::new(programs.join("pg_isready"));
        probe.args(["-q", "-h", "127.0.0.1", "-p", &number]);
        probe.status().is_ok_and(|status| status.success())
    })
    .await;
    Ok(process)
}
