//! Tests when idle connections are closed.

use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};

use crate::serve::listener::idle::{Activity, CloseMode, TrackedStream};
use crate::serve::listener::slots::ConnectionPermits;
use crate::serve::listener::transport::Transport;
use crate::serve::tests::*;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn idle_connections_are_closed_only_if_others_need_their_permits() {
    let limits = Limits {
        connections: 2,
        ..Limits::default()
    };
    let permits = ConnectionPermits::new(&limits);
    let _first = permits.next().await;
    let activity = Arc::new(Activity::default());
    drop(activity.begin_request());
    assert!(timeout(HOUR, activity.wait_for_close(&permits)).await.is_err());

    let _last = permits.next().await;
    let request = activity.begin_request();
    assert!(
        timeout(HOUR, activity.wait_for_close(&permits)).await.is_err(),
        "a request is open"
    );
    drop(request);
    let responded_at = Instant::now();
    assert_eq!(activity.wait_for_close(&permits).await, CloseMode::AfterRequests);
    assert!(responded_at.elapsed() >= Duration::from_secs(10));
    assert_eq!(
        activity.wait_for_close(&permits).await,
        CloseMode::Now,
        "the client has ignored that"
    );
}

#[tokio::test(start_paused = true)]
async fn a_silent_connection_gives_up_its_permit() {
    let limits = Limits {
        connections: 1,
        ..Limits::default()
    };
    let permits = ConnectionPermits::new(&limits);
    let activity = Activity::default();
    assert!(timeout(HOUR, activity.wait_for_close(&permits)).await.is_err());
    let _last = permits.next().await;
    let close = timeout(Duration::from_secs(11), activity.wait_for_close(&permits));
    assert_eq!(close.await, Ok(CloseMode::Now));
}

/// Clients of HTTP/2 may connect before they have a request.
#[tokio::test(start_paused = true)]
async fn incomplete_first_request_times_out() {
    let permits = ConnectionPermits::new(&Limits::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (begin, end) in [("GET /ver", Some(CloseMode::Now)), ("PRI * HTTP/2.0\r\n", None)] {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(begin.as_bytes()).await.unwrap();
        let activity = Arc::new(Activity::default());
        let mut stream = TrackedStream::new(
            Transport::Plain(listener.accept().await.unwrap().0),
            Arc::clone(&activity),
        );
        assert!(stream.read(&mut [0; 64]).await.unwrap() > 2);
        assert_eq!(
            timeout(HOUR, activity.wait_for_close(&permits)).await.ok(),
            end,
            "{begin}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alive_connection_stays_open_for_an_hour() {
    let permits = ConnectionPermits::new(&Limits::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(b"GET /ver").await.unwrap();
    let activity = Arc::new(Activity::default());
    let mut stream = TrackedStream::new(
        Transport::Plain(listener.accept().await.unwrap().0),
        Arc::clone(&activity),
    );
    assert!(stream.read(&mut [0; 64]).await.unwrap() > 2);
    let request = activity.begin_request();
    let mut end = std::pin::pin!(activity.wait_for_close(&permits));
    assert!(timeout(2 * HOUR, end.as_mut()).await.is_err(), "a request is open");
    drop(request);
    assert!(timeout(HOUR, end.as_mut()).await.is_err());
    stream.write_all(b"a part of a long response").await.unwrap();
    assert!(timeout(HOUR, end.as_mut()).await.is_err());
    assert_eq!(timeout(HOUR, end).await, Ok(CloseMode::Now));
}
