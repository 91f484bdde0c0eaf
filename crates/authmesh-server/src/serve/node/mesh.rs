//! Translates the configuration into the SDK's builder for a node (`AuthMesh`).

use std::net::SocketAddr;
use std::sync::Arc;

use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::{AuthMesh, Builder, LogoutRules, Policy};
use authmesh_redis::WithRedis as _;

use super::issuer::{self, IssuerClients};
use super::state_dir;
use crate::config::{Config, LogoutCovers, Validate};
use crate::serve::{Metrics, ServeError};
use crate::{gossip, redis};

pub(crate) fn require_ring_for_secrets(config: &Config) -> Result<(), ServeError> {
    if config.cluster.key_ring_file.is_none() && config.server.has_secrets() {
        return Err(ServeError::new(
            "the secrets of server.clients and server.followers are derived from the key ring, but this node has no \
             key ring. Start the node with `--state-dir DIR`, or create a key ring with `authmesh keyring generate \
             FILE` and set cluster.key_ring_file",
        ));
    }
    Ok(())
}

/// Configures the node. Reads files, but opens no connections.
pub(crate) fn builder(
    config: &Config,
    issuers: &[IssuerClients],
    address: SocketAddr,
    metrics: &Metrics,
) -> Result<Builder, ServeError> {
    let mut builder = AuthMesh::builder()
        .name(&config.cluster.node)
        .cluster(&config.cluster.name)
        .unique_names(config.cluster.unique_names)
        .existing_cluster(config.cluster.existing == Some(true))
        .address(address.to_string())
        .verdict_bytes(config.cache.verdict_bytes)
        .entry_bytes(config.cache.entry_bytes)
        .policy(Policy {
            max_token_bytes: config.cache.max_token_bytes,
            max_verdict_age: config
                .cache
                .max_verdict_age
                .unwrap_or(Policy::default().max_verdict_age),
            when_blind: config.cluster.when_blind.into(),
            dpop: config.possession.dpop_rules(),
            ..Policy::default()
        })
        .log_refusals(u32::try_from(config.log.refusals).unwrap_or(u32::MAX))
        .meter(metrics.meter());

    if let Some(memory) = config.cache.memory {
        builder = builder.cache_memory(memory.0);
    }
    if let Some(path) = &config.cluster.key_ring_file {
        builder = builder.key_ring_file(path);
    }
    if let Some(path) = &config.revocations.snapshot {
        builder = builder.snapshot(path);
    }
    // A node that ran alone before it joined a cluster needs the key ring of that time to read its snapshot.
    if let Some(path) = state_dir::single_node_ring(config) {
        builder = builder.former_key_ring_file(path);
    }

    if let Some(settings) = redis::settings(config).map_err(ServeError::new)? {
        builder = builder.redis_with(settings);
    }
    if let Some(adapter) = gossip::adapter(config).map_err(ServeError::new)? {
        // Without Redis, a new cluster forms only once this many nodes have met. With Redis, a node finds the others
        // there, and need not wait.
        let expected_members = config.gossip.as_ref().and_then(|gossip| gossip.expect);
        builder = builder.gossip(Arc::new(adapter)).gossip_config(GossipConfig {
            expect: expected_members.filter(|_| config.redis.is_none()).unwrap_or(1),
            ..GossipConfig::default()
        });
    }

    for clients in issuers {
        builder = accept_logouts(builder, clients)?;
        builder = add_issuer(builder, clients, config)?;
    }
    Ok(builder)
}

fn add_issuer(mut builder: Builder, clients: &IssuerClients, config: &Config) -> Result<Builder, ServeError> {
    let issuer = &clients.issuer;
    if let Some(own) = &issuer.own {
        return Ok(builder.own_tokens(
            &issuer.url,
            clients.own_tokens(own)?,
            issuer::rules(issuer, &config.danger)?,
        ));
    }

    if let Some(upstream) = &issuer.upstream {
        let source = clients.token_source(upstream)?;
        // The upstream validates tokens, or only rechecks JWTs.
        if issuer.validate != Validate::Signature {
            let rules = issuer::upstream_rules(issuer, upstream, &config.danger)?;
            return Ok(builder.upstream(&issuer.url, source, rules));
        }
        builder = builder.recheck(&issuer.url, source, upstream.rules.clone());
    }

    let source = clients.key_source()?;
    Ok(builder.issuer_with(
        &issuer.url,
        Arc::new(source),
        issuer.keys.policy(),
        issuer::rules(issuer, &config.danger)?,
    ))
}

/// Lets the node accept an issuer's logout tokens, if they are configured.
fn accept_logouts(mut builder: Builder, clients: &IssuerClients) -> Result<Builder, ServeError> {
    let issuer = &clients.issuer;
    let logout = &clients.issuer.logout;
    if logout.client_ids.is_empty() {
        return Ok(builder);
    }
    // Logout tokens are always signed, so they need the JWKS even if access tokens do not.
    if issuer.validate != Validate::Signature {
        builder = builder.logout_keys(&issuer.url, Arc::new(clients.key_source()?), issuer.keys.policy());
    }
    let mut rules = LogoutRules::for_clients(logout.client_ids.iter().cloned());
    (rules.require_type, rules.require_expiry) = (logout.require_typ, logout.require_exp);
    rules.whole_subject = logout.covers == LogoutCovers::Subject;
    rules.algorithms = issuer::algorithms(issuer, &logout.algorithms)?;
    Ok(builder.logout(&issuer.url, rules))
}
