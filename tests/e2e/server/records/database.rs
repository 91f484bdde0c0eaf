//! For each way to break the database, either token records work, or `doctor`, `status` and the log name the cause.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::client::Method;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::pgbouncer::PgBouncer;
use authmesh_test_support::postgres::Postgres;
use authmesh_test_support::process::command;
use authmesh_test_support::{eventually, tools};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::Expectation::{Fails, NoStart, Warns, Works};
use self::Fault::{
    Certificate, Down, File, FileMode, Frozen, Nothing, OtherAuthority, Password, Restart, Sql, Standby,
};
use self::Route::{Direct, Pooler, Sqlite, Tls};
use super::{authmesh, configure, run, text};

/// Runs a program without root's permission to write to any file.
const OBEY_FILE_MODES: &str = r#"[ "$(id -u)" = 0 ] && set -- setpriv --bounding-set=-dac_override "$@"; exec "$@""#;

#[derive(Debug, Clone, Copy)]
enum Route {
    Direct,
    Tls,
    /// PgBouncer, with this `pool_mode`.
    Pooler(&'static str),
    Sqlite,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Nothing,
    /// Statements of the superuser. `NAME` stands for both the database and the node's role.
    Sql(&'static str),
    /// A server setting that takes a restart.
    Restart(&'static str),
    Password,
    Down,
    Frozen,
    Standby,
    /// The node trusts another certificate authority.
    OtherAuthority,
    /// The server's certificate is for this host name.
    Certificate(&'static str),
    /// The node's file with this name gets this content, or is deleted.
    File(&'static str, Option<&'static str>),
    /// The permissions of the SQLite file.
    FileMode(u32),
}

/// Each string is a part of the message that names the cause.
#[derive(Debug, Clone, Copy)]
enum Expectation {
    Works,
    Warns(&'static str),
    /// A running node fails.
    Fails(&'static str),
    /// `authmesh serve` exits.
    NoStart(&'static str),
}

const READ_ONLY: Fault = Sql("ALTER DATABASE NAME SET default_transaction_read_only = on");

#[rustfmt::skip]
const CASES: &[(Route, Fault, Expectation)] = &[
    (Direct, Down, Fails("Connection refused")),
    (Direct, Frozen, Fails("no connection within")),
    (Direct, Standby, Fails("standby")),
    (Direct, Restart("synchronous_standby_names = 'gone'"), Fails("synchronous standby")),
    (Direct, Sql("ALTER ROLE NAME CONNECTION LIMIT 0"), Fails("too many connections")),
    (Tls, OtherAuthority, Fails("a different authority")),
    (Tls, Certificate("db.example.com"), Fails("not valid for name")),
    (Tls, Restart("ssl = off"), Fails("does not support TLS")),
    (Tls, File("authority.pem", None), Fails("sslrootcert")),
    (Tls, Nothing, Works),
    (Direct, Nothing, Works),
    (Direct, Password, Fails("password authentication failed")),
    (Direct, Sql("ALTER ROLE NAME NOLOGIN"), Fails("not permitted to log in")),
    (Direct, Sql("DROP DATABASE NAME WITH (FORCE)"), Fails("does not exist")),
    (Direct, Sql("DROP TABLE authmesh_tokens"), Fails("no table for token records")),
    (Direct, Sql("ALTER TABLE authmesh_tokens DROP COLUMN used_at"), Fails("used_at")),
    (Direct, Sql("DROP TABLE authmesh_tokens, authmesh_tokens_migrations"), NoStart("authmesh tokens migrate")),
    (Direct, Sql("UPDATE authmesh_tokens_migrations SET version = version - 50"), NoStart("older version")),
    (Direct, Sql("UPDATE authmesh_tokens_migrations SET version = version + 100"), NoStart("newer version")),
    (Direct, Sql("DELETE FROM authmesh_tokens_migrations WHERE version > 100"), Warns("locale")),
    (Direct, READ_ONLY, Fails("read-only transaction")),
    (Direct, Sql("REVOKE SELECT ON authmesh_tokens_migrations FROM NAME"), NoStart("permission denied")),
    (Direct, Sql("REVOKE SELECT ON authmesh_tokens FROM NAME"), Fails("permission denied")),
    (Direct, Sql("REVOKE INSERT ON authmesh_tokens FROM NAME"), Fails("permission denied")),
    (Direct, Sql("REVOKE UPDATE ON authmesh_tokens FROM NAME"), Fails("permission denied")),
    (Direct, Sql("REVOKE DELETE ON authmesh_tokens FROM NAME"), Warns("permission denied")),
    (Direct, Sql("GRANT INSERT ON authmesh_tokens TO PUBLIC"), Warns("PUBLIC")),
    (Direct, Sql("ALTER TABLE authmesh_tokens ENABLE ROW LEVEL SECURITY"), Fails("row-level security")),
    (Direct, File("keyring", Some("")), NoStart("keyring")),
    (Pooler("session"), Nothing, Works),
    (Pooler("transaction"), Nothing, Works),
    (Pooler("transaction"), READ_ONLY, Fails("read-only transaction")),
    (Pooler("statement"), Nothing, NoStart("pool_mode")),
    (Sqlite, Nothing, Works),
    (Sqlite, FileMode(0o400), Fails("readonly database")),
    (Sqlite, File("tokens.db", Some("These are notes, and not a database.")), NoStart("not a database")),
    (Sqlite, File("tokens.db", None), NoStart("authmesh tokens migrate")),
];

/// A migrated database of its own, and the files of a node that uses it.
struct Database<'a> {
    server: &'a mut Postgres,
    /// The name of both the database and the node's role.
    name: String,
    folder: TempDir,
    authority: Authority,
    /// A configuration with only token records.
    config: PathBuf,
    /// Its section `[tokens]`.
    section: String,
    _pooler: Option<PgBouncer>,
}

impl<'a> Database<'a> {
    async fn create(server: &'a mut Postgres, name: String, route: Route) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let path = folder.path().display();
        let address = server.address();
        let mut pooler = None;
        let url = match route {
            Direct => format!("postgres://{name}@{address}/{name}"),
            Tls => {
                server.use_certificate(&authority.sign("database")).await;
                fs::copy(authority.certificate(), folder.path().join("authority.pem")).unwrap();
                format!("postgres://{name}@{address}/{name}?sslmode=verify-full&sslrootcert={path}/authority.pem")
            }
            Pooler(mode) => {
                let pooler = pooler.insert(PgBouncer::start(server, &[&format!("pool_mode = {mode}")]).await);
                format!("{}{name}", pooler.url().strip_suffix("postgres").unwrap())
            }
            Sqlite => format!("sqlite://{path}/tokens.db"),
        };
        let (config, section) = configure(folder.path(), &url);
        let mut migrate = command(tools::authmesh_binary());
        migrate.args(["tokens", "migrate", "--config"]).arg(&config);
        let is_postgres = !matches!(route, Sqlite);
        if is_postgres {
            server.sql("postgres", &format!("CREATE ROLE {name} LOGIN; CREATE DATABASE {name}"));
            migrate.env(
                "AUTHMESH_TOKENS_DATABASE",
                format!("postgres://postgres@{address}/{name}"),
            );
        }
        let (code, output) = run(migrate, "").await;
        assert_eq!(code, 0, "{output}");
        if is_postgres {
            // The privileges that the manual lists.
            let grants = "GRANT SELECT, INSERT, UPDATE, DELETE ON authmesh_tokens TO NAME; \
                GRANT SELECT ON authmesh_tokens_migrations TO NAME";
            server.sql(&name, &grants.replace("NAME", &name));
        }
        Self {
            server,
            name,
            folder,
            authority,
            config,
            section,
            _pooler: pooler,
        }
    }

    /// Runs statements, and closes the node's connections so that they take effect.
    fn change(&self, statements: &str) {
        let name = &self.name;
        let database = if statements.contains("authmesh_") {
            name
        } else {
            "postgres"
        };
        self.server.sql(database, &statements.replace("NAME", name));
        let close = format!("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '{name}'");
        self.server.sql("postgres", &close);
    }

    async fn apply(&mut self, fault: Fault) {
        let file = |name| self.folder.path().join(name);
        match fault {
            Nothing => {}
            Sql(statements) => self.change(statements),
            Restart(setting) => {
                self.change(&format!("ALTER SYSTEM SET {setting}"));
                self.server.stop().await;
                self.server.restart().await;
            }
            Password => {
                self.change("ALTER ROLE NAME PASSWORD 'changed'");
                self.server.require_password(&self.name);
                self.server.stop().await;
                self.server.restart().await;
            }
            Down => self.server.stop().await,
            Frozen => {
                self.change("ALTER DATABASE NAME ALLOW_CONNECTIONS false");
                self.server.freeze();
            }
            Standby => {
                self.server.stop().await;
                self.server.restart_as_standby().await;
            }
            OtherAuthority => {
                fs::copy(Authority::new().certificate(), file("authority.pem")).unwrap();
                self.change("SELECT");
            }
            Certificate(host) => {
                let identity = self.authority.sign_for("database", &[host]);
                self.server.use_certificate(&identity).await;
            }
            File(name, content) => {
                match content {
                    Some(content) => fs::write(file(name), content).unwrap(),
                    None => fs::remove_file(file(name)).unwrap(),
                }
                self.change("SELECT");
            }
            FileMode(mode) => fs::set_permissions(file("tokens.db"), Permissions::from_mode(mode)).unwrap(),
        }
    }

    async fn start_node(&self, idp: &MockProvider) -> Authmesh {
        Authmesh::builder(&idp.issuer())
            .sections(&self.section)
            .shell(OBEY_FILE_MODES)
            .start()
            .await
    }

    /// The exit code of `doctor`, and its findings about the database as lines with their level. No node is asked.
    async fn doctor(&self) -> (i32, String) {
        let mut doctor = command("bash");
        doctor
            .args(["-c", OBEY_FILE_MODES, "bash"])
            .arg(tools::authmesh_binary());
        doctor.args(["doctor", "--json", "--config"]).arg(&self.config);
        doctor.env("AUTHMESH_ADMIN_LISTEN", "");
        let (code, output) = run(doctor, "").await;
        let report: Value = serde_json::from_str(&output).unwrap_or_else(|_| panic!("{output}"));
        let checks = report["checks"].as_array().unwrap().iter();
        let checks = checks.filter(|check| check["topic"] == "database");
        let lines: Vec<_> = checks
            .map(|check| format!("{} {}", text(&check["level"]), text(&check["what"])))
            .collect();
        (code, lines.join("\n"))
    }
}

/// Whether the node can create, verify and revoke an API key.
async fn records_work(node: &Authmesh) -> bool {
    let order = json!({ "kind": "api-key", "owner": "ann" });
    let answer = node.admin(Method::POST, "/v1/tokens", Some(&order)).await;
    if answer.status != 201 {
        return false;
    }
    let key = answer.json();
    let path = format!("/v1/tokens/{}", text(&key["id"]));
    node.verify(text(&key["value"])).await.status == 200
        && node.admin(Method::DELETE, &path, None).await.status == 200
        && node.verify(text(&key["value"])).await.status == 401
}

async fn check(database: &mut Database<'_>, idp: &MockProvider, case: (Route, Fault, Expectation)) {
    let (route, fault, expectation) = case;
    let has = |findings: &str, level: &str, cause: &str| {
        findings
            .lines()
            .any(|line| line.starts_with(level) && line.contains(cause))
    };
    let mut node = None;
    if !matches!(expectation, NoStart(_)) {
        node = Some(database.start_node(idp).await);
    }
    // An open file keeps its permissions.
    let needs_restart = matches!(fault, FileMode(_));
    node.take_if(|_| needs_restart);
    database.apply(fault).await;
    if needs_restart {
        node = Some(database.start_node(idp).await);
    }
    let rows = || match (route, expectation) {
        (Direct | Pooler(_), Works) => {
            let query = "SELECT count(*) FROM authmesh_tokens WHERE kind <> 'signing-key'";
            Some(database.server.sql(&database.name, query))
        }
        _ => None,
    };
    let (code, findings) = database.doctor().await;
    assert!(rows().is_none_or(|count| count == "0"), "{case:?}: doctor left a row");
    match (expectation, node) {
        (NoStart(cause), _) => {
            assert_eq!(code, 1, "{case:?}: {findings}");
            assert!(has(&findings, "fail", cause), "{case:?}: {findings}");
            if let File(name, None) = fault {
                assert!(!database.folder.path().join(name).exists(), "doctor created {name}");
            }
            let (code, output) = authmesh(&["serve"], &database.config, "").await;
            assert_eq!(code, 2, "{case:?}: {output}");
            assert!(output.contains(cause), "{case:?}: {output}");
        }
        (Fails(cause), Some(mut node)) => {
            assert_eq!(code, 1, "{case:?}: {findings}");
            assert!(has(&findings, "fail", cause), "{case:?}: {findings}");
            assert!(!records_work(&node).await, "{case:?}");
            let config = node.config_file();
            eventually(&format!("{case:?}: status and the log name the cause"), async || {
                let (code, status) = authmesh(&["status"], &config, "").await;
                let log = node.process().log();
                let is_logged = log.lines().any(|line| line.contains("WARN") && line.contains(cause));
                code == 1 && status.contains(cause) && is_logged
            })
            .await;
        }
        (_, node) => {
            let is_expected = match expectation {
                Warns(cause) => has(&findings, "warn", cause),
                _ => has(&findings, "ok", "database") && !has(&findings, "warn", ""),
            };
            assert_eq!(code, 0, "{case:?}: {findings}");
            assert!(is_expected, "{case:?}: {findings}");
            let node = node.unwrap();
            assert!(records_work(&node).await, "{case:?}");
            let (code, status) = authmesh(&["status"], &node.config_file(), "").await;
            assert_eq!(code, 0, "{case:?}: {status}");
        }
    }
}

/// Several cases wait for a timeout, so groups of cases run concurrently, each group with its own server.
#[test]
fn token_records_work_or_the_tools_name_the_cause() {
    const GROUPS: usize = 4;
    let check_group = async |group: usize| {
        let idp = MockProvider::start().await;
        let mut server = Postgres::start().await;
        for (index, case) in CASES.iter().enumerate().skip(group).step_by(GROUPS) {
            let mut database = Database::create(&mut server, format!("case_{index}"), case.0).await;
            check(&mut database, &idp, *case).await;
            if matches!(case.1, Down | Frozen | Standby | Restart(_)) {
                server = Postgres::start().await;
            }
        }
    };
    std::thread::scope(|scope| {
        for group in 0..GROUPS {
            scope.spawn(move || tokio::runtime::Runtime::new().unwrap().block_on(check_group(group)));
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_fails_as_long_as_the_node_fails() {
    let idp = MockProvider::start().await;
    let mut server = Postgres::start().await;
    let database = Database::create(&mut server, "auth".into(), Direct).await;
    let node = database.start_node(&idp).await;
    let doctor = async || {
        // Unlike the node, the command logs in as the superuser.
        let url = format!("postgres://postgres@{}/auth", database.server.address());
        let mut doctor = command(tools::authmesh_binary());
        doctor.args(["doctor", "--config"]).arg(node.config_file());
        doctor.env("AUTHMESH_TOKENS_DATABASE", url);
        run(doctor, "").await
    };
    database.change("REVOKE INSERT ON authmesh_tokens FROM NAME");
    assert!(!records_work(&node).await);
    let (code, output) = doctor().await;
    assert_eq!(code, 1, "{output}");
    assert!(output.contains("permission denied"), "{output}");
    database.change("GRANT INSERT ON authmesh_tokens TO NAME");
    eventually("doctor passes without another request", async || doctor().await.0 == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_succeed_when_the_database_is_writable_again() {
    let idp = MockProvider::start().await;
    let mut server = Postgres::start().await;
    let database = Database::create(&mut server, "auth".into(), Direct).await;
    let node = database.start_node(&idp).await;
    database.change("ALTER DATABASE NAME SET default_transaction_read_only = on");
    assert!(!records_work(&node).await);
    database.server.sql("postgres", "ALTER DATABASE auth RESET ALL");
    // The pool replaces every connection after 30 s, so the wait must be shorter.
    for attempt in 1.. {
        if records_work(&node).await {
            break;
        }
        assert!(attempt < 20, "PostgreSQL");
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }

    let mut database = Database::create(&mut server, "file".into(), Sqlite).await;
    drop(database.start_node(&idp).await);
    database.apply(FileMode(0o400)).await;
    let node = database.start_node(&idp).await;
    assert!(!records_work(&node).await);
    database.apply(FileMode(0o600)).await;
    assert!(records_work(&node).await, "SQLite");
}
