//! The driver task: moves bytes between the sockets and the engine, and runs timers and DNS lookups.

mod seeds;
mod sockets;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authmesh::clock::SystemClock;
use authmesh::ports::{Asked, Clock as _, GossipEvent, GossipPeer};
use authmesh_proto::gossip::Seeds;
use authmesh_proto::time::Moment;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::datagram::{FULL_ANSWER, MAX_DATAGRAM};
use crate::engine::{ANSWER_WITHIN, Engine, Event};
use crate::packet_filter::PacketFilter;
use crate::stream::{self, Acceptor, StreamLimits};

pub(crate) use seeds::look_up;
pub(crate) use sockets::{Sockets, connect, own_ip};

/// The queue for commands from the node.
pub(crate) const MAX_COMMANDS: usize = 1024;
/// The queue for events to the node.
pub(crate) const MAX_EVENTS: usize = 1024;
/// The most datagrams to process before checking anything else.
const BATCH: usize = 256;
/// The most tasks for requests, streams and lookups.
const MAX_TASKS: usize = 512;
/// How often to look up the seeds with at most [`FEW`] members.
const LOOK_UP_FEW: Duration = Duration::from_secs(30);
/// How often to look up the seeds with more members.
const LOOK_UP_MANY: Duration = Duration::from_secs(300);
/// How often to look up the seeds while there are few members and a seed has no address.
const LOOK_UP_AGAIN: Duration = Duration::from_secs(2);
const FEW: usize = 3;
/// How long to pause after a failure to accept a stream.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);
/// The time between the two messages that a leaving node sends.
const LEAVE_AGAIN: Duration = Duration::from_millis(50);

/// A command from the node.
#[derive(Debug)]
pub(crate) enum Command {
    Broadcast(Vec<u8>),
    Ask {
        to: GossipPeer,
        request: Vec<u8>,
        answer: oneshot::Sender<Vec<u8>>,
    },
    Suggest(Vec<GossipPeer>),
    Leave(oneshot::Sender<()>),
}

/// The result of a task of the driver.
#[derive(Debug)]
enum Done {
    Answered {
        to: SocketAddr,
        number: u64,
        answer: Vec<u8>,
    },
    /// The addresses of seeds, which are identified by their number.
    LookedUp(Vec<(usize, Vec<SocketAddr>)>),
    LeaveAgain(oneshot::Sender<()>),
    Nothing,
}

#[derive(Debug)]
pub(crate) struct Driver {
    pub(crate) engine: Engine,
    pub(crate) sockets: Sockets,
    pub(crate) packet_filter: Arc<dyn PacketFilter>,
    pub(crate) seeds: Arc<[String]>,
    /// The addresses behind the seeds, for the node.
    pub(crate) named: watch::Sender<Seeds>,
    pub(crate) acceptor: Acceptor,
    pub(crate) commands: mpsc::Receiver<Command>,
}

enum Woken {
    Command(Option<Command>),
    Stream(std::io::Result<(tokio::net::TcpStream, SocketAddr)>),
    Done(Done),
    EventQueue,
    Socket,
    Timer,
    Closed,
}

impl Driver {
    /// Runs until the node drops the event stream.
    pub(crate) async fn run(mut self) {
        let limits = StreamLimits::default();
        let mut tasks = JoinSet::new();
        let mut look_up_at = now();
        let mut looking_up = false;
        let mut accept_from = Moment::ORIGIN;
        let mut buffer = vec![0; MAX_DATAGRAM + 1];
        loop {
            if !looking_up && !self.seeds.is_empty() && look_up_at <= now() {
                looking_up = true;
                let seeds = Arc::clone(&self.seeds);
                tasks.spawn(async move { Done::LookedUp(look_up(&seeds).await) });
            }
            if !self.deliver_events(&mut tasks) {
                return;
            }
            self.transmit();
            if let Some(addresses) = self.engine.named() {
                self.named.send_modify(|named| named.addresses = addresses);
            }
            let mut next = self.engine.next_timer();
            if !looking_up && !self.seeds.is_empty() {
                next = next.min(look_up_at);
            }
            let accepts = accept_from <= now();
            if !accepts {
                next = next.min(accept_from);
            }
            let wait = next.since(now());
            let woken = tokio::select! {
                command = self.commands.recv() => Woken::Command(command),
                done = tasks.join_next(), if !tasks.is_empty() => {
                    Woken::Done(done.and_then(Result::ok).unwrap_or(Done::Nothing))
                }
                _ = self.acceptor.events.reserve(), if self.engine.has_events() => Woken::EventQueue,
                () = self.acceptor.events.closed() => Woken::Closed,
                accepted = self.sockets.tcp.accept(), if accepts => Woken::Stream(accepted),
                _ = self.sockets.udp.readable() => Woken::Socket,
                () = sleep(wait) => Woken::Timer,
            };
            match woken {
                Woken::Command(Some(command)) => self.command(command, &mut tasks),
                Woken::Command(None) | Woken::Closed => return,
                Woken::Stream(Ok((tcp, from))) => self.accepted(tcp, from, &limits, &mut tasks),
                // The process has probably run out of file descriptors, so an immediate retry would fail too.
                Woken::Stream(Err(_)) => accept_from = now().plus(ACCEPT_AGAIN),
                Woken::Done(Done::Answered { to, number, answer }) => self.engine.answer(to, number, &answer, now()),
                Woken::Done(Done::LookedUp(found)) => {
                    looking_up = false;
                    let resolved = self.looked_up(found);
                    look_up_at = now().plus(match (resolved, self.engine.members() <= FEW) {
                        // Without Redis the node founds no cluster while a seed has no address: that node may still be
                        // starting.
                        (false, true) => LOOK_UP_AGAIN,
                        (true, true) => LOOK_UP_FEW,
                        (_, false) => LOOK_UP_MANY,
                    });
                }
                Woken::Done(Done::LeaveAgain(done)) => {
                    self.engine.leave(now());
                    self.transmit();
                    // The caller may have given up.
                    let _ = done.send(());
                }
                Woken::Done(Done::Nothing) | Woken::EventQueue | Woken::Socket | Woken::Timer => {}
            }
            // Datagrams before timers, so that an answer that has already arrived prevents its timeout.
            self.receive(&mut buffer);
            if self.engine.next_timer() <= now() {
                self.engine.timers(now());
            }
        }
    }

