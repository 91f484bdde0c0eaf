//! The task that moves bytes between the sockets and the engine, and runs timers and DNS lookups. It receives the
//! node's commands, and sends it events.

mod census;
mod responses;
mod seeds;
mod sockets;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::ports::{Clock as _, GossipEvent, GossipPeer, GossipRequest};
use authmesh_proto::gossip::{Census, Seeds};
use authmesh_proto::time::Moment;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::datagram::{MAX_DATAGRAM_BYTES, TARGET_RESPONSE_BYTES};
use crate::engine::{Engine, Event};
use crate::packet_filter::PacketFilter;
use crate::stream::{self, Acceptor, StreamLimits};

use census::Survey;
use responses::{PendingResponses, Response};
use seeds::Lookups;
pub(crate) use seeds::look_up;
pub(crate) use sockets::{Sockets, connect, local_ip_for};

pub(crate) const COMMAND_QUEUE_SIZE: usize = 1024;
pub(crate) const EVENT_QUEUE_SIZE: usize = 1024;
/// How many datagrams to process before the loop checks its other inputs.
const RECEIVE_BATCH: usize = 256;
/// The same for commands. The responses to these requests must fit the socket's buffer.
const COMMAND_BATCH: usize = 16;
/// How often to look up the seeds while the node knows at most [`FEW_MEMBERS`] members.
const SMALL_CLUSTER_LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
const LOOKUP_INTERVAL: Duration = Duration::from_secs(300);
/// How often to look up the seeds while there are few members and a seed has no address.
const LOOKUP_RETRY_DELAY: Duration = Duration::from_secs(2);
const FEW_MEMBERS: usize = 3;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// A leaving node sends its leave message twice, this far apart, in case one is lost.
const LEAVE_REPEAT_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) enum Command {
    Broadcast(Vec<u8>),
    /// Send a request to a member in a datagram.
    Request {
        to: GossipPeer,
        request: Vec<u8>,
        response_sender: oneshot::Sender<Vec<u8>>,
    },
    /// Contact these members, whose addresses the node has read from Redis.
    Suggest(Vec<GossipPeer>),
    Census(CensusRequest),
    /// Leave the cluster, and signal when the members have been told.
    Leave(oneshot::Sender<()>),
}

#[derive(Debug)]
pub(crate) struct CensusRequest {
    pub(crate) members: Vec<SocketAddr>,
    pub(crate) response_sender: oneshot::Sender<Census>,
}

#[derive(Debug)]
enum TaskOutput {
    SeedAddresses(Lookups),
    CensusLookup(Lookups, CensusRequest),
    /// It is time to send the second leave message.
    RepeatLeave(oneshot::Sender<()>),
    Nothing,
}

#[derive(Debug)]
pub(crate) struct Driver {
    pub(crate) engine: Engine,
    pub(crate) sockets: Sockets,
    /// Can block outgoing packets, to simulate network faults.
    pub(crate) packet_filter: Arc<dyn PacketFilter>,
    pub(crate) seeds: Arc<[String]>,
    /// Tells the node whether the seeds resolve, and the origin that responds at each of their `addresses`.
    pub(crate) seed_status: watch::Sender<Seeds>,
    /// What the tasks for incoming TCP connections share, including the event queue to the node.
    pub(crate) acceptor: Acceptor,
    pub(crate) commands: mpsc::Receiver<Command>,
}

enum Wakeup {
    Command(Option<Command>),
    TcpConnection(std::io::Result<(tokio::net::TcpStream, SocketAddr)>),
    Task(TaskOutput),
    Responses(Vec<Response>),
    EventQueueHasRoom,
    Datagram,
    Timer,
    EventQueueClosed,
}

impl Driver {
    /// Runs until the node closes the event queue.
    pub(crate) async fn run(mut self) {
        let limits = StreamLimits::default();
        let mut tasks = JoinSet::new();
        let mut responses = PendingResponses::default();
        let mut timer = pin!(sleep(Duration::ZERO));
        let mut timer_at = Moment::ORIGIN;
        let mut look_up_at = now();
        let mut is_resolving = false;
        let mut accept_resumes_at = Moment::ORIGIN; // Time zero, so accepting starts at once.
        // One byte more than the limit, so that an oversized datagram can be recognized.
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES + 1];

