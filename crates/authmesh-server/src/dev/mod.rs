//! Development mode: a cluster with its issuer in one process on loopback.

pub mod issuer;
mod redis;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::Gossip;
use authmesh_core::{AuthMesh, KeyRing, Rules, memory};
use authmesh_gossip::{GossipConfig, SwimGossip};
use authmesh_oidc::{HttpClient, HttpKeySource, SignOut};
use authmesh_tokens::WithTokens as _;
use tokio::net::TcpListener;

use self::issuer::DevIssuer;
use self::redis::{CLUSTER, DevRedis};
use crate::config::{Client, Secret};
use crate::random;
use crate::serve::database::TempDatabase;
use crate::serve::{
    AdminAccess, ForwardSettings, Limits, Metrics, Node, RunningNode, ServeError, SignOutService, Sockets,
    WatchedFiles, bind,
};
use crate::signals::Signals;

const AUDIENCE: &str = "dev-api";
/// The client that may call the introspection endpoint, and stream the revocations as a follower.
const CLIENT: &str = "dev";
const ADMIN_TOKEN_VARIABLE: &str = "AUTHMESH_ADMIN_TOKEN";
// Added to `--port-base`, which is the forward-auth port of the first node.
const ADMIN_PORT_OFFSET: u16 = 100;
const ISSUER_PORT_OFFSET: u16 = 200;

