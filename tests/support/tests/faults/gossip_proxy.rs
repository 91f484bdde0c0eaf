//! Tests the proxy between nodes with real sockets.

use std::time::Duration;

use authmesh_test_support::gossip_proxy::{GossipProxy, MAX_CAPTURED, ProxiedNode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(10);

struct TestNode {
    node: ProxiedNode,
    socket: UdpSocket,
}

impl TestNode {
    async fn join(gossip_proxy: &GossipProxy) -> Self {
        let node = gossip_proxy.join();
        let socket = UdpSocket::bind(node.bind).await.unwrap();
        Self { node, socket }
    }

    async fn send(&self, word: &str, to: &Self) {
        self.socket.send_to(word.as_bytes(), to.node.advertise).await.unwrap();
    }

    /// Expects these datagrams with the advertised address of `from`.
    async fn expect(&self, words: &[&str], from: &Self) {
        let mut buffer = [0; 64];
        for word in words {
            let received = timeout(TIMEOUT, self.socket.recv_from(&mut buffer)).await;
            let (length, source) = received.expect("nothing has arrived").unwrap();
            let text = std::str::from_utf8(&buffer[..length]).unwrap();
            assert_eq!((text, source), (*word, from.node.advertise));
        }
    }
}

#[tokio::test]
async fn datagrams_are_duplicated_and_reordered_until_the_faults_end() {
    let gossip_proxy = GossipProxy::new(1);
    let a = TestNode::join(&gossip_proxy).await;
    let b = TestNode::join(&gossip_proxy).await;
    let link = gossip_proxy.one_way(a.node, b.node);
    link.duplicate(1.0);
    a.send("again", &b).await;
    b.expect(&["again", "again"], &a).await;
    b.send("once", &a).await;
    b.send("over", &a).await;
    a.expect(&["once", "over"], &b).await;

    link.heal().reorder(1.0);
    for word in ["1", "2", "3", "4"] {
        a.send(word, &b).await;
    }
    b.expect(&["2", "1", "4", "3"], &a).await;
    let counts = gossip_proxy.all_links().counts();
    assert_eq!((counts.duplicated, counts.reordered), (1, 2));

    link.heal().jitter(Duration::from_millis(200));
    let sent: Vec<String> = (10..40).map(|number| number.to_string()).collect();
    for word in &sent {
        a.send(word, &b).await;
    }
    let mut received = Vec::new();
    for _ in &sent {
        let mut buffer = [0; 2];
        timeout(TIMEOUT, b.socket.recv(&mut buffer)).await.unwrap().unwrap();
        received.push(String::from_utf8(buffer.to_vec()).unwrap());
    }
    assert_ne!(received, sent, "jitter must change the order");
    received.sort();
    assert_eq!(received, sent);
}

#[tokio::test]
async fn datagrams_can_be_recorded_and_injected() {
    let gossip_proxy = GossipProxy::new(1);
    let a = TestNode::join(&gossip_proxy).await;
    let b = TestNode::join(&gossip_proxy).await;
    let link = gossip_proxy.one_way(a.node, b.node);
    a.send("not recorded", &b).await;
    b.expect(&["not recorded"], &a).await;
    link.capture();
    b.send("the other link", &a).await;
    a.expect(&["the other link"], &b).await;
    for number in 0..MAX_CAPTURED + 3 {
        a.send(&number.to_string(), &b).await;
        b.expect(&[&number.to_string()], &a).await;
    }
    let recorded = link.captured();
    assert_eq!(recorded.len(), MAX_CAPTURED, "the number must be limited");
    assert_eq!(recorded[0], b"3", "the oldest datagrams must be deleted");
    link.inject(&recorded[0]).inject(b"forged");
    b.expect(&["3", "forged"], &a).await;
    assert_eq!(link.counts().injected, 2);
}

#[tokio::test]
async fn streams_come_from_the_advertised_address() {
    let gossip_proxy = GossipProxy::new(1);
    let a = gossip_proxy.join();
    let b = gossip_proxy.join();
    let listener = TcpListener::bind(b.bind).await.unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((a.bind.ip(), 0).into()).unwrap();
    let mut client = socket.connect(b.advertise).await.unwrap();
    let (mut server, source) = listener.accept().await.unwrap();
    assert_eq!(source.ip(), a.advertise.ip());
    client.write_all(b"question").await.unwrap();
    client.shutdown().await.unwrap();
    let mut text = String::new();
    server.read_to_string(&mut text).await.unwrap();
    server.write_all(b"answer").await.unwrap();
    drop(server);
    client.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "questionanswer");
}
