//! Tells systemd that the server has started, for units with `Type=notify` (sd_notify(3)).
//!
//! The `sd-notify` crate cannot reach an abstract socket, which the protocol allows.

/// Does nothing unless a service manager has set `NOTIFY_SOCKET`.
pub(crate) fn notify_started() {
    #[cfg(target_os = "linux")]
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&socket, "READY=1")
    {
        tracing::warn!(target: "authmesh::serve", "could not notify systemd through NOTIFY_SOCKET: {error}");
    }
}

#[cfg(target_os = "linux")]
fn send(socket: &std::ffi::OsStr, message: &str) -> std::io::Result<()> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}
