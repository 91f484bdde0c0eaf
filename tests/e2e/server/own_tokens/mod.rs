//! Tests an application that signs its own tokens with jsonwebtoken, at two nodes.

mod leaks;
mod service;

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, Mutex};

use authmesh_core::keyring;
use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::gossip_proxy::GossipProxy;
use authmesh_test_support::relay::{Chunk, Relay};
use authmesh_test_support::{eventually, now};
use jsonwebtoken::{EncodingKey, Header};
use reqwest::Method;
use serde_json::json;

use super::steps::{Load, expect_exit, wait_for_status};

/// HMAC replaces a key of over 64 bytes by its hash, so that hash would be a working key.
const SECRETS: [&str; 2] = [
    "old-5d41402abc4b2a76b9719d911017c592-7d793037a0760186574b0282f2f435e7",
    "new-e10adc3949ba59abbe56e057f20f883e-25d55ad283aa400af464c76d713c07ad",
];
const REASON: &str = "a reason that only decryption shows";

fn token(secret: &str, user: u32) -> String {
    let claims = json!({"token_type": "access", "user_id": user, "iat": now(), "exp": now() + 600});
    sign_claims(secret, &claims)
}

fn sign_claims(secret: &str, claims: &serde_json::Value) -> String {
    let key = EncodingKey::from_secret(secret.as_bytes()).unwrap();
    jsonwebtoken::encode(&Header::default(), claims, &key).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_is_replaced_under_traffic_and_never_leaves_its_node() {
    let cluster = Cluster::start().await;
    let redis_traffic = Arc::new(Mutex::new(BTreeMap::<_, Vec<u8>>::new()));
    let recorded = Arc::clone(&redis_traffic);
    let relay = Relay::filtered(cluster.redis.address(), move |chunk: &mut Chunk| {
        let stream = (chunk.connection, format!("{:?}", chunk.direction));
        recorded.lock().unwrap().entry(stream).or_default().extend(&chunk.bytes);
    })
    .await;
    let proxy = GossipProxy::new(1);
    let sites = [("a", proxy.join()), ("b", proxy.join())];
    proxy.all_links().capture();
    let path = |node: &str, file: &str| cluster.folder().join(format!("{node}-{file}"));
    let mut nodes = Vec::new();
    for (name, site) in sites {
        fs::write(path(name, "old"), format!("{}\n", SECRETS[0])).unwrap();
        let sections = format!(
            "[gossip]\nbind = \"{}\"\nadvertise = \"{}\"\n[revocations]\nsnapshot = {:?}\n\
             [[issuers]]\nurl = \"orders\"\naudience = \"orders-api\"\nclaims = [\"subject=/user_id\"]\n\
             claim_rules = [\"/token_type=access\"]\n[issuers.own]\nsecret_files = {:?}\nomits = [\"iss\", \"aud\"]\n",
            site.bind,
            site.advertise,
            path(name, "snapshot"),
            [path(name, "old"), path(name, "new")],
        );
        let node = cluster.node(name).redis(&[relay.url("redis")]).log_level("debug");
        nodes.push(
            node.server("followers = [\"orders-api\"]\n")
                .sections(&sections)
                .start()
                .await,
        );
    }
    let [old_token, new_token] = SECRETS.map(|secret| token(secret, 41));
    let start_load = |token: &str| {
        let request = |node: &Authmesh| {
            http()
                .get(format!("http://{}/verify", node.address()))
                .header("x-forwarded-uri", "/")
                .bearer_auth(token)
        };
        nodes.iter().map(|node| Load::start(request(node))).collect::<Vec<_>>()
    };

    let old_load = start_load(&old_token);
    for (node, (name, _)) in nodes.iter().zip(sites) {
        fs::write(path(name, "new"), SECRETS[1]).unwrap();
        node.reload();
        wait_for_status(node, &new_token, 200, "the new secret is trusted").await;
    }
    let new_load = start_load(&new_token);
    for load in old_load {
        load.finish().await;
    }
    for (node, (name, _)) in nodes.iter().zip(sites) {
        fs::remove_file(path(name, "old")).unwrap();
        node.reload();
        wait_for_status(node, &old_token, 401, "the old secret is removed").await;
    }
    for load in new_load {
        load.finish().await;
    }

    eventually("the nodes gossip", async || {
        nodes[0].admin_json("/v1/stats").await["gossip"]["up"] == 1
    })
    .await;
    let mut responses = collect_responses(&cluster, &nodes[1], &new_token).await;
    let receipt = nodes[0]
        .revoke(&json!({"issuer": "orders", "subject": "41", "why": REASON}))
        .await;
    wait_for_status(&nodes[1], &new_token, 401, "the user is signed out").await;
    responses += &format!("{receipt}{}", collect_responses(&cluster, &nodes[0], &new_token).await);
    let mut logs = String::new();
    for node in &mut nodes {
        node.stop().await;
        logs += &node.process().log();
    }
    let redis = redis_traffic.lock().unwrap().values().cloned().collect();
    let snapshots = sites
        .map(|(name, _)| fs::read(path(name, "snapshot")).unwrap())
        .to_vec();
    let ring = keyring::load(cluster.key_ring()).unwrap();
    for (place, parts) in [
        ("Redis", redis),
        ("gossip", proxy.all_links().captured()),
        ("snapshots", snapshots),
        ("logs", vec![logs.into_bytes()]),
        ("APIs", vec![responses.into_bytes()]),
    ] {
        let bytes: Vec<u8> = parts
            .iter()
            .flat_map(|part| leaks::with_plaintexts(part, &ring))
            .collect();
        assert!(
            leaks::contains_any(&bytes, &[REASON.into()]),
            "the search cannot read {place}"
        );
        assert!(
            !leaks::contains_any(&bytes, &SECRETS.map(leaks::forms).concat()),
            "{place}"
        );
    }
}

/// What the admin API, the follower API, forward auth and the commands say.
async fn collect_responses(cluster: &Cluster, node: &Authmesh, token: &str) -> String {
    let mut responses = vec![
        node.verify(token).await,
        node.get("/metrics").await,
        node.get("/readyz").await,
    ];
    let api = node.admin_json("/openapi.json").await;
    for (path, _) in api["paths"]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(_, methods)| methods["get"].is_object())
    {
        responses.push(node.admin(Method::GET, path, None).await);
    }
    responses.push(node.admin(Method::GET, "/v1/keys?issuer=orders", None).await);
    for (path, body) in [
        ("/v1/explain", json!({"token": token})),
        ("/v1/keys/refresh", json!({})),
        ("/v1/observations", json!({})),
    ] {
        responses.push(node.admin(Method::POST, path, Some(&body)).await);
    }
    let ring = keyring::load(cluster.key_ring()).unwrap();
    let follow = |method, path: &str| {
        let request = http().request(method, format!("http://{}/follow{path}", node.address()));
        request.basic_auth(
            "orders-api",
            Some(keyring::follower_secret(&ring, "authmesh", "orders-api")),
        )
    };
    for path in ["/verify", "/verify/refresh"] {
        let response = send(follow(Method::POST, path).body(json!({"token": token}).to_string())).await;
        response.expect(200, path);
        responses.push(response);
    }
    let mut text = format!("{responses:?}");
    let mut stream = follow(Method::GET, "?v=1").send().await.unwrap();
    while !text.contains("\"until\":") {
        text += &String::from_utf8_lossy(&stream.chunk().await.unwrap().unwrap());
    }
    text + &expect_exit(node, 0, &["config", "print"]) + &format!("{:?}", node.command(&["doctor"]))
}
