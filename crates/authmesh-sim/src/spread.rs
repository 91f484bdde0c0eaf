//! Checks and measures gossip in a large cluster: whether all nodes join and stay coherent, how fast a statement
//! spreads, and how much traffic that takes.
//!
//! Only the gossip state machines run. SWIM reports every member as up from the start. Redis lists the members and
//! renews leases, but carries no statements. There are no best-effort broadcasts, because only direct messages and
//! polls are guaranteed to spread a statement.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use authmesh_proto::gossip::{Action, Census, Gossip, GossipConfig, Input, MemberInfo, Registered, Speaks};
use authmesh_proto::ident::{EntryName, Origin, StatementId};
use authmesh_proto::revocations::RevocationTable;
use authmesh_proto::statement::{KINDS, Statement, StatementBody};
use authmesh_proto::time::{Moment, Now};
use authmesh_proto::{announced, wire};

use crate::clock::{MS, Nanos, SECOND, START_TIME};
use crate::rng::Rng;

const JOIN_TIMEOUT: Nanos = 60 * SECOND;
/// Longer than a lease, so that a node that cannot renew its lease is found.
const PHASE_DURATION: Nanos = 4 * SECOND;
/// How long a statement may take until every member has confirmed it: the default wait for a receipt.
const RECEIPT_TIMEOUT: Nanos = 2 * SECOND;
const LEASE_CHECK_PERIOD: Nanos = 100 * MS;
/// The size limit of a response in a datagram, as the UDP transport sets it.
const MAX_DATAGRAM_BYTES: usize = 1198;
const MAX_STREAM_BYTES: usize = 1 << 20;
/// The nodes' monotonic clocks at the start.
const BOOT_TIME: Nanos = 1000 * SECOND;

#[derive(Debug, Clone)]
pub struct Report {
    pub nodes: usize,
    /// How long it took until every node knew all others and was coherent. `None`: that never happened.
    pub join_time: Option<Duration>,
    /// The size of the largest poll or response, before encryption.
    pub max_datagram_bytes: usize,
    /// How many polls got no response, because the response exceeded the size limit.
    pub oversized: u64,
    pub phases: Vec<Phase>,
}

/// The results of one phase: the cluster idles for some seconds, and then one node sends one statement.
#[derive(Debug, Clone)]
pub struct Phase {
    /// Says which nodes can reach Redis in this phase.
    pub name: &'static str,
    /// Polls and responses that an idle node sends per second.
    pub datagrams: f64,
    /// The bytes that an idle node sends per second, before encryption.
    pub bytes: f64,
    /// How long the statement took to reach the last node. `None`: it did not arrive in time.
    pub spread_time: Option<Duration>,
    /// How long it took until every member had confirmed the statement. `None`: that did not happen in time.
    pub receipt_time: Option<Duration>,
    /// How many nodes were blind at any time.
    pub blind: usize,
}

impl Report {
    /// Whether all nodes joined, stayed coherent and confirmed each statement, with datagrams within the limit.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        let is_good = |phase: &Phase| phase.blind == 0 && phase.spread_time.is_some() && phase.receipt_time.is_some();
        let fits = self.oversized == 0 && self.max_datagram_bytes <= MAX_DATAGRAM_BYTES;
        self.join_time.is_some() && fits && self.phases.iter().all(is_good)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |time: Option<Duration>| time.map_or("never".to_owned(), |time| format!("{} ms", time.as_millis()));
        write!(
            f,
            "{} nodes: joined after {}, largest message {} bytes, {} too large",
            self.nodes,
            show(self.join_time),
            self.max_datagram_bytes,
            self.oversized
        )?;
        for phase in &self.phases {
            write!(
                f,
                "\n  {:<22} {:>5.1} datagrams {:>6.0} bytes   spread {:>7}   receipt {:>7}   {} blind",
                phase.name,
                phase.datagrams,
                phase.bytes,
                show(phase.spread_time),
                show(phase.receipt_time),
                phase.blind
            )?;
        }
        Ok(())
    }
}

/// Where the response to a request goes.
#[derive(Clone, Copy)]
struct Requester {
    node: usize,
    /// The ID that the requester gave its request.
    exchange: u64,
    by_stream: bool,
}

