//! Tests changes of the configuration file while the node runs.

use tokio_stream::StreamExt as _;

use super::files::MountedFile;
use super::*;
use crate::serve::run::config_reload::ConfigReloader;

const ADMIN_ROUTE: &str = "[[routes]]\npath = \"/admin\"\nscopes = \"admin\"\n";
const OTHER_ROUTE: &str = "[[routes]]\npath = \"/other\"\n";

struct ReloadFixture {
    setup: TestServer,
    file: MountedFile,
}

fn config_text(more: &str) -> String {
    format!("danger.allow_http = true\n{more}\n[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"dev-api\"\n")
}

impl ReloadFixture {
    async fn new(has_key_ring: bool) -> Self {
        Self::with(&config_text(""), Vec::new(), has_key_ring).await
    }

    async fn with(text: &str, env: Vec<(String, String)>, has_key_ring: bool) -> Self {
        let setup = TestServer::new(&[]).await;
        let file = MountedFile::new(text);
        let mut started_with = Config::load(Some(&file.path()), env.iter().cloned()).unwrap();
        // As if it came from the state directory.
        started_with.config.cluster.key_ring_file = has_key_ring.then(|| "key-ring.toml".into());
        let forward = Arc::clone(&setup.forward_state);
        let mesh = setup.mesh.clone();
        let files = WatchedFiles::default();
        files.report_to(&mesh);
        ConfigReloader {
            started_with,
            forward,
            mesh,
        }
        .watch(&file.path(), env, &files);
        Self { setup, file }
    }

    async fn change(&mut self, more: &str) {
        self.file.replace(&config_text(more)).await;
    }

    async fn admin_status(&self) -> u16 {
        let token = self.setup.token("alice", "read");
        self.setup.code_for(Some(&token), "GET", "shop.example", "/admin").await
    }

    async fn follow(&self, name: &str) -> Response<Body> {
        let basic = basic(name, &self.setup.mesh.follower_secret(name));
        call(
            &self.setup.forward,
            "GET",
            "/follow?v=1",
            &[("Authorization", &basic)],
            "",
        )
        .await
    }

