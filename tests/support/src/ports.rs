//! Reserved loopback ports.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use tokio::net::TcpSocket;

/// A port that is reserved until this value is dropped.
///
/// The reservation is a socket that is bound with `SO_REUSEADDR` and does not listen. Linux then does not assign the
/// port to others, neither for port 0 nor for outgoing connections, and refuses connections to it. A program can still
/// listen on the port if it also sets `SO_REUSEADDR`, as nginx, Node.js and tokio do. Therefore, it can be restarted
/// without losing the port.
///
/// Other systems do not let a program listen on a bound port, so there the port is only chosen, and not reserved.
pub struct Port {
    address: SocketAddr,
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Reserves a free port of 127.0.0.1.
    pub fn reserve() -> Self {
        Self::reserve_on(Ipv4Addr::LOCALHOST)
    }

    /// Reserves a free port of another address of this machine, such as one that is reachable from network namespaces.
    pub fn reserve_on(ip: Ipv4Addr) -> Self {
        let reservation = TcpSocket::new_v4().expect("no sockets left: increase `ulimit -n`");
        reservation.set_reuseaddr(true).expect("SO_REUSEADDR on a new socket");
        reservation
            .bind(SocketAddr::V4(SocketAddrV4::new(ip, 0)))
            .expect("no free port on this address");
        let address = reservation.local_addr().expect("address of a bound socket");
        Self {
            address,
            _reservation: cfg!(target_os = "linux").then_some(reservation),
        }
    }

    /// Reserves this port of 127.0.0.1, unless any socket has it.
    pub fn try_reserve(number: u16) -> Option<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, number));
        let reservation = TcpSocket::new_v4().expect("no sockets left: increase `ulimit -n`");
        // With `SO_REUSEADDR`, binding would succeed despite another reservation.
        reservation.bind(address).ok()?;
        reservation.set_reuseaddr(true).expect("SO_REUSEADDR on a new socket");
        Some(Self {
            address,
            _reservation: cfg!(target_os = "linux").then_some(reservation),
        })
    }

    /// The address, for example `127.0.0.1:40123`.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The port number.
    pub fn number(&self) -> u16 {
        self.address.port()
    }

    /// Returns `http://ADDRESS:PORT` followed by `path`, which must begin with a slash or be empty.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Port({})", self.address)
    }
}
