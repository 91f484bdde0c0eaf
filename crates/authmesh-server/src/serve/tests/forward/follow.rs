//! Tests the endpoints for followers.

use authmesh_core::keyring::RingFile;
use authmesh_core::{Claim, Session, Subject};
use aws_lc_rs::hmac;
use axum::body::{Body, BodyDataStream};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::Response;
use serde_json::{Value, json};
use tokio_stream::StreamExt as _;

use crate::dev::issuer::DevClaims;
use crate::serve::tests::{ISSUER, TestServer, call, header, json_body, text_body};

struct FollowFixture {
    setup: TestServer,
    secret: String,
}

impl FollowFixture {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ring = folder.path().join("ring");
        RingFile::generate().unwrap().create(&ring).unwrap();
        let setup = TestServer::new(&[
            ("CLUSTER_KEY_RING_FILE", ring.to_str().unwrap()),
            ("SERVER_CLIENTS", "orders-api=dev-api"),
            ("SERVER_FOLLOWERS", "orders-api=dev-api,dev-api,stock-api"),
            ("SERVER_FOLLOWERS_MAY_SIGN_OUT", "orders-api"),
            ("ISSUERS_0_CLAIMS", "client=/cid"),
        ])
        .await;
        let secret = setup.mesh.follower_secret("orders-api");
        Self { setup, secret }
    }

    async fn get(&self, path: &str, name: &str, secret: &str) -> Response<Body> {
        let basic = format!("Basic {}", STANDARD.encode(format!("{name}:{secret}")));
        let headers = [("Authorization", basic.as_str())];
        call(&self.setup.forward, "GET", path, &headers, "").await
    }

    async fn post(&self, path: &str, name: &str, body: &str) -> (u16, Value) {
        let secret = self.setup.mesh.follower_secret(name);
        let basic = format!("Basic {}", STANDARD.encode(format!("{name}:{secret}")));
        let response = call(&self.setup.forward, "POST", path, &[("Authorization", &basic)], body).await;
        assert_eq!(header(&response, "Cache-Control"), "no-store");
        (response.status().as_u16(), json_body(response).await)
    }

    async fn verify(&self, body: Value) -> Value {
        let (status, body) = self.post("/follow/verify", "orders-api", &body.to_string()).await;
        assert_eq!(status, 200, "{body}");
        body
    }

    async fn sign_out(&self, body: Value) -> (u16, Value) {
        self.post("/follow/sign-out", "orders-api", &body.to_string()).await
    }

    async fn follow(&self) -> EventStream {
        let response = self.get("/follow?v=1", "orders-api", &self.secret).await;
        assert_eq!(response.status(), 200);
        assert_eq!(header(&response, "Content-Type"), "text/event-stream");
        assert_eq!(header(&response, "Cache-Control"), "no-store");
        EventStream(response.into_body().into_data_stream())
    }
}

struct EventStream(BodyDataStream);

impl EventStream {
    async fn next(&mut self) -> Option<Value> {
        let bytes = self.0.next().await?.unwrap();
        let text = std::str::from_utf8(&bytes).unwrap();
        let data = text.strip_prefix("data: ").unwrap().strip_suffix("\n\n").unwrap();
        Some(serde_json::from_str(data).unwrap())
    }

    /// All messages up to the next lease, which is the last one.
    async fn until_lease(&mut self) -> Vec<Value> {
        let mut all = Vec::new();
        loop {
            all.push(self.next().await.unwrap());
            if all.last().unwrap().get("until").is_some() {
                return all;
            }
        }
    }
}

