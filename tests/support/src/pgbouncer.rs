//! Runs PgBouncer, a connection pooler for PostgreSQL.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::ports::Port;
use crate::postgres::{Postgres, chown_to_nobody, unprivileged};
use crate::process::{self, Process, started};
use crate::tools;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_VERSION_FOR_PREPARED_STATEMENTS: (u32, u32) = (1, 21);

/// A running `pgbouncer` on a loopback port.
#[derive(Debug)]
pub struct PgBouncer {
    _process: Process,
    _folder: TempDir,
    port: Port,
}

impl PgBouncer {
    /// Starts PgBouncer in front of a server. `settings` has lines such as `pool_mode = transaction`.
    pub async fn start(server: &Postgres, settings: &[&str]) -> Self {
        let path = pgbouncer_path();
        started(async || {
            let port = Port::reserve();
            let folder = TempDir::new().expect("could not create a folder");
            let file = write_config(folder.path(), server, &port, settings);
            let mut pgbouncer = unprivileged(path.clone());
            pgbouncer.arg(file).current_dir("/");
            let mut process = Process::spawn("pgbouncer", pgbouncer);
            process.accepting(port.address(), READY_TIMEOUT).await?;
            Ok(Self {
                _process: process,
                _folder: folder,
                port,
            })
        })
        .await
    }

    /// Whether the installed version has the setting `max_prepared_statements`.
    pub fn supports_prepared_statements() -> bool {
        let text = process::run(Command::new(pgbouncer_path()).arg("--version"));
        let version = text.split_whitespace().nth(1).and_then(|version| {
            let mut numbers = version.split('.').map(str::parse);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        });
        version.unwrap_or_else(|| panic!("no version in {text:?}")) >= MIN_VERSION_FOR_PREPARED_STATEMENTS
    }

    /// `postgres://postgres@127.0.0.1:PORT/postgres`.
    pub fn url(&self) -> String {
        format!("postgres://postgres@{}/postgres", self.port.address())
    }
}

fn pgbouncer_path() -> PathBuf {
    let found = tools::system_program("pgbouncer");
    found.unwrap_or_else(|| tools::missing("`pgbouncer` is not installed (on Debian, `cargo xtask test` installs it)"))
}

fn write_config(folder: &Path, server: &Postgres, port: &Port, settings: &[&str]) -> PathBuf {
    let users = folder.join("users");
    std::fs::write(&users, "\"postgres\" \"\"\n").expect("the folder is ours");
    let mut text = format!(
        "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\n\
        unix_socket_dir =\nauth_type = trust\nauth_file = {}\n",
        server.address().port(),
        port.number(),
        users.display()
    );
    for setting in settings {
        writeln!(text, "{setting}").expect("a string takes everything");
    }
    let file = folder.join("pgbouncer.ini");
    std::fs::write(&file, text).expect("the folder is ours");
    chown_to_nobody(folder);
    file
}
