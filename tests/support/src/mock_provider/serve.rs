//! The thread of the mock, which serves the requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{ListenerState, MockServer, Request, oidc};
use crate::rng::Rng;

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
    loop {
        let (stream, _) = listener.accept().await.expect("could not accept on loopback");
        // Otherwise, Nagle's algorithm delays short responses.
        let _ = stream.set_nodelay(true);
        server.state.lock().connections += 1;
        connections.spawn(serve_connection(stream, Arc::clone(server)));
        while connections.try_join_next().is_some() {}
    }
}

async fn serve_connection(stream: TcpStream, server: Arc<MockServer>) -> Option<()> {
    let client_ip = stream.peer_addr().ok()?.ip();
    match &server.tls {
        Some(tls) => serve_requests(tls.accept(stream).await.ok()?, client_ip, &server).await,
        None => serve_requests(stream, client_ip, &server).await,
    }
}

/// Serves a connection until it is closed or breaks.
async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    client_ip: IpAddr,
    server: &MockServer,
) -> Option<()> {
    let mut stream = BufReader::new(stream);
    let mut is_used = false;
    loop {
        let request = Request::read(&mut stream, client_ip, is_used).await?;
        is_used = true;
        let number = server.record(request.clone());
        let latency = server.state.lock().latency.clone();
        if let Some(range) = latency {
            let share = Rng::new(number as u64, &[]).sample();
            tokio::time::sleep(range.start + (range.end - range.start).mul_f64(share)).await;
        }
        let reply = match &server.script {
            Some(script) => script(&request),
            None => oidc::respond(server, &request).await,
        };
        // Record this before sending, so that clients with a response also find it recorded.
        server.record_status(number, reply.status().unwrap_or_default());
        reply.send(&mut stream, server).await?;
    }
}

/// The TLS of a server with this certificate and key, in PEM.
pub(super) fn acceptor(certificate: &[u8], key: &[u8]) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_slice(certificate).unwrap();
    let key = PrivateKeyDer::from_pem_slice(key).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}
