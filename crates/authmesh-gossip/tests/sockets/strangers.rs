//! Traffic from strangers.

use std::sync::Arc;
use std::time::Duration;

use authmesh_conformance::gossip::GossipMember;
use authmesh_core::ports::GossipEvent;
use authmesh_gossip::SwimGossip;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{sleep, timeout};

use super::{address, config};

async fn two() -> (GossipMember, GossipMember) {
    let a = address();
    let b = address();
    let open = async |at| {
        let gossip = SwimGossip::new(config(at, &[a])).unwrap();
        GossipMember::open(Arc::new(gossip), "node", "two").await
    };
    let mut first = open(a).await;
    let mut second = open(b).await;
    first.company(1).await;
    second.company(1).await;
    (first, second)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn flood_gets_no_response_and_disturbs_no_member() {
    let (a, mut b) = two().await;
    let to = b.gossip.address().unwrap();
    let stranger = UdpSocket::bind(address()).await.unwrap();
    for round in 0..20_u8 {
        for length in [0, 1, 133, 134, 500, 1400, 1401, 9000] {
            for _ in 0..10 {
                // It does not matter if some are lost.
                let _ = stranger.try_send_to(&vec![round; length], to);
            }
        }
        a.gossip.broadcast(vec![round; 30]);
        let wanted = |event: &GossipEvent| matches!(event, GossipEvent::Item(item) if *item == [round; 30]);
        b.until("the item", wanted).await;
    }
    let answered = timeout(Duration::from_millis(200), stranger.recv_from(&mut [0; 2000])).await;
    assert!(answered.is_err(), "{answered:?}");
    let counts = b.gossip.counts();
    assert!(counts.limited > 1000, "{counts:?}");
    assert!(counts.decryption_failures < 100, "{counts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn half_open_streams_end_and_disturb_no_member() {
    let (mut a, mut b) = two().await;
    let to = b.gossip.address().unwrap();
    let ip = address();
    let mut open = Vec::new();
    for _ in 0..12 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((ip.ip(), 0).into()).unwrap();
        let mut stream = socket.connect(to).await.unwrap();
        let _ = stream.write_all(&[0, 0]).await;
        open.push(stream);
    }
    let member = a.company(1).await.into_iter().next().unwrap();
    let requester = Arc::clone(&a.gossip);
    let response = b.during(requester.pull(&member, vec![1, 2])).await;
    assert_eq!(response, Ok(vec![2, 1]));
    // The node accepts eight of them, and closes them after two seconds. It refuses the other four.
    let ends = async {
        for stream in &mut open {
            // The node's nonce, then the end of the stream, or a reset if it left bytes unread.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    };
    timeout(Duration::from_secs(4), ends)
        .await
        .expect("the node closes all of them");
    // The node closes a stream before it counts it.
    let counted = async {
        while b.gossip.counts().limited < 12 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(4), counted)
        .await
        .expect("all twelve are counted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn dropping_the_event_stream_frees_the_port() {
    let (a, b) = two().await;
    let at = b.gossip.address().unwrap();
    let gossip = Arc::clone(&b.gossip);
    drop(b);
    let free = async {
        while UdpSocket::bind(at).await.is_err() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(5), free)
        .await
        .expect("the socket is closed when the stream is dropped");
    drop((a, gossip));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn errors_for_invalid_settings_say_what_to_do() {
    let refused = |change: &dyn Fn(&mut authmesh_gossip::GossipConfig)| {
        let mut config = config(address(), &[]);
        change(&mut config);
        SwimGossip::new(config).unwrap_err().to_string()
    };
    for seed in [
        "nowhere",
        ":7946",
        "host:",
        "host:0",
        "http://host:1",
        "0.0.0.0:7946",
        "",
    ] {
        let error = refused(&|config| config.seeds = vec![seed.into()]);
        assert!(error.contains("host:port"), "{seed}: {error}");
    }
    let error = refused(&|config| config.advertise = Some(([0, 0, 0, 0], 1).into()));
    assert!(error.contains("set a reachable address"), "{error}");
    let error = refused(&|config| config.advertise = Some(([0, 0, 0, 0, 0, 0, 0, 1], 1).into()));
    assert!(error.contains("two IPv4 or two IPv6"), "{error}");
    let error = refused(&|config| config.probe_rtt = config.probe_period);
    assert!(error.contains("gossip.probe_rtt"), "{error}");
    assert!(error.contains("less than"), "{error}");
    for seed in [
        "authmesh.prod.svc:7946",
        "10.0.0.7:7946",
        "[2001:db8::1]:7946",
        "localhost:1",
    ] {
        let mut config = config(address(), &[]);
        config.seeds = vec![seed.into()];
        assert_eq!(config.check(), Ok(()), "{seed}");
    }
}
