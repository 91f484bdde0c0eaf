//! A service that responds with the received request as JSON, and accepts WebSockets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::client::UpstreamRequest;
use crate::raw::read_request;

/// In a burst, a proxy opens a connection for each request.
const LISTEN_BACKLOG: u32 = 4096;
/// At this path, the service sets its own CORS headers, which allow every origin.
pub const OWN_CORS_PATH: &str = "/own-cors";
const OWN_CORS_HEADERS: &str =
    "Access-Control-Allow-Origin: *\r\nAccess-Control-Allow-Credentials: true\r\nVary: Accept-Language\r\n";
/// RFC 6455 section 1.3.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const FINAL_TEXT_FRAME: u8 = 0x81;

/// The service, which stops when this value is dropped.
#[derive(Debug)]
pub struct Upstream {
    address: SocketAddr,
    connections: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Upstream {
    /// Starts the service on a free port.
    pub async fn start() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket for the upstream service");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let listener = socket.listen(LISTEN_BACKLOG).expect("a bound socket can listen");
        let address = listener.local_addr().expect("address of a bound listener");
        let connections = Arc::new(AtomicUsize::new(0));
        let accepted = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            // Dropping the set also ends the connections.
            let mut connections = JoinSet::new();
            loop {
                let (connection, _) = listener.accept().await.expect("could not accept on loopback");
                accepted.fetch_add(1, Ordering::Relaxed);
                connections.spawn(serve(connection));
                while connections.try_join_next().is_some() {}
            }
        });
        Self {
            address,
            connections,
            task,
        }
    }

    /// Address of the service.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Number of accepted connections.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Serves requests until the client closes the connection or sends `Connection: close`. `None` on an I/O error.
async fn serve(connection: TcpStream) -> Option<()> {
    let mut connection = BufReader::new(connection);
    loop {
        let (request, _) = read_request(&mut connection).await?;
        if let [protocol] = request.all("upgrade")[..] {
            return match request.all("sec-websocket-key")[..] {
                [key] => greet(connection, &request, key).await,
                _ => echo(connection, protocol).await,
            };
        }
        let is_last = request.all("connection").contains(&"close");
        let body = serde_json::to_string(&request).ok()?;
        let close_header = if is_last { "Connection: close\r\n" } else { "" };
        let cors = if request.target == OWN_CORS_PATH {
            OWN_CORS_HEADERS
        } else {
            ""
        };
        let head = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n{cors}{close_header}\r\n",
            body.len()
        );
        connection.write_all((head + &body).as_bytes()).await.ok()?;
        if is_last {
            return connection.shutdown().await.ok();
        }
    }
}

/// Accepts an upgrade to any protocol, such as WebSocket, and echoes each byte.
async fn echo(mut connection: BufReader<TcpStream>, protocol: &str) -> Option<()> {
    let head = format!("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: {protocol}\r\n\r\n");
    connection.write_all(head.as_bytes()).await.ok()?;
    let (mut reader, mut writer) = tokio::io::split(connection);
    tokio::io::copy(&mut reader, &mut writer).await.ok().map(drop)
}

/// Accepts a WebSocket with the last subprotocol that the client offers. Replies to each message with that message and
/// the user's ID, which together must be shorter than 126 bytes.
async fn greet(mut connection: BufReader<TcpStream>, request: &UpstreamRequest, key: &str) -> Option<()> {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{WEBSOCKET_GUID}").as_bytes());
    let mut head = format!(
        "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: {}\r\n",
        STANDARD.encode(hash)
    );
    if let Some(offer) = request.all("sec-websocket-protocol").last() {
        head += &format!("Sec-WebSocket-Protocol: {}\r\n", offer.rsplit(',').next()?.trim());
    }
    connection.write_all((head + "\r\n").as_bytes()).await.ok()?;
    let suffix = format!(", {}", request.all("x-auth-subject").concat());
    while connection.read_u8().await.ok()? == FINAL_TEXT_FRAME {
        let length = connection.read_u8().await.ok()? & 0x7f;
        let mask = connection.read_u32().await.ok()?.to_be_bytes();
        let mut masked = vec![0; length.into()];
        connection.read_exact(&mut masked).await.ok()?;
        let mut frame = vec![FINAL_TEXT_FRAME, u8::try_from(masked.len() + suffix.len()).ok()?];
        frame.extend(masked.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame.extend(suffix.bytes());
        connection.write_all(&frame).await.ok()?;
    }
    Some(())
}
