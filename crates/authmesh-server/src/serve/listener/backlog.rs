//! Takes connections from the kernel's queue. Those that exceed the listener's limit wait there.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::coop;
use tokio::time::{Instant, timeout_at};

use super::slots::{ConnectionPermit, ConnectionPermits};

pub(crate) struct Backlog {
    listener: TcpListener,
    /// `None`: connections wait until they get a permit.
    max_wait: Option<Duration>,
    /// Since when the queue has not been empty. The kernel does not tell the age of a connection, so this bounds it.
    filled_at: Option<Instant>,
}

pub(crate) enum Arrival {
    Admitted(TcpStream, SocketAddr, ConnectionPermit),
    /// The connection got no permit in time, and is closed.
    Closed,
}

impl Backlog {
    pub(crate) const fn new(listener: TcpListener, max_wait: Option<Duration>) -> Self {
        Self {
            listener,
            max_wait,
            filled_at: None,
        }
    }

    pub(crate) async fn next(&mut self, permits: &ConnectionPermits) -> io::Result<Arrival> {
        let Some(max_wait) = self.max_wait else {
            let permit = permits.next().await.ok_or(io::ErrorKind::BrokenPipe)?;
            let (stream, peer) = self.listener.accept().await?;
            // A regular permit may have become free during the wait for a client.
            return Ok(Arrival::Admitted(stream, peer, permits.try_upgrade(permit)));
        };

        let (stream, peer) = self.accept().await?;
        let deadline = *self.filled_at.get_or_insert_with(Instant::now) + max_wait;
        Ok(match timeout_at(deadline, coop::unconstrained(permits.next())).await {
            Ok(Some(permit)) => Arrival::Admitted(stream, peer, permit),
            Ok(None) | Err(_) => Arrival::Closed,
        })
    }

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|context| {
            let accepted = self.listener.poll_accept(context);
            // A task that has used up its budget finds every socket empty.
            if accepted.is_pending() && coop::has_budget_remaining() {
                self.filled_at = None;
            }
            accepted
        })
        .await
    }
}
