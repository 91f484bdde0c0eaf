//! Implements the `Gossip` trait: turns the node's calls into TCP streams, or into commands for the task that owns the
//! sockets and runs SWIM.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::{
    BoxFuture, Clock as _, DatagramSeal, Gossip, GossipCensus, GossipCounts, GossipNode, GossipPeer, GossipSeeds,
    GossipStream, MAX_GOSSIP_ITEM_BYTES, MAX_PULL_BYTES, PortError,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use crate::config::{ConfigError, GossipConfig};
use crate::counters::Counters;
use crate::driver::{
    COMMAND_QUEUE_SIZE, CensusRequest, Command, Driver, EVENT_QUEUE_SIZE, Sockets, connect, local_ip_for, look_up,
};
use crate::engine::Engine;
use crate::packet_filter::{AllowAll, PacketFilter};
use crate::stream::{self, Acceptor, EXCHANGE_TIMEOUT};
use crate::swim::{Identity, MAX_NAME_BYTES};

/// Limit on concurrent outgoing requests over TCP.
const MAX_OUTGOING_STREAMS: usize = 64;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Gossip over UDP and TCP, with SWIM for membership.
#[derive(Debug)]
pub struct SwimGossip {
    config: GossipConfig,
    packet_filter: Arc<dyn PacketFilter>,
    counters: Arc<Counters>,
    stream_permits: Semaphore,
    handle: Mutex<Option<DriverHandle>>,
}

/// The driver task and its channels. Each [`Gossip::open`] replaces them.
#[derive(Debug)]
struct DriverHandle {
    commands: mpsc::Sender<Command>,
    task: JoinHandle<()>,
    me: Arc<Identity>,
    /// The address that the sockets are bound to. `me` has the advertised one.
    local: SocketAddr,
    /// Encrypts and decrypts with the node's key ring.
    seal: Arc<dyn DatagramSeal>,
    seed_status: watch::Receiver<GossipSeeds>,
}

impl Drop for DriverHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl SwimGossip {
    /// Creates the adapter. [`Gossip::open`] binds the sockets.
    ///
    /// # Errors
    /// When a setting is invalid.
    pub fn new(config: GossipConfig) -> Result<Self, ConfigError> {
        Self::with_packet_filter(config, Arc::new(AllowAll))
    }

    /// Like [`SwimGossip::new`], with a packet filter that lets tests drop traffic.
    ///
    /// # Errors
    /// When a setting is invalid.
    pub fn with_packet_filter(config: GossipConfig, packet_filter: Arc<dyn PacketFilter>) -> Result<Self, ConfigError> {
        config.check()?;
        Ok(Self {
            config,
            packet_filter,
            counters: Arc::default(),
            stream_permits: Semaphore::new(MAX_OUTGOING_STREAMS),
            handle: Mutex::new(None),
        })
    }

    async fn start(&self, me: GossipNode) -> Result<GossipStream, PortError> {
        if me.name.len() > MAX_NAME_BYTES {
            return Err(PortError::Refused(format!(
                "a node's name may have at most {MAX_NAME_BYTES} bytes"
            )));
        }

        let previous = self.handle.lock().take();
        if let Some(mut previous) = previous {
            // The port is free only after the old task has ended.
            previous.task.abort();
            let _ = (&mut previous.task).await;
        }

        let bind_address = self.config.bind;
        let unavailable = |error| PortError::Unavailable(format!("gossip: {bind_address}: {error}"));
        let sockets = Sockets::bind(bind_address).await.map_err(unavailable)?;
        let local = sockets.local;
        let address = self.advertised_address(local).await.map_err(unavailable)?;

        let identity = Identity {
            // The random ID of this run of the node.
            origin: me.origin,
            address,
            // Of two identities at one address, the higher rank wins, so a restarted node replaces its old process.
            rank: me.started,
            // How often the node has raised its rank to rejoin after it was declared down.
            renewals: 0,
            name: me.name,
        };

        let (events, event_stream) = mpsc::channel(EVENT_QUEUE_SIZE);
        let (commands, received_commands) = mpsc::channel(COMMAND_QUEUE_SIZE);
        let seal = me.seal;
        let counters = Arc::clone(&self.counters);
        let timings = self.config.timings();
        let engine = Engine::new(
            identity.clone(),
            timings,
            Arc::clone(&seal),
            Arc::clone(&counters),
            SystemClock.boot(),
        );

        let (seed_sender, seed_receiver) = watch::channel(GossipSeeds {
            // Without seeds, there are no DNS lookups to wait for.
            resolved: self.config.seeds.is_empty(),
            ..GossipSeeds::default()
        });
        let driver = Driver {
            seed_status: seed_sender,
            engine,
            sockets,
            packet_filter: Arc::clone(&self.packet_filter),
            seeds: self.config.seeds.clone().into(),
            acceptor: Acceptor {
                seal: Arc::clone(&seal),
                counters,
                events,
            },
            commands: received_commands,
        };

        *self.handle.lock() = Some(DriverHandle {
            commands,
            task: tokio::spawn(driver.run()),
            me: Arc::new(identity),
            local,
            seal,
            seed_status: seed_receiver,
        });
        Ok(Box::pin(ReceiverStream::new(event_stream)))
    }

