//! A relay in front of Redis, in the role of a proxy.

use std::time::Duration;

use authmesh_redis::RedisConfig;
use authmesh_test_support::relay::{Chunk, Direction, Relay};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::fixture::patient;
use crate::server::Server;

/// An address that can switch new connections to another server, as a Kubernetes Service does. Open ones stay.
pub(crate) struct Proxy(Relay);

impl Proxy {
    pub(crate) async fn to(server: &Server) -> Self {
        Self(Relay::to(server.address()).await)
    }

    /// Delays new connections, but not the traffic on them.
    pub(crate) async fn slow(server: &Server, delay: Duration) -> Self {
        let proxy = Self::to(server).await;
        proxy.0.delay_connections(delay);
        proxy
    }

    /// `edit` changes replies in place. It also gets the number of the client's connection.
    pub(crate) async fn editing(server: &Server, edit: fn(usize, &mut [u8])) -> Self {
        let filter = move |chunk: &mut Chunk| {
            if chunk.direction == Direction::Response {
                edit(chunk.connection, &mut chunk.bytes);
            }
        };
        Self(Relay::filtered(server.address(), filter).await)
    }

    pub(crate) fn route_to(&self, server: &Server) {
        self.balance_over(&[server]);
    }

    pub(crate) fn balance_over(&self, servers: &[&Server]) {
        self.0
            .route_to(&Vec::from_iter(servers.iter().map(|server| server.address())));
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
        self.0.replace_upstream(address.unwrap().parse().unwrap(), upstream);
    }

    pub(crate) fn url(&self) -> String {
        self.0.url("redis")
    }

    pub(crate) fn config(&self) -> RedisConfig {
        patient(RedisConfig::new(&self.url()).unwrap())
    }
}

/// The position of the first `word` in `bytes`.
pub(crate) fn find(bytes: &[u8], word: &str) -> Option<usize> {
    bytes.windows(word.len()).position(|window| window == word.as_bytes())
}
