//! Collects the replies of the servers at the configured addresses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::PortError;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::choice;
use super::query::{self, MapReport, QueryError};
use super::sentinel;
use crate::address::Address;
use crate::config::RedisConfig;
use crate::connect::{Connector, Endpoint};

/// For each address. A load balancer shows its servers only by where it sends new connections.
const SAMPLE_CONNECTIONS: usize = 32;
/// The sample of an address ends early if this many connections have all reached the same process.
pub(super) const UNANIMOUS_CONNECTIONS: usize = 8;
/// For each address, unless it has more DNS records. A small hosted Redis has few connections to spare.
pub(super) const CONCURRENT_CONNECTIONS: usize = 4;
/// A sample opens no connection after this time, so that it delays a failover only briefly.
pub(super) const SAMPLE_TIME: Duration = Duration::from_millis(500);
/// The other Sentinels usually learn of a failover within this time.
const FAILOVER_SPREAD_TIME: Duration = Duration::from_millis(200);

#[derive(Clone, Default)]
pub(crate) struct Poll {
    pub(crate) reports: Vec<MapReport>,
    errors: Vec<QueryError>,
    /// The addresses with unfinished queries.
    pending: BTreeSet<Address>,
}

impl Poll {
    pub(super) fn record(&mut self, result: Result<MapReport, QueryError>) {
        match result {
            Ok(report) => self.reports.push(report),
            Err(error) => self.errors.push(error),
        }
    }

    pub(super) fn reports_from(&self, address: &Address) -> impl Iterator<Item = &MapReport> {
        self.reports
            .iter()
            .filter(move |report| report.source.address == *address)
    }

    /// The report of the only process behind `address`, if enough connections show that there is no other.
    pub(super) fn unanimous_report(&self, address: &Address) -> Option<&MapReport> {
        let mut reports = self.reports.iter().filter(|report| report.source.address == *address);
        let has_enough = reports.clone().count() >= UNANIMOUS_CONNECTIONS;
        let first = reports.next().filter(|first| first.server_id.is_some())?;
        (has_enough && reports.all(|report| report.repeats(first))).then_some(first)
    }

    /// Adds the reports of `other` for the addresses that have none, as when only an open connection still works.
    pub(super) fn fill_gaps(&mut self, other: &Self) {
        for report in &other.reports {
            let address = &report.source.address;
            if self.reports_from(address).next().is_none() {
                self.errors.retain(|error| error.source.address != *address);
                self.pending.remove(address);
                self.reports.push(report.clone());
            }
        }
    }

    /// Omits the IPv6 records of a name that replies only over IPv4, and the reverse. They are no further servers.
    pub(crate) fn errors(&self) -> impl Iterator<Item = &QueryError> {
        self.errors.iter().filter(|error| {
            let mut reports = self.reports_from(&error.source.address).peekable();
            reports.peek().is_none() || reports.any(|report| report.source.is_ipv6() == error.source.is_ipv6())
        })
    }

    /// The number of addresses at which a server did not reply, or rejected the node.
    pub(crate) fn silent(&self) -> usize {
        let failed = self.errors().map(|error| &error.source.address);
        BTreeSet::from_iter(failed.chain(&self.pending)).len()
    }

    pub(super) fn has_reached_a_server(&self) -> bool {
        !self.reports.is_empty() || self.errors.iter().any(|error| error.has_replied)
    }

    /// Whether one Redis has a majority, even if each pending address names another.
    fn is_decided(&self) -> bool {
        let candidates = choice::tally(&self.reports, None);
        let mut votes = candidates.iter().map(|candidate| candidate.votes.len());
        votes.next().unwrap_or(0) > votes.sum::<usize>() + self.pending.len()
    }

    /// Explains why the poll has no winner.
    pub(crate) fn to_error(&self) -> PortError {
        let error = QueryError::most_informative(self.errors()).map(|error| error.error.clone());
        if self.reports.is_empty() {
            return error.unwrap_or_else(|| PortError::Unavailable("no address is known".into()));
        }

        let mut replies: Vec<String> = choice::tally(&self.reports, None)
            .iter()
            .flat_map(|candidate| &candidate.votes)
            .map(ToString::to_string)
            .collect();
        replies.sort();
        replies.extend(error.map(|error| error.to_string()));
        PortError::Unavailable(format!(
            "too few servers at redis.url agree on one Redis: {}",
            replies.join("; ")
        ))
    }
}

/// A poll whose queries are running. Clones record into the same poll.
#[derive(Clone, Default)]
pub(super) struct OpenPoll(watch::Sender<Poll>);

