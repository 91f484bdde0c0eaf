//! Counts the round trips to Redis that a receipt takes.

use std::net::SocketAddr;
use std::time::Duration;

use authmesh_test_support::authmesh::{Authmesh, NodeSettings};
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::idp_double::IdpDouble;
use authmesh_test_support::redis_server::RedisServer;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const ROUND: Duration = Duration::from_millis(50);

/// Starts a relay that holds back what Redis sends until the next round begins, so that each round trip takes at least
/// one round. Returns its URL and the number of the current round.
async fn relay_in_rounds(redis: SocketAddr) -> (String, watch::Receiver<u64>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let (rounds, round) = watch::channel(0);
    let clock = rounds.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(ROUND).await;
            clock.send_modify(|round| *round += 1);
        }
    });
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(redis).await.unwrap();
            client.set_nodelay(true).and(server.set_nodelay(true)).unwrap();
            let ((mut requests, mut to_client), (mut replies, mut to_server)) =
                (client.into_split(), server.into_split());
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
            let mut round = rounds.subscribe();
            tokio::spawn(async move {
                let mut held = Vec::new();
                loop {
                    tokio::select! {
                        biased;
                        Ok(()) = round.changed() => to_client.write_all(&std::mem::take(&mut held)).await?,
                        count = replies.read_buf(&mut held) => if count? == 0 { return std::io::Result::Ok(()) },
                    }
                }
            });
        }
    });
    (url, round)
}

/// A busy machine can only add rounds, so one receipt in two rounds shows that the protocol needs no more.
#[tokio::test(flavor = "multi_thread")]
async fn a_complete_receipt_takes_two_round_trips() {
    let (redis, idp) = (RedisServer::start(&[]).await, IdpDouble::start().await);
    let (url, mut round) = relay_in_rounds(redis.address()).await;
    let folder = tempfile::tempdir().unwrap();
    let (urls, ring, issuer) = ([url], key_ring(folder.path()), idp.issuer());
    let settings = |node| NodeSettings {
        node,
        redis: &urls,
        key_ring: ring.to_str().unwrap(),
        ..NodeSettings::default()
    };
    let start = |node| Authmesh::start_with_settings(&issuer, settings(node));
    let (origin, _other) = tokio::join!(start("a"), start("b"));
    eventually("a complete receipt takes two rounds", async || {
        round.mark_unchanged();
        round.changed().await.unwrap();
        let first = *round.borrow();
        let receipt = origin.revoke(&json!({ "subject": "alice" })).await;
        let rounds = *round.borrow() - first;
        receipt["missing"] == json!([]) && receipt["confirmed_by"][0]["node"] == "b" && rounds <= 2
    })
    .await;
}
