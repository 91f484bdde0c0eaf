//! Starts a node from the settings, with the SDK's builder.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::gossip;
use authmesh_core::{AuthMesh, Builder, Rules, UpstreamRules, keyring};
use authmesh_gossip::{GossipConfig, SwimGossip, WithSwim as _};
use authmesh_oidc::{ClientAuth, HttpClient, Introspection, WithOidc as _};
use authmesh_redis::{RedisAdapter, RedisConfig, WithRedis as _};
use authmesh_tokens::{Table, WithTokens as _};

use crate::clock::ShiftedClock;
use crate::defences::DisabledDefences;
use crate::settings::{Issuer, Settings};

/// How long to wait for the providers at startup.
const JWKS_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the key ring file is read, as in the server.
const KEY_RING_POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn start(settings: &Settings, clock: Arc<ShiftedClock>) -> Result<AuthMesh, Box<dyn Error>> {
    // Safety mechanisms that a test turns off on purpose, to show that the suite notices the resulting violations.
    let disabled = DisabledDefences::from_env()?;
    let mut builder = AuthMesh::builder()
        .name(&settings.cluster.node)
        .address(settings.server.listen.to_string())
        .key_ring_file(&settings.cluster.key_ring_file)
        .clock(clock);
    let http = HttpClient::builder()
        .danger_allow_http(settings.danger.allow_http)
        .build()?;
    for issuer in &settings.issuers {
        builder = add_issuer(builder, issuer, &http)?;
    }
    if let Some(existing) = settings.cluster.existing {
        builder = builder.existing_cluster(existing);
    }
    if let Some(redis) = &settings.redis
        && let Some((first_url, other_urls)) = redis.url.split_first()
    {
        let mut config = RedisConfig::new(first_url)?.seeds(other_urls)?;
        if let Some(name) = &redis.sentinel_primary {
            config = config.sentinel_primary(name);
        }
        builder = match &disabled {
            None => builder.redis_with(config),
            Some(disabled) => {
                let adapter = RedisAdapter::lazy(config.cluster(builder.cluster_name()))?;
                disabled.add_redis(builder, adapter)
            }
        };
    }
    if let Some(swim) = &settings.gossip {
        let config = GossipConfig {
            bind: swim.bind,
            advertise: Some(swim.advertise),
            seeds: swim.seeds.clone(),
            ..GossipConfig::default()
        };
        // The expected cluster size matters only without Redis. With Redis, nodes read the list of members there.
        let expect = swim.expect.filter(|_| settings.redis.is_none()).unwrap_or(1);
        builder = match &disabled {
            None => builder.swim_with(config),
            Some(disabled) => disabled.add_gossip(builder, SwimGossip::new(config)?),
        };
        builder = builder.gossip_config(gossip::GossipConfig {
            expect,
            ..gossip::GossipConfig::default()
        });
    }
    if let Some(path) = &settings.revocations.snapshot {
        builder = builder.snapshot(path);
    }
    let mesh = match &settings.tokens {
        None => builder.start().await?,
        Some(records) => {
            let table = Table::open(&records.database, &records.key_ring_file).await?;
            let mesh = builder
                .tokens(&table, &records.issuer, records.audience.clone())
                .start()
                .await?;
            table.tokens(&mesh).await?;
            mesh
        }
    };
    mesh.wait_for_keys(JWKS_TIMEOUT).await;
    tokio::spawn(watch_key_ring(mesh.clone(), settings.cluster.key_ring_file.clone()));
    Ok(mesh)
}

fn add_issuer(builder: Builder, issuer: &Issuer, http: &HttpClient) -> Result<Builder, Box<dyn Error>> {
    let rules = parse_rules(issuer)?;
    match (issuer.validate.as_deref(), &issuer.upstream) {
        (None, None) => Ok(builder.oidc_through(http, &issuer.url, rules)),
        (Some("introspection"), Some(upstream)) => {
            let secret = std::fs::read_to_string(&upstream.client_secret_file)?;
            let auth = ClientAuth::client_secret_basic(&upstream.client_id, secret)?;
            let source = Introspection::discover(&issuer.url, auth, http)?;
            Ok(builder.upstream(&issuer.url, Arc::new(source), UpstreamRules::new(rules.opaque(true))))
        }
        _ => Err("only signatures and introspection are supported".into()),
    }
}

fn parse_rules(issuer: &Issuer) -> Result<Rules, Box<dyn Error>> {
    let mut rules = Rules::for_audiences([&issuer.audience]);
    if let Some(leeway) = &issuer.leeway {
        let seconds = leeway
            .strip_suffix('s')
            .ok_or("leeway must be in seconds, such as \"30s\"")?;
        rules.leeway = Duration::from_secs(seconds.parse()?);
    }
    for claim in &issuer.claims {
        let (name, pointer) = claim.split_once('=').ok_or("a claim needs a name and a pointer")?;
        rules = rules.named_claim(name, pointer);
    }
    Ok(rules)
}

/// Reloads the key ring file periodically, so that a rotation needs no restart.
async fn watch_key_ring(mesh: AuthMesh, path: PathBuf) {
    loop {
        tokio::time::sleep(KEY_RING_POLL_INTERVAL).await;
        // A file that is just being written fails to load and is read again next time.
        if let Ok(ring) = keyring::load(&path)
            && let Err(error) = mesh.set_key_ring(&ring)
        {
            tracing::error!("{error}");
        }
    }
}
