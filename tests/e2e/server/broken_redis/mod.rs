//! For each way of breaking Redis, either requests and revocations work, or `doctor` fails and names the cause.

mod faults;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use authmesh_test_support::authmesh::{Authmesh, NodeSite};
use authmesh_test_support::client::Method;
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::node_builder::NodeBuilder;
use serde_json::json;

use self::faults::{BrokenRedis, Certificate, Fault, documented_rules};
use super::steps::{REFUND, authmesh, coherent, log_line, revoke_subject, until};

const PARALLEL_CASES: usize = 6;
const ALL_SLOTS: Fault = Fault::Cluster(Some(16_383));
/// Keeps a busy machine from looking like a broken Redis.
const LONG_TIMEOUTS: &str = "connect_timeout = \"10s\"\nresponse_timeout = \"10s\"\n";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Outcome {
    /// Two nodes work, and `doctor` succeeds.
    Works,
    /// Two nodes work, and `doctor` succeeds with a warning.
    Warns,
    /// `doctor` fails, without a running node.
    Fails,
    /// As `Fails`, and a running node names the cause in its log and in `status`.
    FailsOnNode,
}

#[derive(Debug)]
struct Case {
    faults: Vec<Fault>,
    outcome: Outcome,
    /// Part of the line that `doctor` must print.
    text: String,
}

fn case(faults: &[Fault], outcome: Outcome, text: &str) -> Case {
    Case {
        faults: faults.to_vec(),
        outcome,
        text: text.to_owned(),
    }
}

/// Denies and disables each command that the manual grants.
fn command_cases() -> Vec<Case> {
    const OPTIONAL: &str = "wait get mget set pexpire incrby ping spublish ssubscribe cluster|info";
    let rules = documented_rules();
    let by_name = rules.iter().filter_map(|rule| rule.strip_prefix('+'));
    // The last three are granted by category.
    let commands = by_name
        .filter(|name| !name.starts_with('@'))
        .chain(["ping", "spublish", "ssubscribe"]);
    let mut cases = Vec::new();
    for command in commands {
        let outcome = match OPTIONAL.split(' ').any(|optional| optional == command) {
            true => Outcome::Warns,
            false => Outcome::Fails,
        };
        let name = command.split('|').next().unwrap().to_uppercase();
        let setup = Vec::from_iter(matches!(&*name, "ASKING" | "CLUSTER").then_some(ALL_SLOTS));
        let with = |fault| [setup.clone(), vec![fault]].concat();
        let denial = match command {
            "info" => "to run the 'info' command".to_owned(),
            _ => format!("lacks permissions: {command}"),
        };
        cases.push(case(&with(Fault::Acl(format!("-{command}"))), outcome, &denial));
        // No cluster can be set up without CLUSTER.
        if name != "CLUSTER" {
            cases.push(case(
                &with(Fault::Renamed(name.clone())),
                outcome,
                &format!("command {name}"),
            ));
        }
    }
    cases
}

