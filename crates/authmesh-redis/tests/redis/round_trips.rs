//! How many round trips to Redis a receipt takes.

use std::net::SocketAddr;
use std::time::Duration;

use authmesh::Subject;
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_testkit::{ISSUER, TestIssuer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::fixture::eventually;
use crate::nodes::node;
use crate::server::Server;

const ROUND: Duration = Duration::from_millis(30);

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
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_receipt_takes_two_round_trips() {
    let (server, issuer) = (Server::start().await, TestIssuer::new());
    let (url, mut round) = relay_in_rounds(server.address()).await;
    let adapter = || RedisAdapter::lazy(RedisConfig::new(&url).unwrap()).unwrap();
    let (origin, _other) = (node("a", adapter(), &issuer).await, node("b", adapter(), &issuer).await);
    eventually("a complete receipt takes two rounds", async || {
        round.mark_unchanged();
        round.changed().await.unwrap();
        let first = *round.borrow();
        let receipt = origin.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
        receipt.missing.is_empty() && receipt.confirmed_by.len() == 1 && *round.borrow() - first <= 2
    })
    .await;
}
