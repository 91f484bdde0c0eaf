//! Reads why a server rejects a connection.
//!
//! With too many clients, or in protected mode, Redis sends an error right after accepting and closes the connection
//! (`acceptCommonHandler` in `src/networking.c`). A client that has already sent a request often sees only "connection
//! reset" or "broken pipe".

use std::time::Duration;

use authmesh_core::ports::PortError;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::address::Address;
use crate::error;

const TIMEOUT: Duration = Duration::from_millis(250);
/// The protected-mode error has about 1,000 bytes, but its first words are enough.
const MAX_TEXT_BYTES: usize = 512;

/// Opens a new connection, sends nothing, and returns the server's error. `None` if the server sends nothing.
pub(super) async fn read(address: &Address) -> Option<PortError> {
    let reading = async {
        let mut server = TcpStream::connect((address.host.as_str(), address.port)).await.ok()?;
        let mut text = [0; MAX_TEXT_BYTES];
        let length = server.read(&mut text).await.ok()?;
        let text = String::from_utf8_lossy(text.get(..length)?).into_owned();
        let peer = format!("Redis at {address}");
        // A Redis error begins with `-`. A server that sends anything else unasked is not Redis.
        let Some(refusal) = text.strip_prefix('-') else {
            return (!text.is_empty()).then(|| error::no_redis(&peer));
        };
        let (code, details) = refusal.trim_end().split_once(' ')?;
        Some(error::refusal(&peer, code, details))
    };
    tokio::time::timeout(TIMEOUT, reading).await.ok()?
}