#[rustfmt::skip]
fn other_cases() -> Vec<Case> {
    use Certificate::*;
    use Fault::*;
    use Outcome::*;
    let acl = |rules: &str| Acl(rules.to_owned());
    // Redis forbids the replacements in scripts, as managed services do with other commands.
    let forbidden = |call, replacement| [Rewritten(call, replacement)];
    let hidden_policy = || Rewritten("maxmemory_policy:", "maxmemory_hidden:");
    vec![
        case(&[acl("")], Works, "has all required permissions"),
        case(&[acl("resetkeys ~authmesh:1:orders:*")], Works, "has all required permissions"),
        case(&[acl("resetkeys ~other:*")], Fails, "lacks permissions: keys authmesh:"),
        case(&[acl("resetkeys %R~authmesh:*")], Fails, "lacks permissions: keys authmesh:"),
        case(&[acl("resetchannels")], Warns, "lacks permissions: channels authmesh:"),
        case(&[acl("-xinfo|stream")], FailsOnNode, "permission"),
        case(&[Renamed("HELLO".into())], Fails, "HELLO"),
        case(&[WithReplica, Renamed("WAIT".into())], Warns, "command WAIT"),
        case(&forbidden("call('XINFO'", "call('WATCH'"), FailsOnNode, "not allowed from script"),
        case(&forbidden("call('TIME'", "call('SAVE'"), FailsOnNode, "not allowed from script"),
        case(&forbidden("call('HKEYS'", "call('WATCH'"), Fails, "forbids scripts to call HKEYS"),
        case(&forbidden("call('HLEN'", "call('AUTH'"), FailsOnNode, "not allowed from script"),
        case(&forbidden("call('PEXPIRE'", "call('UNWATCH'"), Warns, "the L2 cache does not work"),
        case(&[WrongPassword], FailsOnNode, "does not accept the user name or password"),
        case(&[Command(&["CONFIG", "SET", "requirepass", "x"])], Fails, "redis.password"),
        case(&[Replica], FailsOnNode, "is a replica"),
        case(&[Setting("replica-read-only", "no"), Replica], Fails, "is a replica"),
        case(&[Setting("min-replicas-to-write", "1")], FailsOnNode, "NOREPLICAS"),
        case(&[WithReplica, Setting("min-replicas-to-write", "1")], Warns, "while its only replica is down"),
        case(&[Rewritten("role:master", "rank:master")], Fails, "does not report its role"),
        case(&[CannotSave], FailsOnNode, "MISCONF"),
        case(&[Setting("maxmemory", "1")], Warns, "has reached maxmemory"),
        case(&[Setting("maxmemory-policy", "allkeys-lru")], Fails, "allkeys-lru may evict revocations"),
        case(&[Setting("maxmemory-policy", "allkeys-lru"), AnyPolicyAllowed], Warns, "allkeys-lru may evict revocations"),
        case(&[hidden_policy()], Works, "noeviction never evicts"),
        case(&[hidden_policy(), acl("")], FailsOnNode, "set danger.any_eviction_policy"),
        case(&[hidden_policy(), acl(""), AnyPolicyAllowed], Warns, "does not report its maxmemory-policy"),
        case(&[Command(&["SET", "authmesh:1:orders:{29}:log", "x"])], Fails, "wrong type"),
        case(&[Down], Fails, "the connection was refused"),
        case(&[Frozen], Fails, "cannot be reached"),
        case(&[Sentinel], FailsOnNode, "is a Sentinel"),
        case(&[Cluster(None)], FailsOnNode, "knows no node that serves slots"),
        case(&[Cluster(Some(8_191))], Fails, "8192 of the 16384 slots have no primary"),
        case(&[ALL_SLOTS, RemovedSeed], Works, "cluster, 1 primary"),
        case(&[ALL_SLOTS, acl("-xadd"), RemovedSeed], Fails, "lacks permissions: xadd"),
        case(&[Tls(Valid)], Works, "one server"),
        case(&[Tls(Valid), Setting("tls-auth-clients", "yes")], Fails, "requires a client certificate"),
        case(&[Tls(FromUnknownAuthority)], Fails, "signed by an unknown authority"),
        case(&[Tls(ForAnotherHost)], Fails, "only valid for \"redis.example.com\""),
        case(&[Tls(WithoutHosts)], Fails, "create the certificate again with a subjectAltName"),
        case(&[Tls(OfTheAuthority)], FailsOnNode, "marked as an authority (CA:TRUE)"),
    ]
}

