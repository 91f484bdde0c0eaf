//! Tests rechecks on two nodes with a real Redis. The provider is a mock, because `oidc-provider` does not introspect
//! JWTs. `cargo xtask providers` runs such scenarios against Keycloak.

use authmesh_test_support::authmesh::{Authmesh, NodeSettings};
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::redis_server::RedisServer;
use serde_json::json;
use tempfile::TempDir;

use super::steps::{assert_has, expect_outcome, wait_for_status};

struct World {
    idp: MockProvider,
    redis: RedisServer,
    folder: TempDir,
    mode: &'static str,
}

impl World {
    async fn start(mode: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        key_ring(folder.path());
        std::fs::write(folder.path().join("secret"), "the-secret").unwrap();
        Self {
            idp: MockProvider::start().await,
            redis: RedisServer::start(&[]).await,
            folder,
            mode,
        }
    }

    async fn node(&self, name: &str) -> Authmesh {
        let (secret, ring) = (self.folder.path().join("secret"), self.folder.path().join("keyring"));
        let client = match self.mode {
            "introspection" => format!("client_id = \"orders-api\"\nclient_secret_file = {secret:?}\n"),
            _ => String::new(),
        };
        // With this soft timeout, a busy machine does not look like a slow provider.
        let more = format!(
            "\n[issuers.upstream]\n{client}lifetime = \"2s\"\nsoft_timeout = \"9s\"\nfailures = 1\n\
             [[routes]]\npath = \"/payouts\"\nsensitive = true\n"
        );
        let settings = NodeSettings {
            node: name,
            redis: &[self.redis.url()],
            key_ring: ring.to_str().unwrap(),
            issuer: &format!("recheck = \"{}\"\n", self.mode),
            more: &more,
            ..NodeSettings::default()
        };
        Authmesh::start_with_settings(&self.idp.issuer(), settings).await
    }

    /// A token that is old enough to need a recheck.
    fn token(&self, subject: &str, scope: &str) -> String {
        let issued_at = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - 60;
        let claims = json!({"sub": subject, "scope": scope, "iat": issued_at});
        let token = self.idp.token_with(claims.clone());
        self.idp.activate(&token, claims);
        token
    }
}

/// The line of `token explain` with this label.
fn explain(node: &Authmesh, token: &str, label: &str) -> String {
    let (_, output) = super::issuers::explain(node, &[], token);
    let line = output.lines().find(|line| line.trim_start().starts_with(label));
    line.unwrap_or_else(|| panic!("{output}")).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn introspection_keeps_a_disabled_user_out_through_an_outage_and_a_restart() {
    disable_a_user("introspection").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn userinfo_keeps_a_disabled_user_out_through_an_outage_and_a_restart() {
    disable_a_user("userinfo").await;
}

async fn disable_a_user(mode: &'static str) {
    let world = World::start(mode).await;
    let (a, b) = tokio::join!(world.node("a"), world.node("b"));
    let (leaver, colleague) = (world.token("leaver", "openid"), world.token("colleague", "openid"));
    for node in [&a, &b] {
        node.verify(&leaver).await.expect(200, mode);
    }
    let (code, report, _) = a.command(&["doctor"]);
    assert!(code == 0 && report.contains(&format!("{mode} works")), "{report}");
    assert_has(&report, &["the node reports no problems"]);

    world.idp.disable("leaver");
    wait_for_status(&a, &leaver, 401, "the user is rejected").await;
    assert!(explain(&a, &leaver, "recheck").contains("inactive"));
    world.idp.down().await;
    let started_later = world.node("c").await;
    drop(a);
    for node in [&b, &started_later] {
        wait_for_status(node, &leaver, 401, "the user is rejected").await;
        expect_outcome(node, &colleague, "stale").await;
        node.verify_path("/payouts", &colleague)
            .await
            .expect(503, "a sensitive route");
    }

    assert!(explain(&b, &colleague, "recheck").contains("overdue"));
    let status = b.command(&["status"]).1;
    assert_has(&status, &["issuer (rechecks)", "open"]);
    let (code, report, _) = b.command(&["doctor"]);
    assert!(code != 0 && report.contains("signatures decide"), "{report}");
    let metrics = b.get("/metrics").await.body;
    for name in ["authmesh_recheck_lag_seconds{", "result=\"failed\""] {
        let mut lines = metrics.lines().filter(|line| line.starts_with("authmesh_recheck"));
        let line = lines.find(|line| line.contains(name)).expect(name);
        assert!(!line.ends_with(" 0"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_that_userinfo_cannot_check_pass_with_one_warning() {
    let world = World::start("userinfo").await;
    let mut node = world.node("a").await;
    for subject in ["alice", "bob", "carol"] {
        let token = world.token(subject, "orders:read");
        node.verify_path("/payouts", &token)
            .await
            .expect(200, "without the scope openid");
    }
    assert_eq!(world.idp.token_checks(), 3);
    let warnings = |node: &mut Authmesh| node.process().log().matches("cannot recheck some tokens").count();
    eventually("the warning is logged", async || warnings(&mut node) > 0).await;
    assert!(explain(&node, &world.token("dave", ""), "recheck").contains("cannot check"));
    let (code, report, _) = node.command(&["doctor"]);
    assert!(code == 0 && report.contains("without a recheck"), "{report}");
    assert_eq!(warnings(&mut node), 1);
}

/// Keycloak does so if the node's client is not in `aud`.
#[tokio::test(flavor = "multi_thread")]
async fn the_cause_is_named_if_the_provider_reports_every_token_as_inactive() {
    let world = World::start("introspection").await;
    let mut node = world.node("a").await;
    let issued_at = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - 60;
    let token = |n| {
        world
            .idp
            .token_with(json!({"sub": format!("user-{n}"), "iat": issued_at}))
    };
    node.verify(&token(0)).await.expect(401, "inactive");
    assert!(explain(&node, &token(0), "hint").contains("aud"));
    let is_logged = |line: &str| line.contains("the first recheck") && line.contains("aud");
    eventually("the cause is logged", async || {
        node.process().log().lines().any(is_logged)
    })
    .await;
    for n in 1..10 {
        node.verify(&token(n)).await.expect(401, "inactive");
    }
    let (code, report, _) = node.command(&["doctor"]);
    assert!(code != 0 && report.contains("every token as inactive"), "{report}");
}
