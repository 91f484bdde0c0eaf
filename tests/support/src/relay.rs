//! A TCP relay that can delay, change, reroute or stall connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const CHUNK_BYTES: usize = 64 * 1024;
/// The relay stops reading from a socket while this many of its chunks wait.
const MAX_DELAYED_CHUNKS: usize = 1_024;

/// The direction of bytes on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Request,
    /// From the server to the client.
    Response,
}

/// Bytes that the relay has just read. A filter may change them, and delay them.
#[derive(Debug)]
pub struct Chunk {
    /// The number of the client's connection, from 0.
    pub connection: usize,
    /// Where the bytes go.
    pub direction: Direction,
    /// The bytes to send.
    pub bytes: Vec<u8>,
    /// How long to hold them back. Later bytes never overtake them.
    pub delay: Duration,
}

type Filter = Box<dyn FnMut(&mut Chunk) + Send>;

/// A running relay. Dropping it closes its connections.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    state: Arc<Mutex<RelayState>>,
    _listener: JoinSet<()>,
}

#[derive(Debug, Default)]
struct RelayState {
    servers: Vec<SocketAddr>,
    connect_delay: Duration,
    /// The connections, by the address under which their server knows them.
    connections: BTreeMap<SocketAddr, mpsc::UnboundedSender<Command>>,
}

#[derive(Debug)]
enum Command {
    ReplaceUpstream(TcpStream),
    Stall,
    Close,
}

impl Relay {
    /// Starts a relay on a free port of 127.0.0.1 that changes nothing.
    pub async fn to(server: SocketAddr) -> Self {
        Self::filtered(server, |_| {}).await
    }

    /// Like [`to`](Self::to), but calls a filter with every chunk. Each connection gets its own clone of the filter.
    pub async fn filtered(server: SocketAddr, filter: impl FnMut(&mut Chunk) + Clone + Send + 'static) -> Self {
        Self::filtered_on(Ipv4Addr::LOCALHOST.into(), server, filter).await
    }

    /// Like [`filtered`](Self::filtered), on another address of this machine.
    pub async fn filtered_on(
        ip: IpAddr,
        server: SocketAddr,
        filter: impl FnMut(&mut Chunk) + Clone + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("address of a bound socket");
        let state = Arc::new(Mutex::new(RelayState {
            servers: vec![server],
            ..RelayState::default()
        }));
        let new_filter = Box::new(move || Box::new(filter.clone()) as Filter);
        let mut task = JoinSet::new();
        task.spawn(accept(listener, Arc::clone(&state), new_filter));
        Self {
            address,
            state,
            _listener: task,
        }
    }

    /// Where the relay listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns `SCHEME://ADDRESS:PORT`.
    pub fn url(&self, scheme: &str) -> String {
        format!("{scheme}://{}", self.address)
    }

    /// Sends new connections to these servers in turn, from the first, and skips a server that refuses one. Open
    /// connections stay, as with a Kubernetes Service.
    pub fn route_to(&self, servers: &[SocketAddr]) {
        self.state.lock().servers = servers.to_vec();
    }

    /// Delays new connections, but not the traffic on them.
    pub fn delay_connections(&self, delay: Duration) {
        self.state.lock().connect_delay = delay;
    }

    /// Makes the open connections carry nothing more, without closing them. New connections work.
    pub fn stall_connections(&self) {
        for connection in self.state.lock().connections.values() {
            // This fails for a connection that has just ended.
            let _ = connection.send(Command::Stall);
        }
    }

    /// Closes the open connections, and each new one until [`route_to`](Self::route_to) names a server.
    pub fn disconnect(&self) {
        let mut state = self.state.lock();
        state.servers.clear();
        for connection in state.connections.values() {
            // This fails for a connection that has just ended.
            let _ = connection.send(Command::Close);
        }
    }

    /// Replaces the idle connection that a server knows by the address `old`, and keeps its client connected.
    pub fn replace_upstream(&self, old: SocketAddr, new: TcpStream) {
        let sent = self.state.lock().connections[&old].send(Command::ReplaceUpstream(new));
        sent.expect("the connection is open");
    }
}

async fn accept(listener: TcpListener, state: Arc<Mutex<RelayState>>, new_filter: Box<dyn Fn() -> Filter + Send>) {
    let mut connections = JoinSet::new();
    for number in 0.. {
        let (client, _) = listener.accept().await.expect("could not accept on loopback");
        connections.spawn(serve(number, client, Arc::clone(&state), new_filter()));
        while connections.try_join_next().is_some() {}
    }
}

async fn serve(number: usize, mut client: TcpStream, state: Arc<Mutex<RelayState>>, filter: Filter) -> io::Result<()> {
    let mut upstream = connect(&state).await?;
    let (sender, mut commands) = mpsc::unbounded_channel();
    state.lock().connections.retain(|_, other| !other.is_closed());
    state.lock().connections.insert(upstream.local_addr()?, sender);
    // `disconnect` misses a connection that was being opened.
    if state.lock().servers.is_empty() {
        return Ok(());
    }
    let filter = Mutex::new(filter);
    loop {
        client.set_nodelay(true).and(upstream.set_nodelay(true))?;
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = upstream.split();
        let requests = copy(from_client, to_server, number, Direction::Request, &filter);
        let responses = copy(from_server, to_client, number, Direction::Response, &filter);
        let command = tokio::select! {
            biased;
            Some(command) = commands.recv() => command,
            ended = async { tokio::try_join!(requests, responses) } => return ended.map(drop),
        };
        match command {
            Command::ReplaceUpstream(new) => upstream = new,
            Command::Stall => std::future::pending().await,
            Command::Close => return Ok(()),
        }
    }
}

async fn connect(state: &Mutex<RelayState>) -> io::Result<TcpStream> {
    let (servers, delay) = {
        let mut state = state.lock();
        let servers = state.servers.clone();
        state.servers.rotate_left(servers.len().min(1));
        (servers, state.connect_delay)
    };
    if !delay.is_zero() {
        sleep(delay).await;
    }
    TcpStream::connect(servers.as_slice()).await
}

/// Keeps reading while earlier chunks wait, so that pipelined messages overlap as they do on a long link.
async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    connection: usize,
    direction: Direction,
    filter: &Mutex<Filter>,
) -> io::Result<()> {
    let (sender, mut delayed) = mpsc::channel(MAX_DELAYED_CHUNKS);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let length = from.read(&mut buffer).await?;
            if length == 0 {
                return Ok(());
            }
            let mut chunk = Chunk {
                connection,
                direction,
                bytes: buffer[..length].to_vec(),
                delay: Duration::ZERO,
            };
            filter.lock()(&mut chunk);
            let sent = sender.send((Instant::now() + chunk.delay, chunk.bytes)).await;
            sent.expect("the receiver lives as long as this loop");
        }
    };
    let write = async {
        while let Some((due_at, bytes)) = delayed.recv().await {
            // Even a timer that is due waits for the next millisecond.
            if due_at > Instant::now() {
                sleep_until(due_at).await;
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