#[test]
fn revocations_work_or_doctor_names_the_cause() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = Cluster::new(runtime.block_on(MockProvider::start()), NoRedis);
    let cases = Mutex::new(other_cases().into_iter().chain(command_cases()));
    let failed = Mutex::new(Vec::new());
    let next_case = || cases.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL_CASES {
            scope.spawn(|| {
                while let Some(case) = next_case() {
                    if catch_unwind(AssertUnwindSafe(|| runtime.block_on(check(&case, &cluster)))).is_err() {
                        failed.lock().unwrap().push(format!("{case:?}"));
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(
        failed.is_empty(),
        "{} cases failed:\n{}",
        failed.len(),
        failed.join("\n")
    );
}

async fn check(case: &Case, cluster: &Cluster<MockProvider, NoRedis>) {
    let redis = BrokenRedis::start(&case.faults).await;
    let timeouts = if case.faults == [Fault::Frozen] {
        ""
    } else {
        LONG_TIMEOUTS
    };
    let nodes = Nodes {
        cluster,
        redis: redis.section() + timeouts,
        has_any_policy: case.faults.contains(&Fault::AnyPolicyAllowed),
    };
    let (code, output) = nodes.doctor();
    let (expected_code, level) = match case.outcome {
        Outcome::Works => (0, "ok"),
        Outcome::Warns => (0, "warn"),
        Outcome::Fails | Outcome::FailsOnNode => (1, "FAIL"),
    };
    let mut lines = output.lines();
    let has_line = lines.any(|line| line.starts_with(level) && line.contains(&case.text));
    assert_eq!(code, expected_code, "{case:?}\n{output}");
    assert!(has_line, "{case:?}\n{output}");
    assert_no_debug_output(&output);
    match case.outcome {
        Outcome::Works | Outcome::Warns => {
            assert_eq!(redis.server.cli(&["DBSIZE"]), "0", "doctor leaves no keys: {case:?}");
            nodes.assert_revocations_work().await;
        }
        Outcome::FailsOnNode => nodes.assert_node_reports(&case.text).await,
        Outcome::Fails => {}
    }
}

fn assert_no_debug_output(text: &str) {
    for marker in ["Some(", "=None", "Err(", "Error(", "Origin(", "Name(", "Failure {"] {
        assert!(!text.contains(marker), "{marker}\n{text}");
    }
}

/// The nodes of one case.
struct Nodes<'a> {
    cluster: &'a Cluster<MockProvider, NoRedis>,
    /// The section `redis`.
    redis: String,
    has_any_policy: bool,
}

impl Nodes<'_> {
    fn node(&self, name: &str) -> NodeBuilder {
        let node = self.cluster.node(name).cluster("name = \"orders\"\n").log_level("info");
        let node = node.danger(&format!("any_eviction_policy = {}\n", self.has_any_policy));
        node.sections(&self.redis).sections(REFUND)
    }

    /// Runs `doctor` while no node is running.
    fn doctor(&self) -> (i32, String) {
        let site = NodeSite::on_loopback(0);
        let file = site.folder().join("authmesh.toml");
        std::fs::write(&file, self.node("a").config(&site)).unwrap();
        authmesh(&["doctor", "--config", file.to_str().unwrap()])
    }

    async fn start_node(&self, name: &str) -> Authmesh {
        self.node(name).unready().start().await
    }

    async fn assert_revocations_work(&self) {
        let (mut a, b) = tokio::join!(self.start_node("a"), self.start_node("b"));
        let alice = self.cluster.idp.token("alice");
        let bob = self.cluster.idp.token("bob");
        coherent(&[&a, &b], &alice).await;
        revoke_subject(&a, "alice").await;
        until(&b, "/", &alice, 401, 403).await;
        coherent(&[&a, &b], &bob).await;
        assert_no_debug_output(&a.process().log());
    }

    async fn assert_node_reports(&self, cause: &str) {
        let mut node = self.start_node("a").await;
        // A coherent node learns of a rejection only when it commits.
        let revocation = json!({ "subject": "alice", "why": "end to end" });
        node.admin(Method::POST, "/v1/revocations", Some(&revocation)).await;
        log_line(&mut node, cause).await;
        eventually(&format!("`status` has {cause}"), async || {
            let (code, output, _) = node.command(&["status"]);
            let mut errors = output.lines().filter(|line| line.trim_start().starts_with("cause:"));
            code == 1 && errors.any(|line| line.contains(cause))
        })
        .await;
        assert_no_debug_output(&node.process().log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_register_blames_redis() {
    let cluster = Cluster::new(MockProvider::start().await, NoRedis);
    let unlisted = Fault::Rewritten(
        "return redis.call('HGETALL', KEYS[1])",
        "return redis.call('UNKNOWN', KEYS[1])",
    );
    let redis = BrokenRedis::start(&[unlisted]).await;
    let nodes = Nodes {
        cluster: &cluster,
        redis: redis.section() + "[gossip]\nbind = \"127.0.0.1:0\"\n",
        has_any_policy: false,
    };
    nodes.assert_node_reports("cannot register in Redis").await;
}

/// The node stays coherent, so only the failing commits show that something is wrong.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_commits_are_reported_until_redis_accepts_them() {
    let cluster = Cluster::new(MockProvider::start().await, NoRedis);
    let redis = BrokenRedis::start(&[Fault::Acl(String::new())]).await;
    let nodes = Nodes {
        cluster: &cluster,
        redis: redis.section(),
        has_any_policy: false,
    };
    let (mut a, b) = tokio::join!(nodes.start_node("a"), nodes.start_node("b"));
    let alice = cluster.idp.token("alice");
    coherent(&[&a, &b], &alice).await;
    let failing_seconds = async |node: &Authmesh| node.metric(&["authmesh_commit_failing_seconds{"]).await.unwrap();

    redis.server.cli(&["ACL", "SETUSER", "authmesh", "-xadd"]);
    let receipt = revoke_subject(&a, "alice").await;
    assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
    eventually("the alert's metric rises", async || failing_seconds(&a).await > 0).await;
    eventually("the node is degraded, and logs why", async || {
        let (_, status, _) = a.command(&["status"]);
        let is_quoted = |text: &str| text.contains("commits to Redis fail") && text.contains("lacks a permission");
        status.contains("degraded, coherent, ready") && is_quoted(&status) && is_quoted(&a.process().log())
    })
    .await;

    redis.server.cli(&["ACL", "SETUSER", "authmesh", "+xadd"]);
    until(&b, "/", &alice, 401, 403).await;
    eventually("the node is healthy again", async || {
        let has_logged = a.process().log().contains("commits to Redis no longer fail");
        has_logged && failing_seconds(&a).await == 0 && a.command(&["status"]).0 == 0
    })
    .await;
}
