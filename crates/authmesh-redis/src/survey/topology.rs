//! Finds the Redis that a starting node would choose, and inspects its primaries and their replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::PortError;

use super::{FailedServer, Server, Survey, SurveyClient, server};
use crate::address::Address;
use crate::check;
use crate::config::RedisConfig;
use crate::keys::Keys;
use crate::link::Sentinels;
use crate::link::choice::{self, Choice};
use crate::link::map::SlotMap;
use crate::link::poll::{self, Poll};

const MAX_PRIMARIES: usize = 128;
const MAX_REPLICAS: usize = 256;

pub(super) async fn inspect(config: &RedisConfig, keys: &Keys, survey: &mut Survey) {
    let seed_config = Sentinels::new(config).map_or_else(|| Arc::new(config.clone()), |sentinels| sentinels.config);
    // Wait for every address, because nodes may need any of them while the others are unavailable.
    let poll = poll::sample(&seed_config, Duration::MAX).await;
    list_failures(&poll, survey);

    match (choice::choose(&poll.reports, poll.silent(), None), poll.reports.first()) {
        (Choice::Move(winner) | Choice::Stay(winner), _) => {
            list_votes(&poll, survey);
            inspect_servers(config, keys, &winner.map, survey).await;
        }
        (Choice::Wait, Some(report)) => survey.failed_servers.push(FailedServer {
            refused: true,
            ..FailedServer::new(&report.source.address, poll.to_error())
        }),
        (Choice::Wait, None) => {
            let refusal = poll.errors().find(|error| error.is_refusal());
            if config.sentinel_primary.is_none()
                && let Some(refusal) = refusal
                && let Some((server, why)) = inspect_without_slots(config, keys, &refusal.source.address).await
            {
                survey.failed_servers.retain(|failure| failure.why != why);
                survey.servers.push(server);
                survey.topology_error = Some(why);
            }
        }
    }
}

/// Lists each address or DNS record at which no server has named a Redis.
fn list_failures(poll: &Poll, survey: &mut Survey) {
    let mut seen = BTreeSet::from_iter(poll.reports.iter().map(|report| &report.source));
    let mut errors = Vec::from_iter(poll.errors());
    errors.sort_by_key(|&error| (!error.is_refusal(), &error.source));
    for error in errors {
        if seen.insert(&error.source) {
            survey.failed_servers.push(FailedServer {
                refused: error.has_replied,
                ..FailedServer::new(&error.source.address, error.error.clone())
            });
        }
    }
}

/// Lists the Sentinels that name the winner, and all servers that are outvoted.
fn list_votes(poll: &Poll, survey: &mut Survey) {
    let candidates = choice::tally(&poll.reports, None);
    let Some((winner, losers)) = candidates.split_first() else {
        return;
    };
    for vote in winner.votes.iter().filter(|vote| vote.known_sentinels > 0) {
        survey.sentinels.push(vote.source.address.to_string());
        survey.known_sentinels = survey.known_sentinels.max(vote.known_sentinels);
    }
    survey.sentinels.sort();

    for vote in losers.iter().flat_map(|loser| &loser.votes) {
        let why = format!(
            "{vote}, but new nodes use {}: connect that server to the others, or remove it from redis.url",
            winner.best.map
        );
        survey
            .failed_servers
            .push(FailedServer::new(&vote.source.address, PortError::Refused(why)));
    }
}

async fn inspect_servers(config: &RedisConfig, keys: &Keys, map: &SlotMap, survey: &mut Survey) {
    survey.slots = (!map.is_single).then_some(map.covered_slots);
    let mut replicas = map.servers.clone();
    replicas.retain(|address| !map.all_primaries.contains(address));

    for primary in map.all_primaries.iter().take(MAX_PRIMARIES) {
        match inspect_server(config, keys, map, primary).await {
            Ok((server, info)) => {
                survey.servers.push(server);
                // Sentinel takes these addresses from the same reply. Without Sentinel, no node ever connects to them.
                if config.sentinel_primary.is_some() {
                    replicas.extend(check::listed_replicas(&info).filter_map(|replica| replica.address()));
                }
            }
            Err(failure) => replace_failure(
                survey,
                FailedServer {
                    primary: true,
                    ..failure
                },
            ),
        }
    }

    for replica in replicas.iter().take(MAX_REPLICAS) {
        match inspect_server(config, keys, map, replica).await {
            // Sentinel never promotes such a replica.
            Ok((_, info)) if map.is_single && check::field(&info, "slave_priority") == Some("0") => {}
            Ok((server, _)) => survey.replicas.push(server),
            Err(failure) => {
                let why = format!("nodes could not use a replica after a failover: {}", failure.why);
                replace_failure(survey, FailedServer { why, ..failure });
            }
        }
    }
}

/// The server may already be listed as a configured address.
fn replace_failure(survey: &mut Survey, failure: FailedServer) {
    survey.failed_servers.retain(|listed| listed.address != failure.address);
    survey.failed_servers.push(failure);
}

/// Also returns the server's reply to `INFO`.
async fn inspect_server(
    config: &RedisConfig,
    keys: &Keys,
    map: &SlotMap,
    address: &Address,
) -> Result<(Server, String), FailedServer> {
    let mut client = SurveyClient::connect(config, address, map.names.get(address).map(String::as_str)).await?;
    let info = server::read_info(&mut client).await?;
    Ok((server::inspect(&mut client, keys, &info).await?, info))
}

/// Inspects a server of a Redis Cluster that rejects `CLUSTER SLOTS`, to find all missing permissions at once. Also
/// returns that error. `None` for any other server.
async fn inspect_without_slots(config: &RedisConfig, keys: &Keys, address: &Address) -> Option<(Server, String)> {
    let mut client = SurveyClient::connect(config, address, None).await.ok()?;
    let info = server::read_info(&mut client).await.ok()?;
    if !check::is_cluster(&info) {
        return None;
    }

    let reply = redis::cmd("CLUSTER")
        .arg("SLOTS")
        .exec_async(&mut client.connection)
        .await;
    let why = client.to_silent(&reply.err()?).why;
    Some((server::inspect(&mut client, keys, &info).await.ok()?, why))
}
