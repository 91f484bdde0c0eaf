//! The thread of the mock, which serves the requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::response::{MockBehavior, MockResponse, introspection, jwks_response, userinfo};
use super::{Endpoint, ListenerState, MockServer, RecordedRequest};
use crate::raw::read_head;

/// Length of the queue of unaccepted connections, enough for 64 nodes that connect at once.
const BACKLOG: u32 = 4_096;

pub(super) fn run(address: SocketAddr, server: &Arc<MockServer>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(serve_while_on(address, server));
}

async fn serve_while_on(address: SocketAddr, server: &Arc<MockServer>) {
    let mut desired_state = server.desired_state.subscribe();
    loop {
        let state = *desired_state.borrow();
        match state {
            ListenerState::Ended => return,
            ListenerState::On => {
                let listener = listen(address);
                server.listening.send_replace(true);
                tokio::select! {
                    // Dropping this future also ends the connections.
                    () = accept(listener, server) => {}
                    // Only react to real changes, because a new listener would briefly refuse connections.
                    _ = desired_state.wait_for(|state| *state != ListenerState::On) => {}
                }
            }
            ListenerState::Off => {
                server.listening.send_replace(false);
                // This cannot fail, because `server` contains the sender.
                let _ = desired_state.wait_for(|state| *state != ListenerState::Off).await;
            }
        }
    }
}

fn listen(address: SocketAddr) -> TcpListener {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("SO_REUSEADDR on a new socket");
    socket.bind(address).expect("the port is reserved for us");
    socket.listen(BACKLOG).expect("a listener on a bound socket")
}

async fn accept(listener: TcpListener, server: &Arc<MockServer>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        // Otherwise, Nagle's algorithm delays short responses.
        let _ = stream.set_nodelay(true);
        connections.spawn(serve(stream, Arc::clone(server)));
        while connections.try_join_next().is_some() {}
    }
}

/// Serves a connection until the client closes it or it breaks.
async fn serve(stream: TcpStream, server: Arc<MockServer>) -> Option<()> {
    let client_ip = stream.peer_addr().ok()?.ip();
    let mut stream = BufReader::new(stream);
    loop {
        let (request, body, authorization) = read(&mut stream, client_ip).await?;
        let number = server.record(request.clone());
        let reply = match request.endpoint {
            Endpoint::Introspection if *server.behavior.borrow() == MockBehavior::Normal => {
                Some(introspection(&server, &body))
            }
            Endpoint::Jwks | Endpoint::Introspection => jwks_response(&server, &request).await,
            Endpoint::Discovery => Some(MockResponse::json(
                "",
                discovery(&server.base_url, server.state.lock().issuer_override.as_deref()),
            )),
            Endpoint::UserInfo => Some(userinfo(&server, &authorization)),
            Endpoint::Other => Some(MockResponse::new(404, "", String::new())),
        };
        let Some(reply) = reply else {
            // Wait until the client disconnects.
            stream.read_u8().await.ok()?;
            return None;
        };
        // Record this before sending, so that clients with a response also find it recorded.
        server.record_status(number, reply.status);
        send(&mut stream, &reply).await?;
    }
}

async fn send(stream: &mut BufReader<TcpStream>, reply: &MockResponse) -> Option<()> {
    stream.write_all(reply.head.as_bytes()).await.ok()?;
    match reply.pause {
        None => stream.write_all(reply.body.as_bytes()).await.ok()?,
        Some(pause) => {
            for byte in reply.body.as_bytes() {
                stream.write_all(&[*byte]).await.ok()?;
                tokio::time::sleep(pause).await;
            }
        }
    }
    stream.flush().await.ok()
}

/// Reads a request, its body and its `Authorization` header.
async fn read(stream: &mut BufReader<TcpStream>, client_ip: IpAddr) -> Option<(RecordedRequest, String, String)> {
    let head = read_head(stream).await?;
    let mut lines = head.trim_end().split("\r\n");
    let target = lines.next()?.split(' ').nth(1)?;
    // Some clients add a query.
    let path = target.split('?').next()?;
    let mut request = RecordedRequest {
        at: Instant::now(),
        client_ip,
        endpoint: match path {
            "/jwks" => Endpoint::Jwks,
            "/introspect" => Endpoint::Introspection,
            "/.well-known/openid-configuration" => Endpoint::Discovery,
            "/userinfo" => Endpoint::UserInfo,
            _ => Endpoint::Other,
        },
        no_cache: false,
        if_none_match: None,
        status: 0,
    };
    let (mut body, mut authorization) = (Vec::new(), String::new());
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        match name.to_ascii_lowercase().as_str() {
            "cache-control" => request.no_cache |= value.to_ascii_lowercase().contains("no-cache"),
            "if-none-match" => request.if_none_match = Some(value.trim().to_owned()),
            "authorization" => value.trim().clone_into(&mut authorization),
            "content-length" => body.resize(value.trim().parse().ok()?, 0),
            _ => {}
        }
    }
    stream.read_exact(&mut body).await.ok()?;
    Some((request, String::from_utf8(body).ok()?, authorization))
}

fn discovery(base_url: &str, issuer_override: Option<&str>) -> String {
    json!({
        "issuer": issuer_override.unwrap_or(base_url),
        "jwks_uri": format!("{base_url}/jwks"),
        "authorization_endpoint": format!("{base_url}/authorize"),
        "introspection_endpoint": format!("{base_url}/introspect"),
        "token_endpoint": format!("{base_url}/token"),
        "userinfo_endpoint": format!("{base_url}/userinfo"),
        "response_types_supported": ["code"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["EdDSA"],
    })
    .to_string()
}
