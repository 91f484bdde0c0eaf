//! The survey, on a real server.

use std::time::Duration;

use authmesh_redis::survey::{MissingPermission, Survey, TestMethod, survey};
use authmesh_redis::{RedisConfig, Secret};

use crate::server::{Server, listed_permissions};

async fn run_survey(config: RedisConfig) -> Survey {
    survey(&config).await.expect("the settings are right")
}

/// Surveys the server as a user with these ACL rules.
async fn survey_as_user(server: &Server, rules: &[&str]) -> Survey {
    let user = ["ACL", "SETUSER", "node", "reset", "on", ">s3cret"];
    assert_eq!(server.cli(&[&user, rules].concat()), "OK");
    run_survey(server.config().username("node").password(Secret::new("s3cret"))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_server_is_described_and_nothing_is_left_in_it() {
    let server = Server::with(&["--maxmemory-policy", "allkeys-lru", "--maxmemory", "100mb"]).await;
    let found = run_survey(server.config()).await;
    assert!(found.failed_servers().is_empty(), "{found:?}");
    assert!(found.slots.is_none(), "{found:?}");
    assert!(found.topology_error().is_none(), "{found:?}");
    let [one] = &found.servers[..] else {
        panic!("{found:?}");
    };
    assert_eq!(one.address, server.address().to_string());
    assert!(one.primary, "{one:?}");
    assert!(!one.cluster, "{one:?}");
    assert!(!one.loading, "{one:?}");
    assert_eq!(one.persistent, Some(false), "{one:?}");
    assert!(one.version.split('.').count() >= 2, "{one:?}");
    assert_eq!((one.replicas, one.maxmemory), (0, 100 << 20));
    assert!(one.used_memory > 0);
    assert_eq!(one.settings["maxmemory-policy"], "allkeys-lru");
    assert_eq!(one.settings["min-replicas-to-write"], "0");
    // Both processes use the same clock.
    let ahead = one.clock_ahead_millis.unwrap().unsigned_abs();
    assert!(u128::from(ahead) <= one.clock_uncertainty.as_millis() + 2, "{one:?}");
    assert_eq!(one.permissions.user.as_deref(), Some("default"));
    assert_eq!(
        (one.permissions.tested, &one.permissions.missing[..]),
        (TestMethod::DryRun, &[][..])
    );
    assert_eq!(server.cli(&["DBSIZE"]), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn every_method_finds_the_missing_permissions() {
    let server = Server::start().await;
    for (more, tested) in [
        (&["+@all"][..], TestMethod::DryRun),
        (&["+@all", "-acl"], TestMethod::Queued),
        (&["+@all", "-acl", "-multi"], TestMethod::Executed),
    ] {
        let rules = |rules: &[&'static str]| [more, rules].concat();
        let found = survey_as_user(&server, &rules(&["~authmesh:*", "&authmesh:*"])).await;
        let permissions = &found.servers[0].permissions;
        assert_eq!(
            (permissions.tested, &permissions.missing[..]),
            (tested, &[][..]),
            "{more:?}"
        );
        assert_eq!(permissions.user.as_deref(), Some("node"));

        let found = survey_as_user(&server, &rules(&["~authmesh:*", "&authmesh:*", "-xadd", "-hgetall"])).await;
        let missing = [
            MissingPermission::Command("xadd".into()),
            MissingPermission::Command("hgetall".into()),
        ];
        assert_eq!(found.servers[0].permissions.missing, missing, "{more:?}");

        let found = survey_as_user(&server, &rules(&["~other:*", "&other:*"])).await;
        let root = || "authmesh:1:authmesh".to_owned();
        let missing = [MissingPermission::Keys(root()), MissingPermission::Channels(root())];
        assert_eq!(found.servers[0].permissions.missing, missing, "{more:?}");

        assert_eq!(server.cli(&["DBSIZE"]), "0", "{more:?}");
    }
}

/// The survey asks for exactly the permissions that the crate's documentation lists.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn survey_requires_the_documented_permissions() {
    let rules = listed_permissions();
    let server = Server::start().await;
    let least = survey_as_user(&server, &rules).await;
    assert_eq!(least.servers[0].permissions.tested, TestMethod::Executed);
    assert_eq!(least.servers[0].permissions.missing, [], "{least:?}");
    // The survey itself needs these, only a cluster does, or another rule of the list also allows them.
    let spared = [
        "+@connection",
        "+@pubsub",
        "+info",
        "+wait",
        "+asking",
        "+cluster|slots",
        "+cluster|info",
    ];
    for rule in rules
        .iter()
        .filter(|rule| rule.starts_with('+') && !spared.contains(rule))
    {
        let rest: Vec<&str> = rules.iter().copied().filter(|other| other != rule).collect();
        let found = survey_as_user(&server, &rest).await;
        let missing = [MissingPermission::Command(rule[1..].to_owned())];
        assert_eq!(found.servers[0].permissions.missing, missing, "without {rule}");
    }
}

/// With the ACL rules from the server's documentation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn settings_that_the_user_may_not_read_are_absent() {
    let server = Server::start().await;
    let found = survey_as_user(
        &server,
        &["~authmesh:*", "&authmesh:*", "+@all", "-@admin", "-@dangerous", "+info"],
    )
    .await;
    let one = &found.servers[0];
    assert_eq!(one.permissions.missing, [], "{one:?}");
    assert_eq!(
        one.settings.get("maxmemory-policy").map(String::as_str),
        Some("noeviction"),
        "from INFO"
    );
    assert!(!one.settings.contains_key("min-replicas-to-write"), "{one:?}");
    assert_eq!(one.persistent, None, "{one:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_silent_server_is_listed_with_the_reason() {
    let mut server = Server::start().await;
    let wrong = run_survey(server.config().username("unknown").password(Secret::new("s3cret"))).await;
    assert!(wrong.servers.is_empty());
    assert!(wrong.failed_servers()[0].refused, "{wrong:?}");
    assert!(wrong.failed_servers()[0].why.contains("redis.username"), "{wrong:?}");
    assert!(!format!("{wrong:?}").contains("s3cret"));

    server.freeze();
    let frozen = run_survey(server.config().connect_timeout(Duration::from_millis(200))).await;
    assert!(frozen.servers.is_empty(), "{frozen:?}");
    assert!(!frozen.failed_servers()[0].refused, "{frozen:?}");
    server.thaw();

    server.kill();
    let gone = run_survey(server.config()).await;
    assert_eq!(gone.failed_servers()[0].address, server.address().to_string());
    assert!(gone.failed_servers()[0].why.contains("refused"), "{gone:?}");
}
