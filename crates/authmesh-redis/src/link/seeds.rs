//! The routine check of the configured addresses of a single server or a Redis Cluster. It needs at most one connection
//! beyond those that the node renews anyway, so the addresses and their DNS records take turns.

use std::sync::Arc;
use std::time::Duration;

use super::Link;
use super::map::SlotMap;
use super::poll::{OpenPoll, Poll};
use super::query::{self, MapReport, QueryError};
use super::slot::SlotId;
use crate::address::Address;
use crate::config::RedisConfig;
use crate::connect::{Connector, Endpoint};

impl Link {
    /// `turn` is the number of earlier checks.
    pub(super) async fn check_seeds(&self, known_map: Option<&SlotMap>, turn: usize) -> Poll {
        let seeds = &self.config().seeds;
        let (in_use, mut others): (Vec<&Address>, Vec<&Address>) = seeds.iter().partition(|seed| match known_map {
            Some(map) => SlotId::all().any(|slot| map.primary(slot) == Some(*seed)),
            None => seeds.len() == 1,
        });
        let poll = OpenPoll::default();
        for seed in &in_use {
            poll.spawn_query(seed, query::configured_server(self.server(seed)));
        }
        let mut poll = poll.close(Duration::ZERO).await;
        // The other addresses cannot outvote half of the list.
        if !poll.reports.is_empty() && 2 * in_use.len() >= seeds.len() {
            return poll;
        }

        // The shared connection may always reach the same hung record, or fail because one record is stale.
        if let (None, [seed]) = (known_map, &seeds[..])
            && (self.server(seed).leads_to_several_primaries()
                || Endpoint::lookup(seed, self.config().connect_timeout).await.len() > 1)
        {
            others.push(seed);
        }

        let count = others.len().max(1);
        others.rotate_left(turn % count);
        let mut queries = Vec::new();
        for seed in others {
            queries.push(query_any_record(Arc::clone(&self.0.config), seed.clone(), turn / count));
        }
        let results = query::staggered(queries, |results| results.iter().any(is_healthy)).await;
        for result in results.into_iter().flatten() {
            poll.record(result);
        }
        poll
    }
}

fn is_healthy(result: &Result<MapReport, QueryError>) -> bool {
    result.as_ref().is_ok_and(|report| report.is_healthy)
}

async fn query_any_record(config: Arc<RedisConfig>, seed: Address, turn: usize) -> Vec<Result<MapReport, QueryError>> {
    let mut queries = Vec::new();
    for endpoint in Endpoint::lookup_in_turn(&seed, config.connect_timeout, turn).await {
        let config = Arc::clone(&config);
        queries.push(async move {
            match Connector::load(&config) {
                Ok(connector) => query::query_once(&config, &connector, endpoint).await,
                Err(error) => Err(QueryError::new(endpoint, error)),
            }
        });
    }
    query::staggered(queries, is_healthy).await
}