#[tokio::test]
async fn a_follower_is_listed_while_its_stream_is_open() {
    let fixture = FollowFixture::new().await;
    let names = async || {
        let listed = fixture.setup.get("/v1/followers").await.1;
        let followers = listed["followers"].as_array().unwrap().iter();
        followers.map(|follower| follower["name"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(fixture.get("/follow?v=1", "stock-api", "wrong").await.status(), 401);
    let streams = [fixture.follow().await, fixture.follow().await];
    assert_eq!(names().await, ["orders-api", "orders-api"]);
    drop(streams);
    let closing = async {
        while !names().await.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let result = tokio::time::timeout(std::time::Duration::from_secs(30), closing).await;
    result.expect("closed streams leave the list");
}

fn revocations(messages: &[Value]) -> Vec<&Value> {
    let lists = messages.iter().filter_map(|message| message["marks"].as_array());
    lists.flatten().collect()
}

#[tokio::test]
async fn only_followers_with_their_secret_get_the_stream() {
    let fixture = FollowFixture::new().await;
    let client = fixture.setup.mesh.client_secret("orders-api");
    for (path, name, secret, status) in [
        ("/follow?v=1", "orders-api", &*fixture.secret, 200),
        ("/follow?v=1", "orders-api", &client, 401),
        ("/follow?v=1", "orders-api", "", 401),
        ("/follow?v=1", "stock-api", &fixture.secret, 401),
        ("/follow?v=1", "unknown", &fixture.secret, 401),
        ("/follow", "orders-api", &fixture.secret, 400),
        ("/follow?v=2", "orders-api", &fixture.secret, 400),
    ] {
        let response = fixture.get(path, name, secret).await;
        assert_eq!(response.status(), status, "{path} {name}");
        assert_eq!(header(&response, "WWW-Authenticate").is_empty(), status != 401);
    }
    // A follower is not an OAuth client.
    let secret = fixture.setup.mesh.follower_secret("stock-api");
    let body = format!("token=x&client_id=stock-api&client_secret={secret}");
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let response = call(&fixture.setup.forward, "POST", "/introspect", &form, &body).await;
    assert_eq!(response.status(), 401);
    let without = TestServer::new(&[]).await;
    let response = call(&without.forward, "GET", "/follow?v=1", &[], "").await;
    assert_eq!(response.status(), 404);
    assert!(text_body(response).await.contains("server.followers"));
}

/// Anyone with the follower secret can compute hashed names, as SECURITY.md says.
#[tokio::test]
async fn a_follower_can_test_whether_a_user_was_signed_out() {
    let fixture = FollowFixture::new().await;
    fixture.setup.mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    let messages = fixture.follow().await.until_lease().await;
    let key = URL_SAFE_NO_PAD.decode(messages[0]["key"].as_str().unwrap()).unwrap();
    let names: Vec<String> = ["alice", "bob"]
        .map(|guess| {
            let parts = [&[4][..], ISSUER.as_bytes(), guess.as_bytes()];
            let framed = parts
                .map(|part| [&(part.len() as u64).to_be_bytes(), part].concat())
                .concat();
            let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), &framed);
            URL_SAFE_NO_PAD.encode(&mac.as_ref()[..16])
        })
        .into();
    let revocations: Vec<&str> = revocations(&messages)
        .iter()
        .map(|revocation| revocation[0].as_str().unwrap())
        .collect();
    assert_eq!(revocations, [&names[0]]);
}

#[tokio::test]
async fn lease_follows_all_revocations_and_updates_arrive_immediately() {
    let fixture = FollowFixture::new().await;
    let mesh = &fixture.setup.mesh;
    let subjects = (0..1200).map(|n| Subject::new(ISSUER, format!("user{n}")));
    for part in subjects.collect::<Vec<_>>().chunks(1000) {
        mesh.revoke_all(part.to_vec()).await.unwrap();
    }
    let mut stream = fixture.follow().await;
    let first = stream.until_lease().await;
    assert_eq!(revocations(&first).len(), 1200);
    assert_eq!(first[0]["key"].as_str().unwrap().len(), 43);
    let issuer = "http\\:\\/\\/127\\.0\\.0\\.1\\:1";
    assert_eq!(first[0]["issuers"], json!([[issuer, [[5, "/cid"]]]]));
    assert!(first[0]["past"].as_u64().unwrap().is_multiple_of(3600));
    let until = first.last().unwrap()["until"].as_u64().unwrap();
    assert!((1..=3000 + 60_000).contains(&until), "{until}");
    assert!(
        first.iter().any(|message| message["lifetimes"] == json!([[0, 86_400]])),
        "{first:?}"
    );

    mesh.revoke(Subject::new(ISSUER, "ann").only(Claim::new(ISSUER, "/org", "acme")))
        .await
        .unwrap();
    mesh.revoke(Subject::new(ISSUER, "ann"))
        .except_session("s1")
        .await
        .unwrap();
    mesh.revoke(Session::new(ISSUER, "s2")).await.unwrap();
    let mut updates = Vec::new();
    while revocations(&updates).len() < 3 {
        updates.extend(stream.until_lease().await);
    }
    let conditions: Vec<String> = revocations(&updates)
        .iter()
        .map(|revocation| revocation[3].as_str().unwrap_or("").chars().take(1).collect())
        .collect();
    assert_eq!(conditions, ["+", "-", ""]);
    assert!(
        updates.iter().any(|message| message["claims"] == json!(["/org"])),
        "{updates:?}"
    );

    mesh.begin_shutdown();
    while stream.next().await.is_some() {}
    let response = fixture.get("/follow?v=1", "orders-api", &fixture.secret).await;
    assert_eq!(response.status(), 503);
}

#[tokio::test]
async fn the_names_of_a_verified_token_are_those_of_the_stream() {
    let fixture = FollowFixture::new().await;
    let token = fixture.setup.token("alice", "read write");
    let plain = fixture.verify(json!({ "token": token, "a_later_field": 1 })).await;
    assert_eq!((&plain["active"], &plain["stale"]), (&json!(true), &json!(false)));
    assert_eq!(
        (&plain["claims"]["scope"], &plain["iat"]),
        (&json!("read write"), &plain["claims"]["iat"])
    );
    assert!(
        plain["claims"]["exp"].as_u64() > Some(crate::serve::tests::now() + 61),
        "{plain}"
    );
    let with_claim = fixture
        .verify(json!({ "token": token, "claim_pointers": ["/aud"] }))
        .await;

    let mesh = &fixture.setup.mesh;
    mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    mesh.revoke(Claim::new(ISSUER, "/aud", "dev-api")).await.unwrap();
    let messages = fixture.follow().await.until_lease().await;
    assert_eq!(plain["key"], messages[0]["key"]);
    let matches = |response: &Value| {
        let names = response["names"].as_array().unwrap();
        revocations(&messages)
            .iter()
            .filter(|revocation| names.contains(&revocation[0]))
            .count()
    };
    assert_eq!((matches(&plain), matches(&with_claim)), (1, 2));
    let revoked = fixture.verify(json!({ "token": token })).await;
    assert_eq!(
        (&revoked["active"], &revoked["reason"]),
        (&json!(false), &json!("revoked"))
    );
}

#[tokio::test]
async fn tokens_for_other_audiences_and_bound_tokens_are_invalid() {
    let fixture = FollowFixture::new().await;
    let elsewhere = fixture.setup.issue(&DevClaims {
        aud: "another-api".into(),
        ..DevClaims::default()
    });
    assert_eq!(
        fixture.verify(json!({ "token": elsewhere })).await["reason"],
        "wrong_audience"
    );
    let (status, refusal) = fixture.sign_out(json!({ "token": elsewhere })).await;
    assert_eq!(status, 400, "{refusal}");

    let binding = json!({ "jkt": URL_SAFE_NO_PAD.encode([7; 32]) });
    let bound = fixture.setup.issue(&DevClaims {
        more: [("cnf".to_owned(), binding)].into_iter().collect(),
        ..DevClaims::default()
    });
    let response = fixture.verify(json!({ "token": bound })).await;
    assert!(
        response["description"].as_str().unwrap().contains("forward auth"),
        "{response}"
    );
    assert_eq!(fixture.sign_out(json!({ "token": bound })).await.0, 200);
}

#[tokio::test]
async fn a_rejected_request_of_a_follower_names_its_cause() {
    let fixture = FollowFixture::new().await;
    let verify = "/follow/verify";
    let sign_out = "/follow/sign-out";
    let too_large = json!({ "token": "x".repeat(1 << 20) }).to_string();
    let many_pointers = json!({ "token": "x", "claim_pointers": vec!["/a"; 1025] }).to_string();
    let reserved_name = r#"{"claims":{"a":{"$serde_json::private::RawValue":"1"}}}"#;
    for (path, name, body, expected_status, cause) in [
        (verify, "unknown", "{}", 401, "--follower"),
        (verify, "stock-api", "{}", 403, "stock-api=AUDIENCE"),
        (verify, "orders-api", "token=x", 400, "not valid JSON"),
        (verify, "orders-api", "{}", 400, "missing"),
        (verify, "orders-api", &too_large, 400, "1 MiB"),
        (verify, "orders-api", &many_pointers, 400, "1,024"),
        ("/follow/sign-out/user", "orders-api", reserved_name, 400, "reserved"),
        (sign_out, "unknown", "{}", 401, "--follower"),
        (
            sign_out,
            "dev-api",
            r#"{"subject":"alice"}"#,
            403,
            "followers_may_sign_out",
        ),
        (sign_out, "orders-api", "{}", 400, "exactly one"),
        (
            sign_out,
            "orders-api",
            r#"{"subject":"alice","session":"s"}"#,
            400,
            "exactly one",
        ),
        (sign_out, "orders-api", r#"{"whole_issuer":true}"#, 400, "unknown field"),
        (
            sign_out,
            "orders-api",
            r#"{"subject":"alice","by":"admin"}"#,
            400,
            "unknown field",
        ),
        (
            sign_out,
            "orders-api",
            r#"{"subject":"alice","issuer":"https://other.test"}"#,
            403,
            "`issuer`",
        ),
    ] {
        let (status, response) = fixture.post(path, name, body).await;
        assert_eq!(status, expected_status, "{path} {name} {cause}: {response}");
        assert!(
            response["error_description"].as_str().unwrap().contains(cause),
            "{response}"
        );
    }
    assert!(revocations(&fixture.follow().await.until_lease().await).is_empty());
}

#[tokio::test]
async fn a_sign_out_returns_its_revocations_and_names_the_follower() {
    let fixture = FollowFixture::new().await;
    let token = fixture.setup.token("alice", "");
    let (status, response) = fixture.sign_out(json!({ "subject": "alice", "why": "left" })).await;
    assert_eq!((status, &response["receipt"]["state"]), (200, &json!("committed")));
    assert_eq!(fixture.setup.code(Some(&token), &[]).await, 401);
    let messages = fixture.follow().await.until_lease().await;
    assert_eq!(
        (&response["marks"], &response["key"]),
        (&json!(revocations(&messages)), &messages[0]["key"])
    );
    let listed = fixture
        .setup
        .mesh
        .revocations(authmesh_core::RevocationQuery::default())
        .revocations()
        .to_vec();
    assert_eq!((&*listed[0].by, &*listed[0].why), ("follower orders-api", "left"));

    // A token that is already revoked can be signed out again, as a retry does.
    let (status, response) = fixture.sign_out(json!({ "token": token })).await;
    assert_eq!(
        (status, response["marks"].as_array().unwrap().len()),
        (200, 2),
        "{response}"
    );
}