        loop {
            if !is_resolving && !self.seeds.is_empty() && look_up_at <= now() {
                is_resolving = true;
                let seeds = Arc::clone(&self.seeds);
                tasks.spawn(async move { TaskOutput::SeedAddresses(look_up(&seeds).await) });
            }

            responses.remove_expired(now());
            if !self.deliver_events(&mut responses) {
                return;
            }
            self.transmit();
            if let Some(origins) = self.engine.take_seed_origins() {
                self.seed_status.send_modify(|status| status.addresses = origins);
            }

            let mut wake_at = self.engine.next_timer();
            if !is_resolving && !self.seeds.is_empty() {
                wake_at = wake_at.min(look_up_at);
            }
            let is_accepting = accept_resumes_at <= now();
            if !is_accepting {
                wake_at = wake_at.min(accept_resumes_at);
            }
            // Setting a timer can wake the runtime's other threads.
            if std::mem::replace(&mut timer_at, wake_at) != wake_at || timer.is_elapsed() {
                timer.set(sleep(wake_at.since(now())));
            }

            let wakeup = tokio::select! {
                command = self.commands.recv() => Wakeup::Command(command),
                result = tasks.join_next(), if !tasks.is_empty() => {
                    Wakeup::Task(result.and_then(Result::ok).unwrap_or(TaskOutput::Nothing))
                }
                ready = responses.ready() => Wakeup::Responses(ready),
                _ = self.acceptor.events.reserve(), if self.engine.has_events() => Wakeup::EventQueueHasRoom,
                () = self.acceptor.events.closed() => Wakeup::EventQueueClosed,
                accepted = self.sockets.tcp.accept(), if is_accepting => Wakeup::TcpConnection(accepted),
                _ = self.sockets.udp.readable() => Wakeup::Datagram,
                () = &mut timer => Wakeup::Timer,
            };

            match wakeup {
                Wakeup::Command(Some(command)) => {
                    self.handle_command(command, &mut tasks);
                    self.handle_queued_commands(&mut tasks);
                }
                Wakeup::Command(None) | Wakeup::EventQueueClosed => return,
                Wakeup::TcpConnection(Ok((tcp, from))) => self.serve_tcp(tcp, from, &limits, &mut tasks),
                // The process has probably run out of file descriptors, so an immediate retry would fail too.
                Wakeup::TcpConnection(Err(_)) => accept_resumes_at = now().plus(ACCEPT_RETRY_DELAY),
                Wakeup::Responses(ready) => {
                    for Response { to, number, bytes } in ready {
                        self.engine.respond(to, number, &bytes, now());
                    }
                }
                Wakeup::Task(TaskOutput::SeedAddresses(lookups)) => {
                    is_resolving = false;
                    let is_resolved = self.apply_lookup(&lookups);
                    look_up_at = now().plus(self.lookup_delay(is_resolved));
                }
                Wakeup::Task(TaskOutput::CensusLookup(lookups, request)) => self.probe(&lookups, request, &mut tasks),
                Wakeup::Task(TaskOutput::RepeatLeave(done)) => {
                    self.engine.leave(now());
                    self.transmit();
                    // The caller may have given up.
                    let _ = done.send(());
                }
                Wakeup::Task(TaskOutput::Nothing) | Wakeup::EventQueueHasRoom | Wakeup::Datagram | Wakeup::Timer => {}
            }

            // Receive before running the timers, so that a response that has already arrived does not time out.
            self.receive(&mut buffer);
            if self.engine.next_timer() <= now() {
                self.engine.run_timers(now());
            }
        }
    }

    /// The time until the next DNS lookup of the seeds. `is_resolved`: every seed has an address.
    fn lookup_delay(&self, is_resolved: bool) -> Duration {
        match (is_resolved, self.engine.member_count() <= FEW_MEMBERS) {
            // Retry soon: a seed without an address may still be starting, and a node without Redis
            // does not form a new cluster until every seed has one.
            (false, true) => LOOKUP_RETRY_DELAY,
            (true, true) => SMALL_CLUSTER_LOOKUP_INTERVAL,
            (_, false) => LOOKUP_INTERVAL,
        }
    }

    /// Applies a DNS lookup. Returns whether every seed has an address that this node can reach.
    fn apply_lookup(&mut self, lookups: &Lookups) -> bool {
        let mut resolved_count = 0;
        for (seed, addresses) in lookups {
            let local = self.sockets.local;
            let addresses: Vec<_> = addresses
                .iter()
                .copied()
                .filter(|to| sockets::can_reach(local, *to))
                .collect();
            resolved_count += usize::from(!addresses.is_empty());
            self.engine.update_seed(*seed, addresses, now());
        }
        let is_resolved = resolved_count == self.seeds.len();

        // Publish both fields at once. With `resolved` set but an outdated list of origins, the node could conclude
        // that it has reached its seeds, and bootstrap a separate cluster.
        let origins = self.engine.take_seed_origins();
        self.seed_status.send_modify(|status| {
            status.resolved = is_resolved;
            if let Some(origins) = origins {
                status.addresses = origins;
            }
        });
        is_resolved
    }

    fn probe(&mut self, lookups: &Lookups, request: CensusRequest, tasks: &mut JoinSet<TaskOutput>) {
        self.apply_lookup(lookups);
        let local = self.sockets.local;
        let mut survey = Survey::new(&self.seeds, lookups, self.engine.own_address(), request.members);
        // A node that SWIM has met counts as a member, under the address that it advertises.
        survey.retain_seeds(|address| sockets::can_reach(local, address) && !self.engine.has_met(address));
        let packet_filter = Arc::clone(&self.packet_filter);
        tasks.spawn(async move {
            // The node may have given up.
            let _ = request.response_sender.send(survey.probe(local, &*packet_filter).await);
            TaskOutput::Nothing
        });
    }

    /// A push has a command for each member.
    fn handle_queued_commands(&mut self, tasks: &mut JoinSet<TaskOutput>) {
        for _ in 0..COMMAND_BATCH {
            let Ok(command) = self.commands.try_recv() else { return };
            self.handle_command(command, tasks);
        }
    }

    fn handle_command(&mut self, command: Command, tasks: &mut JoinSet<TaskOutput>) {
        match command {
            Command::Broadcast(item) => {
                self.engine.broadcast(&item, now());
            }
            Command::Request {
                to,
                request,
                response_sender,
            } => self.engine.request(&to, &request, response_sender, now()),
            Command::Suggest(members) => self.engine.suggest(members.iter().map(|member| member.address), now()),
            Command::Census(request) => {
                let seeds = Arc::clone(&self.seeds);
                tasks.spawn(async move { TaskOutput::CensusLookup(look_up(&seeds).await, request) });
            }
            Command::Leave(done) => {
                self.engine.leave(now());
                tasks.spawn(async move {
                    sleep(LEAVE_REPEAT_DELAY).await;
                    TaskOutput::RepeatLeave(done)
                });
            }
        }
    }

    /// Passes events to the node while its queue has space. Returns `false` if the node has closed the queue, or
    /// reads too slowly.
    fn deliver_events(&mut self, responses: &mut PendingResponses) -> bool {
        while self.engine.has_events() {
            let permit = match self.acceptor.events.try_reserve() {
                Ok(permit) => permit,
                // Membership events must not be dropped. If too many wait, stop; the node then starts a new driver.
                Err(_) => return !self.engine.is_stuck() && !self.acceptor.events.is_closed(),
            };
            let Some(event) = self.engine.poll_event() else { break };

            permit.send(match event {
                Event::Up(member) => GossipEvent::Up(member),
                Event::Down(origin) => GossipEvent::Down(origin),
                Event::Left(origin) => GossipEvent::Left(origin),
                Event::Item(item) => GossipEvent::Item(item),
                // This node's timers ran late by `lag`.
                Event::Slow(lag) => GossipEvent::Slow(lag),
                Event::Request { from, number, request } => {
                    let Some(response_sender) = responses.add(from.address, number, now()) else {
                        self.acceptor.counters.dropped.increment();
                        continue;
                    };
                    GossipEvent::Asked(GossipRequest {
                        from,
                        request,
                        limit: TARGET_RESPONSE_BYTES,
                        answer: response_sender,
                    })
                }
            });
        }
        true
    }

    fn serve_tcp(
        &mut self,
        tcp: tokio::net::TcpStream,
        from: SocketAddr,
        limits: &StreamLimits,
        tasks: &mut JoinSet<TaskOutput>,
    ) {
        let from = sockets::canonical(from);
        let Some(permit) = limits.admit(from.ip()) else {
            return self.acceptor.counters.limited.increment();
        };
        let acceptor = self.acceptor.clone();
        tasks.spawn(async move {
            // Responses are written in a few large pieces, and Nagle's algorithm would only delay the last piece.
            let _ = tcp.set_nodelay(true);
            stream::serve(tcp, from, acceptor, permit).await;
            TaskOutput::Nothing
        });
    }

    fn receive(&mut self, buffer: &mut [u8]) {
        for _ in 0..RECEIVE_BATCH {
            // On an unconnected socket an error concerns only one datagram.
            let Ok((length, from)) = self.sockets.udp.try_recv_from(buffer) else {
                return;
            };
            self.engine
                .handle_datagram(sockets::canonical(from), &buffer[..length], now());
            self.transmit();
        }
    }

    fn transmit(&mut self) {
        while let Some((to, datagram)) = self.engine.poll_transmit() {
            if self.packet_filter.datagram(to, datagram.len()) {
                // Best effort: a full socket buffer is treated like packet loss.
                let _ = self
                    .sockets
                    .udp
                    .try_send_to(&datagram, sockets::to_family(to, self.sockets.local));
            }
        }
    }
}

fn now() -> Moment {
    SystemClock.boot()
}
