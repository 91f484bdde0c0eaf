//! Fake cluster nodes: one that is cut off, and one with endless redirections.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use authmesh_core::ports::{Log, PortError};
use authmesh_redis::{RedisAdapter, RedisConfig};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{eventually, invalidation, patient, soon};

const INFO: &str =
    "redis_version:7.0.15\r\nrole:master\r\nmaxmemory_policy:noeviction\r\ncluster_enabled:1\r\nconnected_slaves:0";

type Replies = Arc<dyn Fn(&[String]) -> String + Send + Sync>;

/// Serves the Redis protocol, with replies from `reply`.
async fn serve_fake(listener: TcpListener, reply: impl Fn(&[String]) -> String + Send + Sync + 'static) {
    let reply: Replies = Arc::new(reply);
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(serve(client, Arc::clone(&reply)));
    }
}

async fn serve(client: TcpStream, reply: Replies) -> std::io::Result<()> {
    let mut client = BufReader::new(client);
    loop {
        let count = read_length(&mut client).await?;
        let mut words = Vec::new();
        for _ in 0..count {
            let mut word = vec![0; read_length(&mut client).await? + 2];
            client.read_exact(&mut word).await?;
            word.truncate(word.len() - 2);
            words.push(String::from_utf8_lossy(&word).into_owned());
        }
        let response = match (words[0].as_str(), words.get(1).map(String::as_str)) {
            ("HELLO", _) => "%1\r\n$5\r\nproto\r\n:3\r\n".to_owned(),
            ("CLIENT", _) => "+OK\r\n".to_owned(),
            ("INFO", _) => bulk_string(INFO),
            ("EVAL" | "EVALSHA", _) if words[3].ends_with(":m") => ":1\r\n".to_owned(),
            _ => reply(&words),
        };
        match response.as_str() {
            HANG_UP => return Ok(()),
            SILENCE => return std::future::pending().await,
            response => client.get_mut().write_all(response.as_bytes()).await?,
        }
    }
}

/// Instead of a reply: closes the connection.
pub(super) const HANG_UP: &str = "hang up";
/// Instead of a reply: never answers on this connection again.
pub(super) const SILENCE: &str = "silence";

/// The only node of a cluster. It counts the commands.
pub(super) struct FakeNode {
    address: SocketAddr,
    received: Arc<Mutex<Vec<String>>>,
}

impl FakeNode {
    /// `reply` also gets how often the command was sent before.
    pub(super) async fn start(reply: impl Fn(&[String], usize) -> String + Send + Sync + 'static) -> Self {
        let (listener, address) = listener().await;
        let received: Arc<Mutex<Vec<String>>> = Arc::default();
        let all = Arc::clone(&received);
        tokio::spawn(serve_fake(listener, move |words| match words[1].as_str() {
            "SLOTS" => slots(address),
            "INFO" => bulk_string("cluster_state:ok\r\n"),
            _ => {
                let mut all = all.lock().unwrap();
                let before = all.iter().filter(|name| **name == words[0]).count();
                all.push(words[0].clone());
                reply(words, before)
            }
        }));
        Self { address, received }
    }

    pub(super) fn config(&self) -> RedisConfig {
        patient(RedisConfig::new(&format!("redis://{}", self.address)).unwrap())
    }

    pub(super) fn command_count(&self, command: &str) -> usize {
        self.received
            .lock()
            .unwrap()
            .iter()
            .filter(|name| *name == command)
            .count()
    }
}

/// Reads a length: `*3` or `$5`, and the end of the line.
async fn read_length(client: &mut BufReader<TcpStream>) -> std::io::Result<usize> {
    let mut line = String::new();
    if client.read_line(&mut line).await? == 0 {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line[1..].trim_end().parse().expect("a length"))
}

fn bulk_string(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn slots(at: SocketAddr) -> String {
    let host = bulk_string(&at.ip().to_string());
    format!(
        "*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n{host}:{}\r\n{}",
        at.port(),
        bulk_string("id")
    )
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn adapter(seeds: &[SocketAddr]) -> RedisAdapter {
    let url = |address: &SocketAddr| format!("redis://{address}");
    let config = patient(RedisConfig::new(&url(&seeds[0])).unwrap());
    RedisAdapter::lazy(config.seeds(seeds[1..].iter().map(url)).unwrap()).unwrap()
}

/// A primary that was replaced while it was cut off still claims its slots, and answers fastest.
#[tokio::test]
async fn the_slot_map_of_a_node_that_is_cut_off_is_not_used() {
    let (cut, cut_at) = listener().await;
    let (healthy, healthy_at) = listener().await;
    tokio::spawn(serve_fake(cut, move |words| match words[1].as_str() {
        "SLOTS" => slots(cut_at),
        "INFO" => bulk_string("cluster_state:fail\r\n"),
        _ => "-CLUSTERDOWN The cluster is down\r\n".to_owned(),
    }));
    tokio::spawn(serve_fake(healthy, move |words| match words[1].as_str() {
        "SLOTS" => slots(healthy_at),
        "INFO" => bulk_string("cluster_state:ok\r\n"),
        _ if words[0] == "EVAL" => ":1\r\n".to_owned(),
        _ => "*0\r\n".to_owned(),
    }));
    for seeds in [[cut_at, healthy_at], [healthy_at, cut_at]] {
        let adapter = adapter(&seeds);
        let heads = soon("heads", adapter.heads()).await;
        assert!(heads.is_ok(), "{heads:?}");
    }
    // If there is no other node, the adapter uses it and reports its error.
    let alone = adapter(&[cut_at]);
    let heads = soon("an answer", alone.heads()).await;
    assert!(
        matches!(&heads, Err(PortError::Unavailable(text)) if text.contains("CLUSTERDOWN")),
        "{heads:?}"
    );
}

/// The server redirects every read and answers every commit with TRYAGAIN.
#[tokio::test]
async fn bounded_everything_redirections_end() {
    let (listener, at) = listener().await;
    let received = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&received);
    tokio::spawn(serve_fake(listener, move |words| {
        match (words[0].as_str(), words[1].as_str()) {
            ("CLUSTER", "SLOTS") => slots(at),
            ("CLUSTER", _) => bulk_string("cluster_state:ok\r\n"),
            ("EVAL", _) => format!("-MOVED 115 {at}\r\n"),
            ("XREVRANGE", _) => {
                count.fetch_add(1, Ordering::Relaxed);
                format!("-MOVED 115 {at}\r\n")
            }
            _ => "-TRYAGAIN Multiple keys request during rehashing of slot\r\n".to_owned(),
        }
    }));
    let adapter = adapter(&[at]);
    let heads = soon("an answer", adapter.heads()).await;
    assert!(matches!(heads, Err(PortError::Unavailable(_))), "{heads:?}");
    let sent = received.load(Ordering::Relaxed);
    assert!(sent <= 64 * 5, "{sent} requests for 64 heads");
    let committed = soon("an answer", adapter.commit(invalidation(1))).await;
    assert!(matches!(committed, Err(PortError::Unavailable(_))), "{committed:?}");
    // The connection still works.
    eventually("it is answered again", async || {
        matches!(adapter.heads().await, Err(PortError::Unavailable(_)))
    })
    .await;
}
