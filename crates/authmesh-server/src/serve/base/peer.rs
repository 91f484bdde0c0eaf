//! Facts about the connection of a request.

use std::net::SocketAddr;

/// Request extension with the remote address of the connection. Behind a proxy, this is the proxy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerAddr(pub(crate) SocketAddr);

/// Request extension that is present if the connection uses TLS.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OverTls;

impl PeerAddr {
    /// Formats the request's remote address for the audit trail.
    pub(crate) fn for_audit<B>(request: &http::Request<B>) -> Option<String> {
        request.extensions().get().map(|Self(address)| address.to_string())
    }
}