/// Runs `serve --dev` until it is stopped. The nodes share the Redis at the URL `redis`, or else an in-memory
/// substitute. With `gossip`, they also communicate directly over loopback.
pub(crate) async fn run(
    nodes: u16,
    port_base: u16,
    redis: Option<&str>,
    gossip: bool,
    signals: &Signals,
) -> Result<(), ServeError> {
    let redis = match redis {
        Some(url) => Some(DevRedis::connect(url).await?),
        None => None,
    };

    let issuer_listener = bind_port(port_at(port_base, ISSUER_PORT_OFFSET)?).await?;
    let issuer_url = listener_url(&issuer_listener)?;
    let issuer = {
        let url = issuer_url.clone();
        // Generating an RSA key would block the runtime.
        tokio::task::spawn_blocking(move || DevIssuer::new(&url))
            .await
            .map_err(ServeError::new)?
            .map_err(ServeError::new)?
    };
    let app = issuer.router();
    let issuer_task = tokio::spawn(async move { axum::serve(issuer_listener, app).await });

    let (admin_token, generated_token) = admin_token()?;
    let in_memory_redis = Arc::new(memory::Cluster::new());
    let cluster_ring = random_key_ring()?;
    let tokens_ring = random_key_ring()?;
    let database = TempDatabase::new().await?;
    // The tokens that authmesh itself issues have the first node's URL as their issuer. That node serves their JWKS.
    let mut tokens_issuer = None;
    let mut running_nodes = Vec::new();
    let mut node_rows = Vec::new();
    let mut status_page_url = None;
    let mut seeds = Vec::new();
    for index in 0..nodes {
        let name = char::from(b'a' + u8::try_from(index).unwrap_or(25)).to_string();
        let forward_listener = bind_port(port_at(port_base, index)?).await?;
        let admin_listener = bind_port(port_at(port_base, ADMIN_PORT_OFFSET + index)?).await?;
        let forward_url = listener_url(&forward_listener)?;
        let admin_url = listener_url(&admin_listener)?;
        let metrics = Metrics::new()?;
        let table = database.table()?.ring(tokens_ring.clone()).meter(metrics.meter());
        let tokens_issuer: &String = tokens_issuer.get_or_insert_with(|| forward_url.clone());
        let builder = AuthMesh::builder()
            .name(&name)
            .cluster(CLUSTER)
            .tokens(&table, tokens_issuer, AUDIENCE);
        let builder = match &redis {
            Some(redis) => builder.join(redis.adapter()?),
            None => builder.join(Arc::clone(&in_memory_redis)),
        };
        let adapter = if gossip { Some(gossip_adapter(&seeds)?) } else { None };
        let builder = match &adapter {
            Some(adapter) => builder.gossip(Arc::clone(adapter) as Arc<dyn Gossip>),
            None => builder,
        };
        let mesh = builder
            .address(forward_url.trim_start_matches("http://"))
            .key_ring(cluster_ring.clone())
            .issuer(
                &issuer_url,
                Arc::new(key_source(&issuer_url)?),
                Rules::for_audiences([AUDIENCE]).named_claim("tenant", "/tenant"),
            )
.sign_out(&issuer_url, Arc::new(sign_out_client(&issuer_url)?))
.meter(metrics.meter())
            // Logs up to 10 rejected requests per minute and reason.
            .log_refusals(10)
            .start()
            .await
            .map_err(ServeError::new)?;
        let address = adapter.and_then(|adapter| adapter.address());
        seeds.extend(address.map(|address| address.to_string()));
        mesh.wait_for_keys(Duration::from_secs(5)).await;
        let tokens = table.tokens(&mesh).await.map_err(ServeError::new)?;
        let settings = ForwardSettings::for_dev(
            &mesh,
            &[Client {
                name: CLIENT.to_owned(),
                audience: AUDIENCE.to_owned(),
            }],
        )?;
        let access = AdminAccess::new(Some(admin_token.clone()), &[]);
        if index == 0 {
            let code = access.as_ref().and_then(AdminAccess::create_one_time_code);
            status_page_url = code.map(|code| format!("{admin_url}/#{code}"));
        }
        let node = Node {
            sign_out: SignOutService::new(mesh, Some(tokens)),
            metrics,
            files: WatchedFiles::default(),
        };
        let sockets = Sockets::new(forward_listener, Some(admin_listener).zip(access.map(Arc::new)));
        running_nodes.push(RunningNode::start(node, sockets, settings, Limits::default()));
        node_rows.push((name, forward_url, admin_url));
    }
    let mesh = running_nodes.first().map(|node| &node.mesh);
    let secrets = mesh.map(|mesh| (mesh.client_secret(CLIENT), mesh.follower_secret(CLIENT)));
    let (secret, follower_secret) = secrets.unwrap_or_default();
    let notes = format!(
        "Status page: {}\n  (one-time sign-in link)\n  Token records: {}",
        status_page_url.unwrap_or_default(),
        database.location()
    );
    let secrets = (secret.as_str(), follower_secret.as_str());
    let text = banner(
        &node_rows,
        &issuer_url,
        generated_token.as_deref(),
        secrets,
        &notes,
        redis.as_ref(),
        gossip,
    );
    print!("{text}");

    // Before this point a signal ends the process at once, because nothing needs a graceful shutdown yet.
    signals.enable_graceful_stop().cancelled().await;
    let stats: Vec<_> = running_nodes.iter().map(|node| node.mesh.stats()).collect();
    for node in running_nodes {
        node.stop().await;
    }
    issuer_task.abort();
    let hits: u64 = stats.iter().map(|stats| stats.counts.hits).sum();
    let verified: u64 = stats.iter().map(|stats| stats.counts.verified).sum();
    let rejected: u64 = stats
        .iter()
        .map(|stats| stats.counts.refused + stats.counts.revoked)
        .sum();
    let fetches: u64 = stats.iter().map(|stats| stats.counts.key_fetches_ok).sum();
    println!(
        "\nstopped: {} requests, {hits} hits, {verified} verified, {rejected} rejected; \
         {fetches} JWKS fetches from the issuer, {} upstream calls saved",
        hits + verified + rejected,
        (hits + verified).saturating_sub(fetches)
    );
    if let Some(redis) = &redis {
        print!("{}", redis.cleanup_hint());
    }
    Ok(())
}

/// A base of 0 lets the system choose every port.
fn port_at(port_base: u16, offset: u16) -> Result<u16, ServeError> {
    if port_base == 0 {
        return Ok(0);
    }
    port_base
        .checked_add(offset)
        .ok_or_else(|| ServeError::new("--port-base is too high: the issuer listens on that port plus 200"))
}

