//! Tests how long connections wait at a full listener.

use std::net::TcpStream;

use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};

use crate::serve::listener::backlog::{Arrival, Backlog};
use crate::serve::listener::slots::{ConnectionPermit, ConnectionPermits};
use crate::serve::tests::*;

const MAX_WAIT: Duration = Duration::from_secs(1);

/// A listener for one connection, whose permit is taken, and at which `clients` wait.
async fn full_listener(
    max_wait: Option<Duration>,
    clients: usize,
) -> (Backlog, ConnectionPermits, ConnectionPermit, Vec<TcpStream>) {
    let permits = ConnectionPermits::new(&Limits::default().without_overflow(1));
    let permit = permits.next().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let clients = (0..clients).map(|_| TcpStream::connect(address).unwrap()).collect();
    (Backlog::new(listener, max_wait), permits, permit, clients)
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_moves_up_in_the_queue_gets_no_more_time() {
    let (mut backlog, permits, permit, _clients) = full_listener(Some(MAX_WAIT), 4).await;
    let began = Instant::now();
    let release = async {
        sleep(MAX_WAIT / 2).await;
        drop(permit);
    };
    let (first, ()) = tokio::join!(backlog.next(&permits), release);
    assert!(matches!(first, Ok(Arrival::Admitted(..))));

    for _ in 0..3 {
        assert!(matches!(backlog.next(&permits).await, Ok(Arrival::Closed)));
        assert_eq!(began.elapsed(), MAX_WAIT);
    }
}

#[tokio::test(start_paused = true)]
async fn after_an_empty_queue_a_connection_gets_the_whole_time() {
    let (mut backlog, permits, _permit, clients) = full_listener(Some(MAX_WAIT), 1).await;
    let address = clients[0].peer_addr().unwrap();
    assert!(matches!(backlog.next(&permits).await, Ok(Arrival::Closed)));
    assert!(timeout(MAX_WAIT, backlog.next(&permits)).await.is_err());

    let _client = TcpStream::connect(address).unwrap();
    let began = Instant::now();
    assert!(matches!(backlog.next(&permits).await, Ok(Arrival::Closed)));
    assert_eq!(began.elapsed(), MAX_WAIT);
}

#[tokio::test(start_paused = true)]
async fn without_a_limit_a_connection_keeps_waiting() {
    let (mut backlog, permits, permit, _clients) = full_listener(None, 1).await;
    assert!(timeout(60 * MAX_WAIT, backlog.next(&permits)).await.is_err());
    drop(permit);
    assert!(matches!(backlog.next(&permits).await, Ok(Arrival::Admitted(..))));
}