enum SpreadEvent {
    Request(Requester, Vec<u8>),
    /// [`Requester::exchange`] and the response.
    Response(u64, Vec<u8>),
    Timer,
    /// The node reads from Redis, as it does every second.
    ReadRedis,
    /// A census ends. There are no seeds, and no node has stopped, so it finds nothing.
    Census,
}

struct SpreadNode {
    machine: Gossip,
    timer_at: Nanos,
    has_redis: bool,
    redis_lease_end: Moment,
    /// The end of the lease at the last check.
    lease_end: Moment,
    was_blind: bool,
    /// When the node applied the statement of the current phase.
    applied_at: Option<Nanos>,
}

struct Cluster {
    now: Nanos,
    nodes: Vec<SpreadNode>,
    /// The revocation table of all nodes. It stays empty, because only invalidations are sent.
    revocations: RevocationTable,
    /// Events by time and order of creation, each with its node.
    queue: BTreeMap<(Nanos, u64), (usize, SpreadEvent)>,
    sequence: u64,
    rng: Rng,
    loss_per_mille: u64,
    /// The sender of the request that is being handled, until it has its response.
    requester: Option<Requester>,
    datagrams: u64,
    bytes: u64,
    /// When all members had confirmed the statement of the current phase.
    confirmed_at: Option<Nanos>,
    report: Report,
}

fn member_info(number: usize) -> MemberInfo {
    MemberInfo {
        origin: Origin(Rng::new(number as u64).bytes()),
        address: number.to_string(),
        name: String::new(),
    }
}

const fn local_time(now: Nanos) -> Now {
    Now {
        boot: Moment::from_nanos(BOOT_TIME + now),
        wall: START_TIME,
    }
}

