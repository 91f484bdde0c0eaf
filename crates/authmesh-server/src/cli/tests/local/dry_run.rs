//! `authmesh config check` passes what can start, and nothing else.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};

use authmesh_core::keyring::RingFile;
use serde_json::Value;
use tempfile::TempDir;

use crate::cli::common::io::{Exit, runtime};
use crate::cli::tests::{Cmd, CommandOutput, authmesh};
use crate::config::{Config, settings_as_json};
use crate::serve::{
    Exporters, ForwardSettings, Limits, Metrics, NodeBuilder, RunningNode, ServeError, Sockets, WatchedFiles,
};

/// Variables without their prefix, which replace those of the [`Site`].
type Changes<'a> = &'a [(&'a str, &'a str)];

/// The files and peers of a node that uses every section with a range.
struct Site {
    folder: TempDir,
    /// Stands for Redis and the provider, and never responds.
    peer: TcpListener,
}

impl Site {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        for name in ["ring", "tokens-ring"] {
            RingFile::generate().unwrap().create(&folder.path().join(name)).unwrap();
        }
        std::fs::write(folder.path().join("empty"), "").unwrap();
        let peer = TcpListener::bind("127.0.0.1:0").unwrap();
        Self { folder, peer }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn variables(&self, changes: Changes<'_>) -> Vec<(String, String)> {
        let peer = self.peer.local_addr().unwrap();
        let folder = self.folder.path().display();
        let mut text = format!(
            "CLUSTER_KEY_RING_FILE={folder}/ring
            REVOCATIONS_SNAPSHOT={folder}/snapshot
            AUDIT_FILE={folder}/audit
            SERVER_LISTEN=127.0.0.1:0
            LOGOUT_LISTEN=127.0.0.1:0
            GOSSIP_BIND=127.0.0.1:0
            REDIS_URL=redis://{peer}
            DANGER_ALLOW_HTTP=true
            ISSUERS_0_URL=http://{peer}
            ISSUERS_0_AUDIENCE=api
            ISSUERS_0_RECHECK=userinfo
            ISSUERS_0_LOGOUT_CLIENT_IDS=web
            ISSUERS_0_SIGN_OUT_SUBJECT=[\"POST http://{peer}/{{subject}}\"]
            ROUTES_0_PATH=/orders
            "
        );
        if cfg!(feature = "tokens") {
            text += &format!(
                "TOKENS_DATABASE=sqlite://{folder}/tokens.db
                TOKENS_KEY_RING_FILE={folder}/tokens-ring
                TOKENS_ISSUER=https://auth.test
                TOKENS_AUDIENCE=api"
            );
        }

        let usual = text.lines().filter_map(|line| line.trim().split_once('='));
        let all: BTreeMap<_, _> = usual.chain(changes.iter().copied()).collect();
        all.into_iter()
            .map(|(name, value)| (format!("AUTHMESH_{name}"), value.to_owned()))
            .collect()
    }

    fn run(&self, args: &[&str], changes: Changes<'_>) -> CommandOutput {
        let env = self.variables(changes);
        Cmd { env, ..authmesh(args) }.run()
    }

    fn check(&self, changes: Changes<'_>) -> CommandOutput {
        self.run(&["config", "check"], changes)
    }
}

/// The steps of `serve`, except for those that change the whole process.
async fn start(config: &Config) -> Result<RunningNode, ServeError> {
    Exporters::new(config, |_| None)?;
    let files = WatchedFiles::default();
    let metrics = Metrics::new()?;
    let sockets = Sockets::bind(config, false, &files).await?;
    let builder = NodeBuilder::new(config, sockets.forward_address()?, None, &metrics, &files).await?;
    let node = builder.start().await?;
    let settings = ForwardSettings::from_config(config, &node.sign_out.mesh)?;
    Ok(RunningNode::start(
        node,
        sockets,
        settings,
        Limits::new(config, 1024, 1),
    ))
}

/// Both ends of each range of numbers, by variable.
fn ends_of_ranges() -> Vec<(String, String)> {
    let description: Value = serde_json::from_str(&settings_as_json()).unwrap();
    let mut ends = Vec::new();
    for setting in description["settings"].as_object().unwrap().values() {
        let limits_in = |unit| ["min", "max"].map(|end| format!("{}{unit}", setting[end]));
        let values = match setting["type"].as_str().unwrap() {
            "count" => limits_in(""),
            "duration" => limits_in("ms"),
            "size" => limits_in("B"),
            "share" => ["0", "1"].map(str::to_owned),
            _ => continue,
        };
        let variable = setting["variable"].as_str().unwrap().trim_start_matches("AUTHMESH_");
        ends.extend(values.map(|value| (variable.to_owned(), value)));
    }
    ends
}

fn list_of(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

#[test]
fn the_check_and_the_start_agree_at_both_ends_of_every_range() {
    let site = Site::new();
    if cfg!(feature = "tokens") {
        site.run(&["tokens", "migrate"], &[]).assert_exit(Exit::Success);
    }

    // The libraries limit the lengths of these lists too.
    let servers = [(); 16].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let seeds = [(); 64].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let lists = [
        (
            "REDIS_URL",
            list_of(16, |n| format!("redis://{}", servers[n].local_addr().unwrap())),
        ),
        (
            "GOSSIP_SEEDS",
            list_of(64, |n| seeds[n].local_addr().unwrap().to_string()),
        ),
        ("ISSUERS_0_CLAIMS", list_of(32, |n| format!("c{n}=/c{n}"))),
    ];
    let mut ends = ends_of_ranges();
    ends.extend(lists.map(|(variable, value)| (variable.to_owned(), value)));

    let mut starts = 0;
    for (variable, value) in &ends {
        let changes = [(variable.as_str(), value.as_str())];
        let checked = site.check(&changes);

        // Some ends leave no room for a setting that must be less or greater, so `serve` does not load them.
        let loaded = Config::load(None, site.variables(&changes).into_iter());
        assert_eq!(
            checked.exit == Exit::Success,
            loaded.is_ok(),
            "{changes:?}: {checked:?}"
        );
        if let Ok(loaded) = loaded {
            let error = runtime().unwrap().block_on(async { start(&loaded.config).await.err() });
            assert!(error.is_none(), "{changes:?}: {error:?}");
            starts += 1;
        }
    }
    assert!(starts > 100, "only {starts} of {} ends are usable", ends.len());
}

#[test]
fn what_prevents_the_start_is_a_problem() {
    let site = Site::new();
    let cases: &[(Changes<'_>, &str)] = &[
        (
            &[("CLUSTER_UNIQUE_NAMES", "true"), ("CLUSTER_NODE", "node")],
            "AUTHMESH_CLUSTER_UNIQUE_NAMES: cluster.unique_names",
        ),
        (&[("REDIS_RESPONSE_TIMEOUT", "100ms")], "redis.response_timeout"),
        // A warning hides no problem.
        (
            &[
                ("ISSUERS_0_SIGN_OUT_CLIENT_ID", "a"),
                ("CLUSTER_UNIQUE_NAMES", "true"),
                ("CLUSTER_NODE", "node"),
            ],
            "cluster.unique_names",
        ),
    ];
    for (changes, problem) in cases {
        site.check(changes)
            .assert_output(Exit::CheckFailed, "")
            .assert_stderr_has(problem);
    }
}

#[test]
fn a_short_response_timeout_does_not_matter_without_redis() {
    authmesh(&["config", "check"])
        .env("AUTHMESH_ISSUERS_0_URL", "https://idp.test")
        .env("AUTHMESH_ISSUERS_0_AUDIENCE", "api")
        .env("AUTHMESH_REDIS_RESPONSE_TIMEOUT", "100ms")
        .run()
        .assert_exit(Exit::Success);
}

#[test]
fn what_another_machine_may_have_is_a_warning_but_prevents_the_start() {
    let site = Site::new();
    if cfg!(feature = "tokens") {
        site.run(&["tokens", "migrate"], &[]).assert_exit(Exit::Success);
    }

    let cases: &[(Changes<'_>, &str)] = &[
        (
            &[("ISSUERS_0_SIGN_OUT_CLIENT_ID", "a")],
            "sign_out has no client secret",
        ),
        (
            &[("AUDIT_OTLP", "true")],
            "AUTHMESH_AUDIT_OTLP: audit.otlp requires a collector",
        ),
        #[cfg(feature = "tokens")]
        (
            &[("TOKENS_KEY_RING_FILE", &site.path("empty"))],
            "tokens.key_ring_file cannot be used",
        ),
    ];
    for (changes, warning) in cases {
        site.check(changes)
            .assert_exit(Exit::Success)
            .assert_stderr_has(warning);

        let config = Config::load(None, site.variables(changes).into_iter()).unwrap().config;
        let error = runtime().unwrap().block_on(async { start(&config).await.err() });
        assert!(error.is_some(), "{changes:?}");
    }
}

#[test]
fn a_missing_directory_is_only_a_warning() {
    let site = Site::new();
    let path = site.path("missing/file");
    for (variable, value, warning) in [
        ("REVOCATIONS_SNAPSHOT", &path, "revocations.snapshot is not a file"),
        ("AUDIT_FILE", &path, "audit.file is not a file"),
        #[cfg(feature = "tokens")]
        ("TOKENS_DATABASE", &format!("sqlite://{path}"), "there is no directory"),
    ] {
        site.check(&[(variable, value)])
            .assert_exit(Exit::Success)
            .assert_stderr_has(warning);
    }
}

#[test]
fn the_check_uses_no_port_and_creates_no_file() {
    let site = Site::new();
    let taken = site.peer.local_addr().unwrap().to_string();
    for listener in ["SERVER_LISTEN", "GOSSIP_BIND"] {
        site.check(&[(listener, &taken)]).assert_exit(Exit::Success);
    }

    site.peer.set_nonblocking(true).unwrap();
    assert_eq!(site.peer.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(site.folder.path().read_dir().unwrap().count(), 3);
}