/// Returns the admin token, and its text if it was generated. A token from the environment is never printed, because it
/// may also be that of a real cluster.
fn admin_token() -> Result<(Secret, Option<String>), ServeError> {
    match std::env::var(ADMIN_TOKEN_VARIABLE) {
        Ok(chosen) if !chosen.is_empty() => Ok((Secret::new(&chosen).map_err(ServeError::new)?, None)),
        _ => {
            let generated = format!("dev-{}", random::hex::<12>().map_err(ServeError::new)?);
            Ok((Secret::new(&generated).map_err(ServeError::new)?, Some(generated)))
        }
    }
}

/// Always uses loopback, because the issuer gives tokens to anyone.
async fn bind_port(port: u16) -> Result<TcpListener, ServeError> {
    bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        .await
        .map_err(|error| ServeError::new(format!("{error}. Try `--port-base 0` to use free ports")))
}

/// Creates a gossip adapter on a free loopback port, with the running nodes as seeds.
fn gossip_adapter(seeds: &[String]) -> Result<Arc<SwimGossip>, ServeError> {
    SwimGossip::new(GossipConfig {
        bind: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        seeds: seeds.to_vec(),
        ..GossipConfig::default()
    })
    .map(Arc::new)
    .map_err(ServeError::new)
}

fn listener_url(listener: &TcpListener) -> Result<String, ServeError> {
    let address = listener.local_addr().map_err(ServeError::new)?;
    Ok(format!("http://{address}"))
}

fn http_client() -> Result<HttpClient, ServeError> {
    HttpClient::builder()
        .danger_allow_http(true)
        .environment_proxy(false)
        .system_roots(false)
        .build()
        .map_err(ServeError::new)
}

fn key_source(issuer: &str) -> Result<HttpKeySource, ServeError> {
    HttpKeySource::discover(issuer, &http_client()?).map_err(ServeError::new)
}

