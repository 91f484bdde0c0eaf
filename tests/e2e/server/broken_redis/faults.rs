//! The ways in which the tests break a real Redis.

use std::net::SocketAddr;
use std::path::Path;

use authmesh_test_support::certificates::{Authority, CertifiedKey};
use authmesh_test_support::ports::Port;
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::relay::{Chunk, Relay};
use authmesh_test_support::{eventually, repository};
use tempfile::TempDir;

/// One change to a working Redis. Faults can be combined.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Fault {
    /// A line of `redis.conf`.
    Setting(&'static str, &'static str),
    /// A command to run after the start.
    Command(&'static [&'static str]),
    /// Nodes log in as the user of the manual, with these further ACL rules.
    Acl(String),
    /// The command is disabled with `rename-command`.
    Renamed(String),
    /// A proxy replaces the first string with the second, of the same length, in requests and replies.
    Rewritten(&'static str, &'static str),
    /// Nodes have `danger.any_eviction_policy`.
    AnyPolicyAllowed,
    /// The server is a Redis Cluster of one node that serves the slots up to this one.
    Cluster(Option<u16>),
    /// The first address is a cluster node without slots.
    RemovedSeed,
    WithReplica,
    /// The server is the replica of another one.
    Replica,
    WrongPassword,
    /// The address is that of the server's Sentinel.
    Sentinel,
    CannotSave,
    Down,
    Frozen,
    Tls(Certificate),
}

/// What the server presents over TLS.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Certificate {
    Valid,
    FromUnknownAuthority,
    ForAnotherHost,
    WithoutHosts,
    /// A self-signed certificate with CA:TRUE, which `openssl req -x509` creates by default.
    OfTheAuthority,
}

/// The ACL rules of the manual.
pub(super) fn documented_rules() -> Vec<String> {
    let page = repository::read("docs/run/cluster.md");
    let mut lines = page.lines();
    let rules = lines.find_map(|line| line.strip_prefix("ACL SETUSER authmesh on >PASSWORD "));
    rules.unwrap().split(' ').map(str::to_owned).collect()
}

/// A Redis with faults, and everything that must run as long as it does.
pub(super) struct BrokenRedis {
    pub(super) server: RedisServer,
    urls: Vec<String>,
    /// Lines of the section `redis`.
    settings: String,
    folder: TempDir,
    authority: Authority,
    other_servers: Vec<RedisServer>,
    relay: Option<Relay>,
    /// For TLS and the cluster bus.
    ports: [Port; 2],
}

