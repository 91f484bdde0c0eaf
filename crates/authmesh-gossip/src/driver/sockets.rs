//! A node's UDP and TCP sockets, which share a port.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

/// How many times to retry the search for a port that is free for both UDP and TCP.
const MAX_RETRIES: usize = 32;

#[derive(Debug)]
pub(crate) struct Sockets {
    pub(crate) udp: UdpSocket,
    pub(crate) tcp: TcpListener,
    /// The local address of both sockets.
    pub(crate) local: SocketAddr,
}

impl Sockets {
    pub(crate) async fn bind(addr: SocketAddr) -> io::Result<Self> {
        let mut tries = 0;
        loop {
            let tcp = TcpListener::bind(addr).await?;
            let local = tcp.local_addr()?;
            match UdpSocket::bind(local).await {
                Ok(udp) => return Ok(Self { udp, tcp, local }),
                // Another process uses the chosen port for UDP: try another one.
                Err(error) if addr.port() == 0 && error.kind() == io::ErrorKind::AddrInUse && tries < MAX_RETRIES => {
                    tries += 1
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// The local address that the system would use to reach `target`. Sends nothing.
pub(crate) async fn local_ip_for(local: SocketAddr, target: Option<SocketAddr>) -> io::Result<IpAddr> {
    if !local.ip().is_unspecified() {
        return Ok(local.ip());
    }
    // Without a target, an address reserved for documentation (RFC 5737, RFC 3849) selects the default route.
    let fallback: SocketAddr = if local.is_ipv4() {
        ([192, 0, 2, 1], 9).into()
    } else {
        ([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1], 9).into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(local.ip(), 0)).await?;
    socket.connect(to_family(target.unwrap_or(fallback), local)).await?;
    Ok(socket.local_addr()?.ip().to_canonical())
}

/// Opens a stream to another node, from the bound address.
pub(crate) async fn connect(local: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if local.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    if !local.ip().is_unspecified() {
        socket.bind(SocketAddr::new(local.ip(), 0))?;
    }
    let stream = socket.connect(to_family(to, local)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Converts `to` for a socket that is bound to `local`: IPv6 sockets need IPv4 addresses in mapped form.
pub(crate) fn to_family(to: SocketAddr, local: SocketAddr) -> SocketAddr {
    match (to.ip(), local.is_ipv6()) {
        (IpAddr::V4(ip), true) => SocketAddr::new(ip.to_ipv6_mapped().into(), to.port()),
        _ => to,
    }
}

/// Whether a socket that is bound to `local` supports the address family of `to`.
pub(crate) fn can_reach(local: SocketAddr, to: SocketAddr) -> bool {
    if local.is_ipv4() {
        to.is_ipv4()
    } else {
        to.is_ipv6() || local.ip().is_unspecified()
    }
}

/// The canonical form of an address: IPv4 addresses are not mapped.
pub(crate) fn canonical(from: SocketAddr) -> SocketAddr {
    SocketAddr::new(from.ip().to_canonical(), from.port())
}