/// Makes a sign-out also revoke the user's refresh tokens at the development issuer.
fn sign_out_client(issuer: &str) -> Result<SignOut, ServeError> {
    let client = SignOut::new(&http_client()?)
        .subject([format!("POST {issuer}/global-token-revocation")])
        .and_then(|client| client.body(r#"{"sub_id": {"format": "opaque", "id": "{subject}"}}"#))
        .map_err(ServeError::new)?;
    Ok(client.per_second(100))
}

fn random_key_ring() -> Result<KeyRing, ServeError> {
    let key = || random::bytes().map_err(ServeError::new);
    KeyRing::new(key()?, [key()?]).map_err(ServeError::new)
}

/// The start message, with commands to copy. `node_rows` has each node's name, forward-auth URL and admin URL.
fn banner(
    node_rows: &[(String, String, String)],
    issuer: &str,
    generated_token: Option<&str>,
    (secret, follower_secret): (&str, &str),
    notes: &str,
    redis: Option<&DevRedis>,
    gossip: bool,
) -> String {
    let mut transports = match redis {
        Some(redis) => format!("{} (prefix {})", redis.url, redis.prefix),
        None => "shared memory".to_owned(),
    };
    if gossip {
        transports.push_str(", gossip");
    }

    let mut text = format!(
        "authmesh {}  development mode: {} node{} in one process, {transports}, temporary keys. Not for production.\n\n  \
         {:<7}{:<29}{}\n",
        env!("CARGO_PKG_VERSION"),
        node_rows.len(),
        if node_rows.len() == 1 { "" } else { "s" },
        "node",
        "forward auth",
        "admin API (requires a bearer credential)"
    );
    for (name, forward_url, admin_url) in node_rows {
        text.push_str(&format!("  {name:<7}{forward_url:<29}{admin_url}\n"));
    }

    let (Some((_, first_url, admin_url)), Some((last_name, last_url, _))) = (node_rows.first(), node_rows.last())
    else {
        return text;
    };
    let on_last_node = if node_rows.len() == 1 {
        String::new()
    } else {
        format!(", on node {last_name}")
    };

    let (credential, token_hint, token_export) = match generated_token {
        Some(token) => (
            token.to_owned(),
            String::new(),
            format!("  export {ADMIN_TOKEN_VARIABLE}={token}\n"),
        ),
        None => (
            format!("${ADMIN_TOKEN_VARIABLE}"),
            format!(
                "The commands below need your admin token. First export {ADMIN_TOKEN_VARIABLE}, with the value that this server got.\n\n"
            ),
            String::new(),
        ),
    };

    text.push_str(&format!(
        "  issuer {issuer}        (RS256, ES256, EdDSA keys; POST /token issues a token, POST /rotate replaces the keys)\n\n  \
         {notes}\n\n\
         {token_hint}\
         Try it (in zsh, first run `setopt interactivecomments`). Get a token for alice, verify it, then revoke it:\n  \
         T=$(curl -s -d sub=alice {issuer}/token)\n  \
         curl -i -H \"Authorization: Bearer $T\" {first_url}/verify     # 200, X-Authmesh-Outcome: verified\n  \
         curl -i -H \"Authorization: Bearer $T\" {first_url}/verify     # 200, X-Authmesh-Outcome: hit\n  \
         curl -i -u {CLIENT}:{secret} -d token=$T {first_url}/introspect     # 200, active: true (RFC 7662)\n  \
         curl -i -H \"Authorization: Bearer $T\" {first_url}/verify/admin     # 403 insufficient-role\n  \
         curl -i -H \"Authorization: Bearer $(curl -s -d roles=admin -d tenant=acme {issuer}/token)\" {first_url}/verify/admin     # 200, X-Auth-Tenant: acme\n  \
         curl -i -H \"Authorization: Bearer {credential}\" -d '{{\"subject\":\"alice\",\"why\":\"try it\"}}' {admin_url}/v1/revocations     # 200, state: committed\n  \
         curl -i -H \"Authorization: Bearer $T\" {last_url}/verify     # 401 revoked{on_last_node}\n\n\
         Revoking a user also revokes their refresh tokens at the provider:\n  \
         R=$(curl -s -H \"Accept: application/json\" -d sub=carol {issuer}/token | sed 's/.*\"refresh_token\":\"//; s/\".*//')\n  \
         curl -i -d refresh_token=$R {issuer}/token     # 200\n  \
         curl -i -H \"Authorization: Bearer {credential}\" -d '{{\"subject\":\"carol\"}}' {admin_url}/v1/revocations     # 200, provider: ended\n  \
         curl -i -d refresh_token=$R {issuer}/token     # 400 invalid_grant\n\n\
         Create an API key, then revoke it on all nodes:\n  \
         K=$(curl -s -H \"Authorization: Bearer {credential}\" -d '{{\"kind\":\"api-key\",\"owner\":\"bob\"}}' {admin_url}/v1/tokens | sed 's/.*\"value\":\"//; s/\".*//')\n  \
         curl -i -H \"Authorization: Bearer $K\" {last_url}/verify     # 200, X-Authmesh-Outcome: verified\n  \
         curl -i -X DELETE -H \"Authorization: Bearer {credential}\" '{admin_url}/v1/tokens?owner=bob&kind=api-key'     # 200, rows: 1\n  \
         curl -i -H \"Authorization: Bearer $K\" {last_url}/verify     # 401 revoked{on_last_node}\n\n\
         For commands such as `authmesh status` and `authmesh revoke`:\n  \
         export AUTHMESH_ADMIN_URL={admin_url}\n\
         {token_export}\n\
         For a service that uses the package for Python, Node.js or Go:\n  \
         export AUTHMESH_URL={first_url} AUTHMESH_CLIENT={CLIENT}\n  \
         export AUTHMESH_SECRET={follower_secret}\n\n\
         Ctrl-C stops everything.\n"
    ));
    text
}
