//! Providers whose address moves to another server, while connections to the old one stay open and carry nothing.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::UpstreamFault;
use authmesh_oidc::HttpKeySource;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Barrier, watch};
use tokio::task::JoinSet;

use crate::provider::{KEYS_RESPONSE, fetch_keys, local, read_head};

/// So many requests are answered at once, so that the client has as many connections.
const CONNECTIONS: usize = 8;

async fn serve(mut client: TcpStream, mut moved: watch::Receiver<bool>, together: Arc<Barrier>) {
    let is_new = *moved.borrow_and_update();
    while let Ok(Some(_)) = read_head(&mut client).await {
        if moved.has_changed().unwrap_or(true) {
            return std::future::pending().await;
        }
        if !is_new {
            together.wait().await;
        }
        client.write_all(KEYS_RESPONSE).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_one_silent_connection_no_old_one_is_used() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/jwks", listener.local_addr().unwrap());
    let moved = watch::Sender::new(false);
    let accepted = moved.clone();
    tokio::spawn(async move {
        let together = Arc::new(Barrier::new(CONNECTIONS));
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, accepted.subscribe(), Arc::clone(&together)));
        }
    });
    let http = local().request_timeout(Duration::from_secs(5)).build().unwrap();
    let source = Arc::new(HttpKeySource::jwks_url(&url, &http).unwrap());
    let mut fetches = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let source = Arc::clone(&source);
        fetches.spawn(async move { fetch_keys(&source).await.is_ok() });
    }
    assert_eq!(fetches.join_all().await, [true; CONNECTIONS]);

    moved.send_replace(true);
    let lost = fetch_keys(&source).await.unwrap_err();
    assert_eq!(lost.fault, UpstreamFault::Timeout, "{}", lost.what);
    fetch_keys(&source).await.unwrap();
}