impl OpenPoll {
    fn record(&self, result: Result<MapReport, QueryError>) {
        self.0.send_modify(|poll| poll.record(result));
    }

    pub(super) fn spawn_query(
        &self,
        address: &Address,
        query: impl Future<Output = Result<MapReport, QueryError>> + Send + 'static,
    ) {
        let poll = self.clone();
        self.spawn(address, async move { poll.record(query.await) });
    }

    /// The address is pending until `queries` ends. The task outlives the poll, so that a slow Sentinel still gets its
    /// subscription.
    fn spawn(&self, address: &Address, queries: impl Future<Output = ()> + Send + 'static) {
        self.0.send_if_modified(|poll| poll.pending.insert(address.clone()));
        let address = address.clone();
        let poll = self.clone();
        tokio::spawn(async move {
            queries.await;
            poll.0.send_if_modified(|poll| poll.pending.remove(&address));
        });
    }

    /// Like [`Self::close`] without patience, but also ends soon after a reply with a higher epoch than `epoch`. While a
    /// failover spreads, the Sentinels disagree, and waiting for a hung one would only delay the sample.
    pub(super) async fn close_at_failover(self, epoch: u64) -> Poll {
        let mut poll = self.0.subscribe();
        let failover = async move {
            let _ = poll
                .wait_for(|poll| poll.reports.iter().any(|report| report.epoch > epoch))
                .await;
            tokio::time::sleep(FAILOVER_SPREAD_TIME).await;
            poll.borrow().clone()
        };
        tokio::select! {
            poll = self.close(Duration::ZERO) => poll,
            poll = failover => poll,
        }
    }

    /// Waits for all queries. After `patience`, it waits only while the rest could change the winner.
    pub(super) async fn close(self, patience: Duration) -> Poll {
        let mut poll = self.0.subscribe();
        drop(self);

        let _ = tokio::time::timeout(patience, poll.wait_for(|poll| poll.pending.is_empty())).await;
        let _ = poll.wait_for(|poll| poll.pending.is_empty() || poll.is_decided()).await;
        poll.borrow().clone()
    }
}

/// Queries each configured address on many new connections, across its DNS records. With Sentinels, `config` must have
/// their credentials. `patience`: see [`OpenPoll::close`].
pub(crate) async fn sample(config: &Arc<RedisConfig>, patience: Duration) -> Poll {
    let poll = OpenPoll::default();
    // Reading the system's certificates takes longer than a connection, so all connections share one connector.
    let connector = Connector::load(config);
    for address in &config.seeds {
        match &connector {
            Ok(connector) => {
                let sampler = Sampler {
                    config: Arc::clone(config),
                    connector: connector.clone(),
                    poll: poll.clone(),
                };
                poll.spawn(address, sampler.sample_address(address.clone()));
            }
            Err(error) => poll.record(Err(QueryError::new(Endpoint::direct(address), error.clone()))),
        }
    }
    poll.close(patience).await
}

#[derive(Clone)]
struct Sampler {
    config: Arc<RedisConfig>,
    connector: Connector,
    poll: OpenPoll,
}

impl Sampler {
    async fn sample_address(self, address: Address) {
        let endpoints = Endpoint::lookup(&address, self.config.connect_timeout).await;
        let concurrency = endpoints.len().max(CONCURRENT_CONNECTIONS);
        let rounds = SAMPLE_CONNECTIONS.div_ceil(concurrency);

        let mut tasks = JoinSet::new();
        for endpoint in endpoints.into_iter().cycle().take(concurrency) {
            tasks.spawn(self.clone().sample_endpoint(endpoint, rounds));
        }
        while tasks.join_next().await.is_some() {}
    }

    async fn sample_endpoint(self, endpoint: Endpoint, rounds: usize) {
        let started_at = Instant::now();
        for _ in 0..rounds {
            let result = match &self.config.sentinel_primary {
                Some(name) => sentinel::query_once(&self.config, &self.connector, &endpoint, name).await,
                None => query::query_once(&self.config, &self.connector, endpoint.clone()).await,
            };
            // Further attempts would only burden a full server, or count as failed logins.
            let is_refused = result.as_ref().is_err_and(QueryError::is_refusal);
            self.poll.record(result);

            let is_unanimous = self.poll.0.borrow().unanimous_report(&endpoint.address).is_some();
            if is_refused || is_unanimous || started_at.elapsed() >= SAMPLE_TIME {
                return;
            }
        }
    }
}