impl Cluster {
    fn schedule(&mut self, at: Nanos, node: usize, event: SpreadEvent) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), (node, event));
    }

    /// Gives a node an input, or with `None` runs its timers.
    fn input(&mut self, node: usize, input: Option<Input>) {
        let now = local_time(self.now);
        match input {
            Some(input) => self.nodes[node].machine.handle(now, input, &self.revocations),
            None => self.nodes[node].machine.tick(now),
        }
        while let Some(action) = self.nodes[node].machine.poll() {
            self.execute(node, action);
        }
        let SpreadNode { machine, timer_at, .. } = &mut self.nodes[node];
        let timeout = machine.poll_timeout().as_nanos().saturating_sub(BOOT_TIME);
        let due = timeout.max(self.now + 1);
        if due < *timer_at || *timer_at <= self.now {
            *timer_at = due;
            self.schedule(due, node, SpreadEvent::Timer);
        }
    }

    fn execute(&mut self, node: usize, action: Action) {
        let by_stream = matches!(action, Action::RequestByTcp { .. });
        match action {
            Action::RequestByUdp { exchange, to, request } | Action::RequestByTcp { exchange, to, request } => {
                let Ok(to) = to.address.parse() else { return };
                let requester = Requester {
                    node,
                    exchange,
                    by_stream,
                };
                self.transmit(to, by_stream, request.len(), SpreadEvent::Request(requester, request));
            }
            Action::Respond { response, .. } => {
                if let Some(to) = self.requester.take() {
                    let bytes = response.len();
                    let event = SpreadEvent::Response(to.exchange, response);
                    self.transmit(to.node, to.by_stream, bytes, event);
                }
            }
            Action::TakeCensus(_) => self.schedule(self.now + MS, node, SpreadEvent::Census),
            Action::Apply(_) => self.nodes[node].applied_at = Some(self.now),
            Action::Confirmed { everywhere: true, .. } => self.confirmed_at = self.confirmed_at.or(Some(self.now)),
            _ => {}
        }
    }

    fn transmit(&mut self, to: usize, by_stream: bool, bytes: usize, event: SpreadEvent) {
        self.bytes += bytes as u64;
        if !by_stream {
            self.datagrams += 1;
            self.report.max_datagram_bytes = self.report.max_datagram_bytes.max(bytes);
        }
        if by_stream || !self.rng.per_mille(self.loss_per_mille) {
            let at = self.now + self.rng.between(MS / 5, 5 * MS);
            self.schedule(at, to, event);
        }
    }

    fn handle(&mut self, node: usize, event: SpreadEvent) {
        match event {
            SpreadEvent::Timer if self.nodes[node].timer_at == self.now => self.input(node, None),
            SpreadEvent::Timer => {}
            SpreadEvent::Response(exchange, response) => {
                let response = Some(response);
                self.input(node, Some(Input::Response { exchange, response }));
            }
            SpreadEvent::Request(requester, request) => {
                self.requester = Some(requester);
                let input = Input::Request {
                    // The ID that the response refers to. It is unused, because one request is handled at a time.
                    request_id: 0,
                    from: member_info(requester.node),
                    request,
                    limit: if requester.by_stream {
                        MAX_STREAM_BYTES
                    } else {
                        MAX_DATAGRAM_BYTES
                    },
                };
                self.input(node, Some(input));
                // `execute` takes the requester when it responds. If it is still here, the response was too large.
                self.report.oversized += u64::from(self.requester.take().is_some());
            }
            SpreadEvent::Census => self.input(node, Some(Input::Census(Some(Census::default())))),
            SpreadEvent::ReadRedis => {
                if self.nodes[node].has_redis {
                    let now = local_time(self.now).boot;
                    // The node renews its registration, and gets a Redis proof.
                    self.nodes[node].redis_lease_end = now.plus(self.nodes[node].machine.config().lease);
                    self.input(node, Some(Input::RegistrationWritten(now)));
                    self.input(node, Some(Input::Proven(now)));
                }
                self.schedule(self.now + SECOND, node, SpreadEvent::ReadRedis);
            }
        }
    }

    /// Runs until `is_done` holds at a check of the leases, or for `timeout`. Returns whether it held.
    fn run(&mut self, timeout: Nanos, is_done: impl Fn(&Self) -> bool) -> bool {
        (0..timeout / LEASE_CHECK_PERIOD).any(|_| {
            let check_at = self.now + LEASE_CHECK_PERIOD;
            while let Some(entry) = self.queue.first_entry()
                && entry.key().0 <= check_at
            {
                let ((at, _), (node, event)) = entry.remove_entry();
                self.now = at;
                self.handle(node, event);
            }
            self.now = check_at;
            let now = local_time(check_at).boot;
            for node in &mut self.nodes {
                // The lease from the last check must have lasted until this one.
                node.was_blind |= node.lease_end <= now;
                node.lease_end = node.machine.renewed(node.lease_end, now, node.redis_lease_end);
            }
            is_done(self)
        })
    }

    fn read_registrations(&mut self, node: usize, registered: &[Registered]) {
        let now = local_time(self.now).boot;
        self.input(node, Some(Input::Registered(now, registered.to_vec())));
    }

    /// Starts all nodes, and runs until they have joined and have polled each other.
    fn join(&mut self, has_redis: bool) {
        let count = self.nodes.len();
        // A registration that was just renewed, and whose view has the reading node.
        let register = |number| Registered {
            info: member_info(number),
            unchanged_for: Duration::ZERO,
            was_renewed: true,
            knows_me: true,
        };
        let registered: Vec<Registered> = (0..count).map(register).collect();
        for node in 0..count {
            // Staggers the nodes' polls over one period.
            self.now = node as u64 * 200 * MS / count as u64;
            if has_redis {
                let now = local_time(self.now).boot;
                self.input(node, Some(Input::RegistrationWritten(now)));
                self.now += 1;
                self.read_registrations(node, &registered);
                self.input(node, Some(Input::Proven(now)));
                let first_read = 200 * MS + self.rng.below(SECOND);
                self.schedule(first_read, node, SpreadEvent::ReadRedis);
            }
            for member in &registered {
                self.input(node, Some(Input::Up(member.info.clone())));
            }
        }
        if has_redis {
            // A node registers and reads the registrations again one second after its list of members has changed.
            self.run(SECOND, |_| false);
            for node in 0..count {
                self.read_registrations(node, &registered);
            }
        }
        let has_joined = self.run(JOIN_TIMEOUT, |cluster| {
            let now = local_time(cluster.now).boot;
            let mut nodes = cluster.nodes.iter();
            nodes.all(|node| node.lease_end > now && node.machine.members().count() + 1 == count)
        });
        self.report.join_time = has_joined.then(|| Duration::from_nanos(self.now));
        // With Redis, a node polls 80 new members a second. It drops to its idle rate one lease after the last one.
        let settle_time = if has_redis {
            count as u64 * SECOND / 80 + PHASE_DURATION
        } else {
            SECOND
        };
        self.run(settle_time, |_| false);
    }

    /// Runs a phase in which the first `without_redis` nodes do not reach Redis.
    fn run_phase(&mut self, name: &'static str, without_redis: usize) {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            (node.has_redis, node.was_blind, node.applied_at) = (number >= without_redis, false, None);
        }
        (self.datagrams, self.bytes, self.confirmed_at) = (0, 0, None);
        self.run(PHASE_DURATION, |_| false);
        let node_seconds = (self.nodes.len() as u64 * PHASE_DURATION / SECOND) as f64;
        let datagrams = self.datagrams as f64 / node_seconds;
        let bytes = self.bytes as f64 / node_seconds;

        // The last node creates the invalidation of a cache entry, and waits for the confirmations.
        let start = self.now;
        let sender = self.nodes.len() - 1;
        let entry = EntryName([9; 32]);
        let statement_id = StatementId {
            origin: member_info(sender).origin,
            channel: entry.slot().channel,
            counter: self.report.phases.len() as u64 + 1,
        };
        let statement = Statement {
            id: statement_id,
            body: StatementBody::KeyInvalidation(entry),
        };
        self.nodes[sender].applied_at = Some(start);
        self.input(sender, Some(Input::Created(statement)));
        self.input(sender, Some(Input::Await(statement_id)));
        self.run(RECEIPT_TIMEOUT, |cluster| cluster.confirmed_at.is_some());
        self.input(sender, Some(Input::Unawait(statement_id)));
        let mut applied_times = self.nodes.iter().map(|node| node.applied_at);
        let last_applied = applied_times.try_fold(start, |last, at| Some(last.max(at?)));
        let elapsed = |at: Nanos| Duration::from_nanos(at - start);
        self.report.phases.push(Phase {
            name,
            datagrams,
            bytes,
            spread_time: last_applied.map(elapsed),
            receipt_time: self.confirmed_at.map(elapsed),
            blind: self.nodes.iter().filter(|node| node.was_blind).count(),
        });
    }
}

