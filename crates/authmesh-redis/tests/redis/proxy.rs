//! A TCP proxy in front of Redis.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_redis::RedisConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::server::Server;

/// Changes replies in place. It also gets the number of the client's connection.
type ReplyEditor = fn(usize, &mut [u8]);

/// An address that can switch new connections to another server, as a Kubernetes Service does. Open ones stay.
pub(crate) struct Proxy {
    address: SocketAddr,
    state: Arc<Mutex<ProxyState>>,
}

#[derive(Default)]
struct ProxyState {
    /// New connections go to these servers in turn.
    targets: Vec<SocketAddr>,
    /// Takes a replacement for an upstream connection, by the address under which Redis lists that connection.
    upstreams: BTreeMap<SocketAddr, mpsc::Sender<TcpStream>>,
}

impl Proxy {
    pub(crate) async fn to(server: &Server) -> Self {
        Self::slow(server, Duration::ZERO).await
    }

    /// Delays new connections, but not the traffic on them.
    pub(crate) async fn slow(server: &Server, delay: Duration) -> Self {
        Self::start(server, delay, |_, _| {}).await
    }

    pub(crate) async fn editing(server: &Server, edit: ReplyEditor) -> Self {
        Self::start(server, Duration::ZERO, edit).await
    }

    async fn start(server: &Server, delay: Duration, edit: ReplyEditor) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, state) = (listener.local_addr().unwrap(), Arc::default());
        let proxy = Self { address, state };
        proxy.route_to(server);
        let state = Arc::clone(&proxy.state);
        tokio::spawn(async move {
            for number in 0.. {
                let Ok((client, _)) = listener.accept().await else {
                    break;
                };
                let targets = state.lock().unwrap().targets.clone();
                let state = Arc::clone(&state);
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    let upstream = TcpStream::connect(targets[number % targets.len()]).await?;
                    let (sender, replacements) = mpsc::channel(1);
                    state.lock().unwrap().upstreams.insert(upstream.local_addr()?, sender);
                    relay(client, upstream, replacements, |replies| edit(number, replies)).await
                });
            }
        });
        proxy
    }

    pub(crate) fn route_to(&self, server: &Server) {
        self.balance_over(&[server]);
    }

    pub(crate) fn balance_over(&self, servers: &[&Server]) {
        self.state.lock().unwrap().targets = servers.iter().map(|server| server.address()).collect();
    }

    /// Replaces an idle upstream connection, and keeps its client connected. The new connection leads to `server`, and
    /// begins with `HELLO` and the `setup` commands.
    pub(crate) async fn replace_upstream(&self, client_list_line: &str, server: &Server, setup: &[&str]) {
        let mut upstream = TcpStream::connect(server.address()).await.unwrap();
        let commands = [&["HELLO 3"], setup, &["PING\r\n"]].concat().join("\r\n");
        upstream.write_all(commands.as_bytes()).await.unwrap();
        let mut replies = Vec::new();
        while !replies.ends_with(b"+PONG\r\n") {
            assert_ne!(upstream.read_buf(&mut replies).await.unwrap(), 0);
        }
        let address = client_list_line
            .split(' ')
            .find_map(|field| field.strip_prefix("addr="));
        let address: SocketAddr = address.unwrap().parse().unwrap();
        self.state.lock().unwrap().upstreams[&address]
            .try_send(upstream)
            .unwrap();
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    pub(crate) fn config(&self) -> RedisConfig {
        RedisConfig::new(&self.url()).unwrap()
    }
}

async fn relay(
    mut client: TcpStream,
    mut upstream: TcpStream,
    mut replacements: mpsc::Receiver<TcpStream>,
    edit: impl Fn(&mut [u8]),
) -> std::io::Result<()> {
    let (mut requests, mut replies) = (vec![0; 65_536], vec![0; 65_536]);
    client.set_nodelay(true).and(upstream.set_nodelay(true))?;
    loop {
        tokio::select! {
            biased;
            Some(replacement) = replacements.recv() => upstream = replacement,
            length = client.read(&mut requests) => match length? {
                0 => return Ok(()),
                length => upstream.write_all(&requests[..length]).await?,
            },
            length = upstream.read(&mut replies) => match length? {
                0 => return Ok(()),
                length => {
                    edit(&mut replies[..length]);
                    client.write_all(&replies[..length]).await?;
                }
            },
        }
    }
}

/// The position of the first `word` in `bytes`.
pub(crate) fn find(bytes: &[u8], word: &str) -> Option<usize> {
    bytes.windows(word.len()).position(|window| window == word.as_bytes())
}