    /// Handles a lookup of the seeds. `true`: each of them has an address that this node can reach.
    fn looked_up(&mut self, found: Vec<(usize, Vec<SocketAddr>)>) -> bool {
        let mut resolved = 0;
        for (seed, addresses) in found {
            let bound = self.sockets.bound;
            let addresses = addresses.into_iter().map(sockets::canonical);
            let addresses: Vec<_> = addresses.filter(|to| sockets::reaches(bound, *to)).collect();
            resolved += usize::from(!addresses.is_empty());
            self.engine.looked_up(seed, addresses, now());
        }
        let resolved = resolved == self.seeds.len();
        // In one step: a reader that sees only one of the changes could found a cluster of its own.
        let addresses = self.engine.named();
        self.named.send_modify(|named| {
            named.resolved = resolved;
            if let Some(addresses) = addresses {
                named.addresses = addresses;
            }
        });
        resolved
    }

    fn command(&mut self, command: Command, tasks: &mut JoinSet<Done>) {
        match command {
            Command::Broadcast(item) => {
                self.engine.broadcast(&item, now());
            }
            Command::Ask { to, request, answer } => self.engine.ask(&to, &request, answer, now()),
            Command::Suggest(peers) => self.engine.suggested(peers.iter().map(|peer| peer.address), now()),
            Command::Leave(done) => {
                self.engine.leave(now());
                tasks.spawn(async move {
                    sleep(LEAVE_AGAIN).await;
                    Done::LeaveAgain(done)
                });
            }
        }
    }

    /// Passes events to the node while its queue has space. `false`: the node has dropped the stream, or reads too
    /// slowly.
    fn deliver_events(&mut self, tasks: &mut JoinSet<Done>) -> bool {
        while self.engine.has_events() {
            let permit = match self.acceptor.events.try_reserve() {
                Ok(permit) => permit,
                // End the stream, so that the node opens a new one: membership events must not get lost.
                Err(_) => return !self.engine.is_stuck() && !self.acceptor.events.is_closed(),
            };
            let Some(event) = self.engine.poll_event() else { break };
            permit.send(match event {
                Event::Up(peer) => GossipEvent::Up(peer),
                Event::Down(origin) => GossipEvent::Down(origin),
                Event::Left(origin) => GossipEvent::Left(origin),
                Event::Item(item) => GossipEvent::Item(item),
                Event::Slow(lag) => GossipEvent::Slow(lag),
                Event::Asked { from, number, request } => {
                    if tasks.len() >= MAX_TASKS {
                        self.acceptor.counters.dropped.one();
                        continue;
                    }
                    let (answer, answered) = oneshot::channel();
                    let to = from.address;
                    tasks.spawn(async move {
                        match timeout(ANSWER_WITHIN, answered).await {
                            Ok(Ok(answer)) => Done::Answered { to, number, answer },
                            _ => Done::Nothing,
                        }
                    });
                    GossipEvent::Asked(Asked {
                        from,
                        request,
                        limit: FULL_ANSWER,
                        answer,
                    })
                }
            });
        }
        true
    }

    fn accepted(
        &mut self,
        tcp: tokio::net::TcpStream,
        from: SocketAddr,
        limits: &StreamLimits,
        tasks: &mut JoinSet<Done>,
    ) {
        let from = sockets::canonical(from);
        let Some(permit) = limits.admit(from.ip()) else {
            return self.acceptor.counters.limited.one();
        };
        let acceptor = self.acceptor.clone();
        tasks.spawn(async move {
            // Answers are written in a few large pieces, and Nagle's algorithm would only delay the last one.
            let _ = tcp.set_nodelay(true);
            stream::serve(tcp, from, acceptor, permit).await;
            Done::Nothing
        });
    }

    fn receive(&mut self, buffer: &mut [u8]) {
        for _ in 0..BATCH {
            // On an unconnected socket an error concerns only one datagram.
            let Ok((length, from)) = self.sockets.udp.try_recv_from(buffer) else {
                return;
            };
            self.engine.datagram(sockets::canonical(from), &buffer[..length], now());
            self.transmit();
        }
    }

    fn transmit(&mut self) {
        while let Some((to, sealed)) = self.engine.poll_transmit() {
            if self.packet_filter.datagram(to, sealed.len()) {
                // Best effort: a full socket buffer counts as a lossy network.
                let _ = self
                    .sockets
                    .udp
                    .try_send_to(&sealed, sockets::native(to, self.sockets.bound));
            }
        }
    }
}

fn now() -> Moment {
    SystemClock.boot()
}
