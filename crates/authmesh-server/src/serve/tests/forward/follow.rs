//! Tests the stream of revocations.

use authmesh::keyring::RingFile;
use authmesh::{Claim, Session, Subject};
use aws_lc_rs::hmac;
use axum::body::{Body, BodyDataStream};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::Response;
use serde_json::{Value, json};
use tokio_stream::StreamExt as _;

use crate::serve::tests::{ISSUER, World, call, header, text_body};

struct FollowFixture {
    world: World,
    secret: String,
}

impl FollowFixture {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ring = folder.path().join("ring");
        RingFile::generate().unwrap().create(&ring).unwrap();
        let world = World::new(&[
            ("CLUSTER_KEY_RING_FILE", ring.to_str().unwrap()),
            ("SERVER_CLIENTS", "orders-api=dev-api"),
            ("SERVER_FOLLOWERS", "orders-api,stock-api"),
            ("ISSUERS_0_CLAIMS", "client=/cid"),
        ])
        .await;
        let secret = world.mesh.follower_secret("orders-api");
        Self { world, secret }
    }

    async fn get(&self, path: &str, name: &str, secret: &str) -> Response<Body> {
        let basic = format!("Basic {}", STANDARD.encode(format!("{name}:{secret}")));
        let headers = [("Authorization", basic.as_str())];
        call(&self.world.forward, "GET", path, &headers, "").await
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
        let listed = fixture.world.get("/v1/followers").await.1;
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

fn marks(messages: &[Value]) -> Vec<&Value> {
    let lists = messages.iter().filter_map(|message| message["marks"].as_array());
    lists.flatten().collect()
}

#[tokio::test]
async fn only_followers_with_their_secret_get_the_stream() {
    let followed = FollowFixture::new().await;
    let client = followed.world.mesh.client_secret("orders-api");
    for (path, name, secret, status) in [
        ("/follow?v=1", "orders-api", &*followed.secret, 200),
        ("/follow?v=1", "orders-api", &client, 401),
        ("/follow?v=1", "orders-api", "", 401),
        ("/follow?v=1", "stock-api", &followed.secret, 401),
        ("/follow?v=1", "unknown", &followed.secret, 401),
        ("/follow", "orders-api", &followed.secret, 400),
        ("/follow?v=2", "orders-api", &followed.secret, 400),
    ] {
        let response = followed.get(path, name, secret).await;
        assert_eq!(response.status(), status, "{path} {name}");
        assert_eq!(header(&response, "WWW-Authenticate").is_empty(), status != 401);
    }
    // A follower may not ask about tokens.
    let secret = followed.world.mesh.follower_secret("stock-api");
    let body = format!("token=x&client_id=stock-api&client_secret={secret}");
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let response = call(&followed.world.forward, "POST", "/introspect", &form, &body).await;
    assert_eq!(response.status(), 401);
    let without = World::new(&[]).await;
    let response = call(&without.forward, "GET", "/follow?v=1", &[], "").await;
    assert_eq!(response.status(), 404);
    assert!(text_body(response).await.contains("server.followers"));
}

/// Anyone with the follower secret can compute hashed names, as SECURITY.md says.
#[tokio::test]
async fn a_follower_can_test_whether_a_user_was_signed_out() {
    let followed = FollowFixture::new().await;
    followed.world.mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    let messages = followed.follow().await.until_lease().await;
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
    let marks: Vec<&str> = marks(&messages).iter().map(|mark| mark[0].as_str().unwrap()).collect();
    assert_eq!(marks, [&names[0]]);
}

#[tokio::test]
async fn a_lease_comes_after_all_revocations_and_news_at_once() {
    let followed = FollowFixture::new().await;
    let mesh = &followed.world.mesh;
    let subjects = (0..1200).map(|n| Subject::new(ISSUER, format!("user{n}")));
    for part in subjects.collect::<Vec<_>>().chunks(1000) {
        mesh.revoke_all(part.to_vec()).await.unwrap();
    }
    let mut stream = followed.follow().await;
    let first = stream.until_lease().await;
    assert_eq!(marks(&first).len(), 1200);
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
    let mut news = Vec::new();
    while marks(&news).len() < 3 {
        news.extend(stream.until_lease().await);
    }
    let conditions: Vec<String> = marks(&news)
        .iter()
        .map(|mark| mark[3].as_str().unwrap_or("").chars().take(1).collect())
        .collect();
    assert_eq!(conditions, ["+", "-", ""]);
    assert!(
        news.iter().any(|message| message["claims"] == json!(["/org"])),
        "{news:?}"
    );

    mesh.begin_shutdown();
    while stream.next().await.is_some() {}
    let response = followed.get("/follow?v=1", "orders-api", &followed.secret).await;
    assert_eq!(response.status(), 503);
}