    async fn introspect(&self, name: &str) -> u16 {
        let basic = basic(name, &self.setup.mesh.client_secret(name));
        let headers = [
            ("Authorization", &*basic),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        let response = call(&self.setup.forward, "POST", "/introspect", &headers, "token=x").await;
        response.status().as_u16()
    }

    #[track_caller]
    fn assert_problem(&self, kind: &str, part: &str) {
        let causes = causes(&self.setup.mesh, kind);
        assert!(matches!(&causes[..], [cause] if cause.contains(part)), "{causes:?}");
    }
}

#[tokio::test]
async fn routes_change_unless_the_file_is_invalid() {
    let mut node = ReloadFixture::new(true).await;
    assert_eq!(node.admin_status().await, 200);
    node.change(ADMIN_ROUTE).await;
    assert_eq!(node.admin_status().await, 403);
    assert_eq!(node.setup.get("/v1/routes").await.1["routes"][0]["path"], "/admin");

    for (mistake, named) in [
        ("[[routes]", "is not valid TOML"),
        ("[[routes]]\npath = 7", "routes[0].path"),
        ("", "SIGHUP"),
    ] {
        node.change(mistake).await;
        assert_eq!(node.admin_status().await, 403, "{mistake}");
        node.assert_problem("file_unusable", named);
    }
    node.change(OTHER_ROUTE).await;
    assert_eq!(node.admin_status().await, 200);
    assert_eq!(causes(&node.setup.mesh, "file_unusable"), [""; 0]);
}

#[tokio::test]
async fn a_change_that_needs_a_restart_does_not_hold_up_routes() {
    let mut node = ReloadFixture::new(true).await;
    node.change(&format!(
        "server.drain = \"1s\"\ncluster.when_blind = \"deny\"\n{ADMIN_ROUTE}"
    ))
    .await;
    assert_eq!(node.admin_status().await, 403);
    node.assert_problem("restart_needed", "for cluster.when_blind, server.drain");
    let routes = node.setup.get("/v1/routes").await.1;
    assert_eq!(routes["routes"][0]["serves_blind_seconds"], 0, "{routes}");

    // The same value as the default is not a change.
    node.change(&format!("server.drain = \"5s\"\n{ADMIN_ROUTE}")).await;
    assert_eq!(causes(&node.setup.mesh, "restart_needed"), [""; 0]);
}

#[tokio::test]
async fn a_route_that_needs_a_new_issuer_changes_nothing() {
    let mut node = ReloadFixture::new(true).await;
    let issuer = "[[issuers]]\nurl = \"https://other.test\"\naudience = \"other\"\n";
    let text = format!("{}{issuer}{ADMIN_ROUTE}audience = \"other\"\n", config_text(""));
    node.file.replace(&text).await;
    assert_eq!(node.admin_status().await, 200);
    node.assert_problem(
        "restart_needed",
        "a restart is needed for issuers[1].audience, issuers[1].url",
    );
}

#[tokio::test]
async fn routes_and_new_services_wait_for_the_rules_of_their_own_file() {
    let old =
        format!("server.followers = [\"orders\", \"stock\"]\nserver.clients = \"billing=dev-api\"\n{ADMIN_ROUTE}");
    let new = config_text(&format!("server.followers = [\"orders\", \"mail\"]\n{OTHER_ROUTE}"));
    let mut node = ReloadFixture::new(true).await;
    for stricter in [
        new.replace(ISSUER, "https://staff.test"),
        format!("{new}required_claims = \"staff\"\n"),
        format!("cache.max_verdict_age = \"5s\"\n{new}"),
    ] {
        node.change(&old).await;
        assert_eq!(node.follow("stock").await.status(), 200);
        node.file.replace(&stricter).await;
        assert_eq!(node.admin_status().await, 403, "{stricter}");
        node.assert_problem("restart_needed", "keeps its routes");
        for (name, status) in [("orders", 200), ("stock", 401), ("mail", 401)] {
            assert_eq!(node.follow(name).await.status(), status, "{name}");
        }
        assert_eq!(node.introspect("billing").await, 404);
    }
}

#[tokio::test]
async fn a_file_without_settings_changes_nothing() {
    let env = [
        ("ISSUERS_0_URL", ISSUER),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
        ("DANGER_ALLOW_HTTP", "true"),
    ];
    let env = env.map(|(name, value)| (format!("AUTHMESH_{name}"), value.to_owned()));
    let mut node = ReloadFixture::with("", env.into(), true).await;
    node.file
        .replace(&format!("server.followers = \"orders\"\n{ADMIN_ROUTE}"))
        .await;
    for text in ["", "\u{feff}# generated\r\n[server]\r\n"] {
        node.file.replace(text).await;
        assert_eq!(node.admin_status().await, 403);
        assert_eq!(node.follow("orders").await.status(), 200);
        node.assert_problem("file_unusable", "has no settings");
    }
}

#[tokio::test]
async fn clients_can_be_added_and_removed() {
    let mut node = ReloadFixture::new(true).await;
    assert_eq!(node.introspect("billing").await, 404);
    node.change("server.clients = \"billing=dev-api\"").await;
    assert_eq!(node.introspect("billing").await, 200);
    node.change("server.clients = \"stock=dev-api\"").await;
    assert_eq!(
        [node.introspect("billing").await, node.introspect("stock").await],
        [401, 200]
    );
}

#[tokio::test]
async fn secrets_need_a_key_ring_that_outlives_the_node() {
    let mut node = ReloadFixture::new(false).await;
    node.change("server.followers = \"orders\"").await;
    assert_eq!(node.follow("orders").await.status(), 404);
    node.assert_problem("file_unusable", "--state-dir");
}

#[tokio::test]
async fn only_the_stream_of_a_removed_follower_is_closed() {
    let mut node = ReloadFixture::new(true).await;
    assert_eq!(node.follow("orders").await.status(), 404);
    node.change("server.followers = [\"orders\", \"stock\"]").await;
    let mut readers = Vec::new();
    for name in ["orders", "stock"] {
        let response = node.follow(name).await;
        assert_eq!(response.status(), 200);
        let mut messages = response.into_body().into_data_stream();
        readers.push(tokio::spawn(async move { while messages.next().await.is_some() {} }));
    }
    node.change("server.followers = \"stock\"").await;
    assert_eq!([readers[0].is_finished(), readers[1].is_finished()], [true, false]);
    assert_eq!(node.follow("orders").await.status(), 401);
    assert_eq!(node.setup.get("/v1/followers").await.1["followers"][0]["name"], "stock");
}

#[tokio::test]
async fn a_follower_is_removed_although_the_last_route_stays() {
    let mut node = ReloadFixture::new(true).await;
    let whole = format!("server.followers = \"orders\"\n{ADMIN_ROUTE}");
    for (text, status) in [(&*whole, 200), ("", 404), (&whole, 200)] {
        node.change(text).await;
        assert_eq!(node.follow("orders").await.status(), status);
        assert_eq!(node.admin_status().await, 403);
    }
}

#[tokio::test]
async fn an_empty_list_removes_the_last_route() {
    let mut node = ReloadFixture::new(true).await;
    for (text, status) in [(ADMIN_ROUTE, 403), ("", 403), ("routes = []", 200)] {
        node.change(text).await;
        assert_eq!(node.admin_status().await, status);
    }
    assert_eq!(causes(&node.setup.mesh, "file_unusable"), [""; 0]);
}

#[tokio::test]
async fn a_service_with_its_own_audience_comes_and_goes_without_a_restart() {
    let mut node = ReloadFixture::new(true).await;
    let token = node.setup.issue(&DevClaims {
        aud: "billing".into(),
        ..DevClaims::default()
    });
    let with_billing =
        config_text("server.followers = \"billing\"").replace("\"dev-api\"", "[\"dev-api\", \"billing\"]");
    for (text, status) in [(&with_billing, 200), (&config_text(""), 401), (&with_billing, 200)] {
        node.file.replace(text).await;
        assert_eq!(node.setup.code(Some(&token), &[]).await, status);
        assert_eq!(causes(&node.setup.mesh, "restart_needed"), [""; 0]);
    }
    let basic = basic("billing", &node.setup.mesh.follower_secret("billing"));
    let body = format!(r#"{{"token":"{token}"}}"#);
    let response = call(
        &node.setup.forward,
        "POST",
        "/follow/verify",
        &[("Authorization", &basic)],
        &body,
    )
    .await;
    assert_eq!(response.status(), 200);
    node.setup
        .mesh
        .revoke(authmesh_core::Token::new(&*token))
        .await
        .unwrap();
    assert_eq!(node.setup.code(Some(&token), &[]).await, 401);
}

#[tokio::test]
async fn accepting_any_audience_needs_a_restart() {
    let text = config_text("danger.any_audience = true");
    let mut node = ReloadFixture::with(&text, Vec::new(), true).await;
    for audience in ["", "audience = []"] {
        node.file
            .replace(&text.replace("audience = \"dev-api\"", audience))
            .await;
        node.assert_problem("restart_needed", "issuers[0].audience");
    }
}

#[tokio::test]
async fn a_follower_loses_an_audience_before_the_restart() {
    let mut node = ReloadFixture::new(true).await;
    let basic = basic("orders", &node.setup.mesh.follower_secret("orders"));
    for (text, status) in [
        ("server.followers = [\"orders=dev-api\", \"orders\"]", 200),
        ("server.followers = \"orders\"\ncache.max_verdict_age = \"5s\"", 403),
    ] {
        node.change(text).await;
        let response = call(
            &node.setup.forward,
            "POST",
            "/follow/verify",
            &[("Authorization", &basic)],
            r#"{"token":"x"}"#,
        )
        .await;
        assert_eq!(response.status(), status);
    }
}

#[tokio::test]
async fn an_open_stream_withdraws_its_tags_when_the_follower_gets_another_audience() {
    let mut node = ReloadFixture::new(true).await;
    node.change("server.followers = \"orders=dev-api\"").await;
    let mut events = node.follow("orders").await.into_body().into_data_stream();
    let mut read_until = async |part: &str| {
        while !String::from_utf8_lossy(&events.next().await.unwrap().unwrap()).contains(part) {}
    };
    read_until(r#""tags":[""#).await;
    node.change("server.followers = \"orders\"").await;
    read_until(r#""tags":[]"#).await;
}

#[tokio::test]
async fn a_broken_file_of_another_setting_does_not_hold_up_routes() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "3f9c0a7be21d4c58").unwrap();
    let top = format!("tls.cert_file = {secret:?}\ntls.key_file = {secret:?}\nadmin.token_file = {secret:?}");
    let upstream =
        format!("recheck = \"introspection\"\nupstream.client_id = \"api\"\nupstream.client_secret_file = {secret:?}");
    let text = format!("{}{upstream}\n", config_text(&top));
    let mut node = ReloadFixture::with(&text, Vec::new(), true).await;

    std::fs::remove_file(&secret).unwrap();
    node.file.replace(&format!("{text}{ADMIN_ROUTE}")).await;
    assert_eq!(node.admin_status().await, 403);
    std::fs::write(&secret, "").unwrap();
    node.file.replace(&format!("{text}{OTHER_ROUTE}")).await;
    assert_eq!(node.admin_status().await, 200);
    for kind in ["file_unusable", "restart_needed"] {
        assert_eq!(causes(&node.setup.mesh, kind), [""; 0]);
    }
}

#[tokio::test]
async fn a_mistake_holds_up_routes_only_if_it_may_concern_them() {
    for (mistake, status) in [
        ("log.level = 7", 403),
        ("admin.token_file = \"gone\"", 403),
        ("log.roles_any = [\"admin\"]", 200),
        ("cluster.when_blind = 7", 200),
        ("server.cookie = 7", 200),
    ] {
        let mut node = ReloadFixture::new(true).await;
        node.change(&format!("{mistake}\n{ADMIN_ROUTE}")).await;
        assert_eq!(node.admin_status().await, status, "{mistake}");
        node.assert_problem("file_unusable", mistake.split(' ').next().unwrap());
        node.change(ADMIN_ROUTE).await;
        assert_eq!(causes(&node.setup.mesh, "file_unusable"), [""; 0], "{mistake}");
    }
}

#[tokio::test]
async fn a_file_that_lacks_a_required_setting_changes_no_route() {
    let mut node = ReloadFixture::new(true).await;
    node.change(ADMIN_ROUTE).await;
    node.change(&format!("redis.url = \"redis://127.0.0.1:1\"\n{OTHER_ROUTE}"))
        .await;
    assert_eq!(node.admin_status().await, 403);
    node.assert_problem("file_unusable", "key_ring_file");
}