/// Runs a cluster of at least two nodes. If it has Redis, first one node loses Redis, and then all do.
#[must_use]
pub fn measure(nodes: usize, has_redis: bool, loss_per_mille: u64, seed: u64) -> Report {
    let mut rng = Rng::new(seed);
    let start_node = |number: usize| {
        let config = GossipConfig {
            has_log: has_redis,
            // Without Redis, this many nodes must meet before they form a cluster.
            expect: nodes,
            seed: rng.next(),
            // The wire versions, statement kinds and token lifetime (24 h) that a real node announces, so that
            // responses have their real size.
            speaks: Speaks {
                versions: wire::VERSIONS.to_vec(),
                kinds: KINDS.into_iter().chain([announced::lifetime(24)]).collect(),
            },
            ..GossipConfig::default()
        };
        SpreadNode {
            machine: Gossip::new(config, member_info(number), local_time(0).boot),
            timer_at: 0,
            has_redis,
            redis_lease_end: Moment::ORIGIN,
            lease_end: Moment::ORIGIN,
            was_blind: false,
            applied_at: None,
        }
    };
    let mut cluster = Cluster {
        now: 0,
        nodes: (0..nodes).map(start_node).collect(),
        revocations: RevocationTable::new(1),
        queue: BTreeMap::new(),
        sequence: 0,
        rng,
        loss_per_mille,
        requester: None,
        datagrams: 0,
        bytes: 0,
        confirmed_at: None,
        report: Report {
            nodes,
            join_time: None,
            max_datagram_bytes: 0,
            oversized: 0,
            phases: Vec::new(),
        },
    };
    cluster.join(has_redis);
    if has_redis {
        cluster.run_phase("with Redis", 0);
        cluster.run_phase("one node loses Redis", 1);
        cluster.run_phase("all nodes lose Redis", nodes);
    } else {
        cluster.run_phase("without Redis", nodes);
    }
    cluster.report
}