impl BrokenRedis {
    pub(super) async fn start(faults: &[Fault]) -> Self {
        let folder = TempDir::new().unwrap();
        let authority = Authority::new();
        let ports = [(); 2].map(|()| Port::reserve());
        let mut arguments = Vec::new();
        for fault in faults {
            arguments.extend(server_arguments(fault, folder.path(), &authority, &ports));
        }
        let server = RedisServer::start(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let mut redis = Self {
            urls: vec![server.url()],
            server,
            settings: String::new(),
            folder,
            authority,
            other_servers: Vec::new(),
            relay: None,
            ports,
        };
        for fault in faults {
            redis.apply(fault).await;
        }
        redis
    }

    /// The section `redis` of a node's configuration.
    pub(super) fn section(&self) -> String {
        format!("\n[redis]\nurl = {:?}\n{}", self.urls, self.settings)
    }

    async fn apply(&mut self, fault: &Fault) {
        match fault {
            Fault::Setting(..) | Fault::Renamed(_) | Fault::AnyPolicyAllowed | Fault::Cluster(None) => {}
            Fault::Command(words) => drop(self.server.cli(words)),
            Fault::Acl(more) => self.log_in("right", more),
            Fault::WrongPassword => self.log_in("wrong", ""),
            Fault::Rewritten(from, to) => {
                let relay = self
                    .relay
                    .insert(rewriting_relay(self.server.address(), from, to).await);
                self.urls = vec![relay.url("redis")];
            }
            Fault::Cluster(Some(last)) => {
                self.server.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", &last.to_string()]);
                self.wait_for(&["CLUSTER", "INFO"], "cluster_state:ok").await;
            }
            Fault::RemovedSeed => {
                let bus = Port::reserve();
                let arguments = ["--cluster-enabled", "yes", "--cluster-port", &bus.number().to_string()];
                let removed = RedisServer::start(&arguments).await;
                self.urls.insert(0, removed.url());
                self.other_servers.push(removed);
            }
            Fault::WithReplica => {
                self.server.cli(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
                let port = self.server.address().port().to_string();
                let replica = RedisServer::start(&["--replicaof", "127.0.0.1", &port]).await;
                self.other_servers.push(replica);
                self.wait_for(&["INFO", "replication"], "state=online").await;
            }
            Fault::Replica => {
                let primary = RedisServer::start(&[]).await;
                self.server
                    .cli(&["REPLICAOF", "127.0.0.1", &primary.address().port().to_string()]);
                self.other_servers.push(primary);
            }
            Fault::Sentinel => self.start_sentinel().await,
            Fault::CannotSave => {
                self.server.cli(&["CONFIG", "SET", "save", "3600 1"]);
                std::fs::remove_dir(self.folder.path().join("data")).unwrap();
                self.server.cli(&["BGSAVE"]);
                self.wait_for(&["INFO"], "rdb_last_bgsave_status:err").await;
            }
            Fault::Down => self.server.kill(),
            Fault::Frozen => self.server.freeze(),
            Fault::Tls(certificate) => {
                if *certificate == Certificate::FromUnknownAuthority {
                    // Any other certificate will do as the only trusted one.
                    let other = self.authority.sign("other").certificate;
                    self.settings += &format!("ca_file = {other:?}\n");
                } else {
                    self.settings += &format!("ca_file = {:?}\n", self.authority.certificate());
                }
                self.urls = vec![format!("rediss://{}", self.ports[0].address())];
            }
        }
    }

    async fn wait_for(&self, command: &[&str], text: &str) {
        eventually(text, async || self.server.cli(command).contains(text)).await;
    }

    fn log_in(&mut self, password: &str, more_rules: &str) {
        let rules = documented_rules();
        let mut words = vec!["ACL", "SETUSER", "authmesh", "on", ">right"];
        words.extend(rules.iter().map(String::as_str).chain(more_rules.split_whitespace()));
        assert_eq!(self.server.cli(&words), "OK");
        let file = self.folder.path().join("password");
        std::fs::write(&file, password).unwrap();
        self.settings += &format!("username = \"authmesh\"\npassword_file = {file:?}\n");
    }

    async fn start_sentinel(&mut self) {
        let sentinel = RedisServer::start_sentinel(self.server.address(), 1, &[]).await;
        self.urls = vec![sentinel.url()];
        self.other_servers.push(sentinel);
    }
}

fn server_arguments(fault: &Fault, folder: &Path, authority: &Authority, ports: &[Port; 2]) -> Vec<String> {
    let path = |path: &Path| path.to_str().unwrap().to_owned();
    let settings = match fault {
        Fault::Setting(name, value) => vec![(*name, (*value).to_owned())],
        Fault::Renamed(command) => return vec!["--rename-command".into(), command.clone(), String::new()],
        Fault::Cluster(_) => vec![
            ("cluster-enabled", "yes".into()),
            ("cluster-port", ports[1].number().to_string()),
            ("cluster-require-full-coverage", "no".into()),
        ],
        Fault::CannotSave => {
            std::fs::create_dir(folder.join("data")).unwrap();
            vec![("dir", path(&folder.join("data")))]
        }
        Fault::Tls(certificate) => {
            let files = match certificate {
                Certificate::Valid | Certificate::FromUnknownAuthority => authority.sign("redis"),
                Certificate::ForAnotherHost => authority.sign_for("redis", &["redis.example.com"]),
                Certificate::WithoutHosts => authority.sign_for("127.0.0.1", &[]),
                Certificate::OfTheAuthority => CertifiedKey {
                    certificate: authority.certificate().to_owned(),
                    key: authority.certificate().with_extension("key"),
                },
            };
            vec![
                ("tls-port", ports[0].number().to_string()),
                ("tls-cert-file", path(&files.certificate)),
                ("tls-key-file", path(&files.key)),
                ("tls-ca-cert-file", path(authority.certificate())),
                ("tls-auth-clients", "no".into()),
            ]
        }
        _ => Vec::new(),
    };
    let arguments = settings.into_iter().map(|(name, value)| [format!("--{name}"), value]);
    arguments.flatten().collect()
}

async fn rewriting_relay(server: SocketAddr, from: &'static str, to: &'static str) -> Relay {
    assert_eq!(from.len(), to.len(), "the protocol states the length of each string");
    let mut partial_lines = [Vec::new(), Vec::new()];
    let rewrite = move |chunk: &mut Chunk| {
        // Sends only whole lines. Every message of the protocol ends with a line break.
        let unsent = &mut partial_lines[chunk.direction as usize];
        unsent.append(&mut chunk.bytes);
        let end = unsent.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        chunk.bytes = unsent.drain(..end).collect();
        while let Some(at) = chunk.bytes.windows(from.len()).position(|part| part == from.as_bytes()) {
            chunk.bytes[at..at + to.len()].copy_from_slice(to.as_bytes());
        }
    };
    Relay::filtered(server, rewrite).await
}
