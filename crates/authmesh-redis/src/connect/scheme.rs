//! Distinguishes a wrong scheme in `redis.url` (`redis://` or, for TLS, `rediss://`) from an outage.
//!
//! A server that expects the other scheme closes the connection or stays silent, and so does a proxy whose Redis is
//! down. Only a reply in the other protocol proves that waiting will not help. The probes send no credentials.

use authmesh_core::ports::PortError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::tls;
use crate::address::Address;

/// Returns an error if the server expects the other scheme. The caller sets a timeout.
pub(super) async fn mismatch(address: &Address, uses_tls: bool) -> Option<PortError> {
    let advice = if uses_tls && replies_in_plain_text(address).await == Some(true) {
        "does not use TLS on this port: write redis:// in redis.url, or use the TLS port"
    } else if !uses_tls && tls::is_offered_by(address).await {
        "expects TLS on this port: write rediss:// in redis.url"
    } else {
        return None;
    };
    Some(PortError::Refused(format!("Redis at {address} {advice}")))
}

/// Sends `PING` without TLS. `None` if there is no reply.
async fn replies_in_plain_text(address: &Address) -> Option<bool> {
    let mut server = TcpStream::connect((address.host.as_str(), address.port)).await.ok()?;
    server.write_all(b"*1\r\n$4\r\nPING\r\n").await.ok()?;
    // `+PONG`, or an error such as `-NOAUTH`.
    Some(matches!(server.read_u8().await.ok()?, b'+' | b'-'))
}