    /// The address at which other members reach the socket that is bound to `local`.
    async fn advertised_address(&self, local: SocketAddr) -> std::io::Result<SocketAddr> {
        match self.config.advertise {
            Some(advertise) if advertise.port() != 0 => return Ok(advertise),
            Some(advertise) => return Ok(SocketAddr::new(advertise.ip(), local.port())),
            None => {}
        }

        // If the socket listens on all interfaces, advertise the one that has a route to a seed.
        let seed_address = if local.ip().is_unspecified() {
            let lookups = look_up(&self.config.seeds).await;
            lookups.into_values().flatten().next()
        } else {
            None
        };
        let ip = local_ip_for(local, seed_address).await?;
        Ok(SocketAddr::new(ip, local.port()))
    }

    /// Returns `false` if the driver is not running or its queue is full.
    fn send_command(&self, command: Command) -> bool {
        let handle = self.handle.lock();
        let is_sent = handle
            .as_ref()
            .is_some_and(|handle| handle.commands.try_send(command).is_ok());
        if !is_sent {
            self.counters.dropped.increment();
        }
        is_sent
    }

    async fn request_by_udp(&self, to: GossipPeer, request: Vec<u8>) -> Result<Vec<u8>, PortError> {
        check_length(&request, MAX_GOSSIP_ITEM_BYTES)?;
        let (response_sender, receiver) = oneshot::channel();
        if !self.send_command(Command::Request {
            to,
            request,
            response_sender,
        }) {
            return Err(PortError::Unavailable("gossip is not running, or is overloaded".into()));
        }
        let response = receiver.await;
        response.map_err(|_| PortError::Unknown("no response arrived within a second".into()))
    }

    async fn request_by_tcp(&self, to: GossipPeer, request: Vec<u8>) -> Result<Vec<u8>, PortError> {
        check_length(&request, MAX_PULL_BYTES)?;
        let unavailable = |problem: String| PortError::Unavailable(format!("gossip: {}: {problem}", to.address));
        let (me, local, seal) = match &*self.handle.lock() {
            Some(handle) => (Arc::clone(&handle.me), handle.local, Arc::clone(&handle.seal)),
            None => return Err(unavailable("gossip is not running".into())),
        };

        // Errors are `Unavailable` (not sent) until the connection is open, and then `Unknown` (possibly processed).
        let started_at = tokio::time::Instant::now();
        let connecting = async {
            let permit = self
                .stream_permits
                .acquire()
                .await
                .map_err(|error| unavailable(error.to_string()))?;
            if !self.packet_filter.stream(to.address) {
                return Err(unavailable("blocked by the packet filter".into()));
            }
            let stream = connect(local, to.address).await;
            Ok((permit, stream.map_err(|error| unavailable(error.to_string()))?))
        };
        let (_permit, stream) = timeout(EXCHANGE_TIMEOUT, connecting)
            .await
            .map_err(|_| unavailable("no connection in time".into()))??;

        self.counters.streams_opened.increment();
        let remaining = EXCHANGE_TIMEOUT.saturating_sub(started_at.elapsed());
        let exchange = stream::send_request(stream, &me, &request, seal, Arc::clone(&self.counters));
        let response = timeout(remaining, exchange)
            .await
            .map_err(|_| PortError::Unknown(format!("gossip: {}: no response arrived in time", to.address)))?;
        response.map_err(|error| PortError::Unknown(format!("gossip: {}: {error}", to.address)))
    }
}

fn check_length(request: &[u8], limit: usize) -> Result<(), PortError> {
    if request.len() <= limit {
        return Ok(());
    }
    Err(PortError::Refused(format!(
        "a request may have at most {limit} bytes, but this one has {}",
        request.len()
    )))
}

impl Gossip for SwimGossip {
    fn open(&self, me: GossipNode) -> BoxFuture<'_, Result<GossipStream, PortError>> {
        Box::pin(self.start(me))
    }

    fn broadcast(&self, item: Vec<u8>) {
        // Other nodes would reject an item above `MAX_GOSSIP_ITEM_BYTES` bytes. A full queue is treated like packet
        // loss.
        if item.len() <= MAX_GOSSIP_ITEM_BYTES {
            self.send_command(Command::Broadcast(item));
        } else {
            self.counters.dropped.increment();
        }
    }

    fn ask(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>> {
        Box::pin(self.request_by_udp(to.clone(), request))
    }

    fn pull(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>> {
        Box::pin(self.request_by_tcp(to.clone(), request))
    }

    fn suggest(&self, members: Vec<GossipPeer>) {
        self.send_command(Command::Suggest(members));
    }

    fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (done, receiver) = oneshot::channel();
            if self.send_command(Command::Leave(done)) {
                // Members that miss the message find out by probing.
                let _ = timeout(LEAVE_TIMEOUT, receiver).await;
            }
        })
    }

    fn address(&self) -> Option<SocketAddr> {
        self.handle.lock().as_ref().map(|handle| handle.me.address)
    }

    fn counts(&self) -> GossipCounts {
        self.counters.read()
    }

    fn seeds(&self) -> Option<GossipSeeds> {
        let handle = self.handle.lock();
        let status = handle.as_ref().map(|handle| handle.seed_status.borrow().clone());
        Some(status.unwrap_or_default())
    }

    fn census(&self, members: Vec<SocketAddr>) -> BoxFuture<'_, Result<GossipCensus, PortError>> {
        let (response_sender, receiver) = oneshot::channel();
        self.send_command(Command::Census(CensusRequest {
            members,
            response_sender,
        }));
        let unavailable = |_| PortError::Unavailable("gossip is not running, or is overloaded".into());
        Box::pin(async move { receiver.await.map_err(unavailable) })
    }
}
