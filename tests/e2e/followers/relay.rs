//! A load balancer in front of nodes, which can hold their streams back.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const MAX_BUFFERED_CHUNKS: usize = 1024;

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    delay: Arc<AtomicU64>,
}

impl Relay {
    /// Takes turns between the nodes, and skips those that refuse a connection.
    pub(super) async fn start(nodes: Vec<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, delay) = (listener.local_addr().unwrap(), Arc::new(AtomicU64::new(0)));
        let (next, shared) = (AtomicUsize::new(0), Arc::clone(&delay));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                for _ in &nodes {
                    let node = nodes[next.fetch_add(1, Ordering::Relaxed) % nodes.len()];
                    if let Ok(node) = TcpStream::connect(node).await {
                        tokio::spawn(connect(client, node, Arc::clone(&shared)));
                        break;
                    }
                }
            }
        });
        Self { address, delay }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Holds back what nodes send from now on for so long, except on connections for POST requests.
    pub(super) fn delay(&self, by: Duration) {
        self.delay
            .store(u64::try_from(by.as_millis()).unwrap(), Ordering::Relaxed);
    }
}

async fn connect(client: TcpStream, node: TcpStream, delay: Arc<AtomicU64>) -> io::Result<()> {
    let mut first_byte = [0];
    client.peek(&mut first_byte).await?;
    let delay = if first_byte == *b"P" { Arc::default() } else { delay };
    let ((from_client, to_client), (from_node, to_node)) = (client.into_split(), node.into_split());
    tokio::spawn(copy(from_client, to_node, Arc::default()));
    copy(from_node, to_client, delay).await
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Arc<AtomicU64>) -> io::Result<()> {
    let (held, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_BUFFERED_CHUNKS);
    let read = async {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let count = from.read(&mut buffer).await?;
            let at = Instant::now() + Duration::from_millis(delay.load(Ordering::Relaxed));
            if count == 0 || held.send((at, buffer[..count].to_vec())).await.is_err() {
                drop(held);
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((at, part)) = due.recv().await {
            sleep_until(at).await;
            to.write_all(&part).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
