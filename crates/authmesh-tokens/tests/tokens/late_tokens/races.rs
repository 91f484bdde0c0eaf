//! Clients refresh their sessions and use their API keys at any node, while one node signs them out. The seed chooses
//! the times, and the delays and cuts between the nodes. `AUTHMESH_SEEDS=1000 AUTHMESH_FROM=0` chooses the seeds.

use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::sign_out::{RecordSelector, SignOutRequest};
use authmesh_core::{Client, Session, WholeIssuer};
use authmesh_sim::rng::Rng;
use authmesh_testkit::{Fault, Faults, eventually};
use authmesh_tokens::{IssuedToken, NewToken, RevocationTarget, Tokens};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::site::{API_KEYS, Site, access_token, request, user, user_at, with_cutoff};
use crate::month::setting;
use crate::setup::ISSUER;

const NODES: usize = 3;
const SEEDS_PER_WAY: u64 = 12;

/// The sessions of a run, by user and client.
const SESSIONS: [(&str, &str); 4] = [("alice", "web"), ("alice", "web"), ("alice", "app"), ("bob", "app")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    User,
    OtherDevices,
    Session,
    Client,
    Issuer,
    Bulk,
    OwnCutoff,
    ApiKeys,
    ApiKeysWithOwnCutoff,
    /// The control, which revokes once and ends the records.
    WithoutLateTokens,
}

impl Way {
    /// The indexes of the sessions that are signed out.
    const fn covered_sessions(self) -> &'static [usize] {
        match self {
            Self::User | Self::OwnCutoff | Self::WithoutLateTokens => &[0, 1, 2],
            Self::OtherDevices | Self::Client => &[0, 1],
            Self::Session => &[0],
            Self::Issuer | Self::Bulk => &[0, 1, 2, 3],
            Self::ApiKeys | Self::ApiKeysWithOwnCutoff => &[],
        }
    }

    const fn covers_key(self) -> bool {
        matches!(self, Self::ApiKeys | Self::ApiKeysWithOwnCutoff)
    }
}

/// A session, and every access token that its client has got.
struct Device {
    session: IssuedToken,
    access_tokens: Vec<String>,
}

type Devices = Arc<[Mutex<Device>]>;

fn millis(rng: &mut Rng, low: u64, high: u64) -> Duration {
    Duration::from_millis(rng.between(low, high))
}

/// Half of the responses are treated as lost, so that the next refresh is a repeated one.
async fn keep_refreshing(nodes: Vec<Tokens>, devices: Devices, index: usize, mut rng: Rng) {
    loop {
        sleep(millis(&mut rng, 10, 100)).await;
        let node = &nodes[rng.index(nodes.len())];
        let refresh_token = devices[index].lock().session.value.clone();
        let Ok(session) = node.refresh(&refresh_token).await else {
            continue;
        };

        let mut device = devices[index].lock();
        device.access_tokens.extend(access_token(node, &session));
        if rng.per_mille(500) {
            device.session = session;
        }
    }
}

/// Returns the nodes that still run. Node 0 keeps its own connections, so its sign-out has to succeed.
async fn break_nodes(site: &mut Site, rng: &mut Rng, tasks: &mut JoinSet<()>) -> usize {
    let running = if rng.per_mille(120) { NODES - 1 } else { NODES };
    if running < NODES {
        site.mesh.crash(running).await;
    }

    for node in (1..running).map(|node| site.mesh.node(node)) {
        let ports = once(node.redis_faults()).chain(node.gossip().map(|gossip| gossip.faults()));
        let (faults, duration): (Vec<_>, _) = match rng.below(4) {
            0 => continue,
            1 => (ports.map(Faults::cut).collect(), millis(rng, 500, 2500)),
            _ => {
                let delay = millis(rng, 100, 500);
                (
                    ports.map(|port| port.all().delay(delay)).collect(),
                    Duration::from_secs(4),
                )
            }
        };
        tasks.spawn(async move {
            sleep(duration).await;
            faults.iter().for_each(Fault::lift);
        });
    }
    running
}

fn requests(way: Way, devices: &Devices, own_cutoff: u64) -> Vec<SignOutRequest> {
    let session_id = |index: usize| devices[index].lock().session.id.to_string();
    vec![match way {
        Way::User | Way::WithoutLateTokens => user("alice"),
        Way::OtherDevices => {
            let mut request = user("alice");
            request.order = request.order.except_session(session_id(2));
            request
        }
        Way::Session => {
            let order = Session::exact(ISSUER, session_id(0)).into();
            request(ISSUER, order, RecordSelector::Session(session_id(0)))
        }
        Way::Client => {
            let selector = RecordSelector::Filtered {
                within: Box::new(RecordSelector::WholeIssuer),
                by_client: true,
            };
            request(ISSUER, Client::exact(ISSUER, "web").into(), selector)
        }
        Way::Issuer => request(ISSUER, WholeIssuer::new(ISSUER).into(), RecordSelector::WholeIssuer),
        Way::OwnCutoff => with_cutoff(user("alice"), own_cutoff),
        Way::ApiKeys => user_at(API_KEYS, "alice"),
        Way::ApiKeysWithOwnCutoff => with_cutoff(user_at(API_KEYS, "alice"), own_cutoff),
        Way::Bulk => {
            let entries = ["alice", "bob"].into_iter().enumerate();
            let requests = entries.map(|(index, id)| SignOutRequest {
                entry_index: Some(index),
                ..user(id)
            });
            return requests.collect();
        }
    }]
}

/// Returns the receipts, as the admin API sends them.
async fn sign_out(site: &Site, way: Way, mut requests: Vec<SignOutRequest>) -> Vec<Value> {
    let node = &site.mesh[0];
    match way {
        Way::Bulk => {
            let result = json!(node.sign_outs().sign_out_bulk(requests, None).await.unwrap());
            result["receipts"].as_array().unwrap().clone()
        }
        Way::WithoutLateTokens => {
            let receipts = node.revoke_all([requests.remove(0).order]).await.unwrap();
            let owner = RevocationTarget::Owner("alice");
            site.tokens[0].apply_revocations(owner).await.unwrap();
            vec![json!({"succeeded": true, "missing": receipts[0].missing})]
        }
        _ => vec![json!(site.sign_out(requests.remove(0)).await)],
    }
}

/// Whether a coherent node accepts one of the tokens.
async fn accepts_any(site: &Site, running: usize, tokens: &[String]) -> bool {
    for node in 0..running {
        for token in tokens {
            let was_coherent = site.mesh[node].health().coherent;
            if site.mesh.verify(node, token).await.is_ok() && was_coherent {
                return true;
            }
        }
    }
    false
}

/// `None` if the receipt was incomplete. Otherwise whether a signed-out token was accepted.
async fn run(way: Way, seed: u64) -> Option<bool> {
    let mut rng = Rng::new(seed);
    let latencies = [(20, 150), (1, 20), (1, 20)].map(|(low, high)| millis(&mut rng, low, high));
    let mut site = Site::at_distances(&latencies, seed.is_multiple_of(2), |builder| builder).await;
    let key = site.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    let mut devices = Vec::new();
    for (user, client) in SESSIONS {
        let session = site.sign_in(user, client).await;
        let access_tokens = vec![access_token(&site.tokens[0], &session).unwrap()];
        devices.push(Mutex::new(Device { session, access_tokens }));
    }
    let devices: Devices = devices.into();
    let own_cutoff = site.mesh.clock().unix();
    // The sign-out begins in the last 300 ms of a second, so that its cutoff is soon in the past.
    site.sleep_until_next_second().await;
    sleep(Duration::from_millis(700)).await;

    let mut repairs = JoinSet::new();
    let running = break_nodes(&mut site, &mut rng, &mut repairs).await;
    let mut clients = JoinSet::new();
    for index in 0..SESSIONS.len() {
        let nodes = site.tokens[..running].to_vec();
        clients.spawn(keep_refreshing(nodes, Arc::clone(&devices), index, rng.fork()));
    }
    // A node caches the key when it first sees it.
    let (verifier, value) = (site.mesh[1].verifier(), key.value.clone());
    let first_use = millis(&mut rng, 200, 600);
    clients.spawn(async move {
        sleep(first_use).await;
        drop(verifier.verify(&value).await);
    });

    sleep(millis(&mut rng, 0, 299)).await;
    let receipts = sign_out(&site, way, requests(way, &devices, own_cutoff)).await;
    for receipt in &receipts {
        assert_eq!(receipt["succeeded"], true, "{way:?}, seed {seed}: {receipt}");
    }
    let is_complete = receipts.iter().all(|receipt| receipt["missing"] == json!([]));

    let covered_tokens = || {
        let sessions = way.covered_sessions().iter();
        let tokens = sessions.flat_map(|index| devices[*index].lock().access_tokens.clone());
        Vec::from_iter(tokens.chain(way.covers_key().then(|| key.value.to_string())))
    };
    let was_accepted = accepts_any(&site, running, &covered_tokens()).await;
    let new_session = site.sign_in("alice", "web").await;

    repairs.join_all().await;
    let are_coherent = async || (0..running).all(|node| site.mesh[node].health().coherent);
    eventually("the running nodes are coherent", are_coherent).await;
    clients.shutdown().await;
    let is_accepted = accepts_any(&site, running, &covered_tokens()).await;

    let uncovered = (0..SESSIONS.len()).filter(|index| !way.covered_sessions().contains(index));
    let uncovered: Vec<_> = uncovered.map(|index| devices[index].lock().session.clone()).collect();
    for session in uncovered.iter().chain([&new_session]) {
        let refreshed = site.tokens[1].refresh(&session.value).await;
        let token = refreshed.and_then(|session| access_token(&site.tokens[1], &session));
        let token = token.unwrap_or_else(|error| panic!("{way:?}, seed {seed}: an uncovered session: {error}"));
        site.mesh.verify(0, &token).await.unwrap();
    }
    is_complete.then_some(was_accepted || is_accepted)
}

/// The result of [`run`] for each seed whose receipt was complete.
fn play(way: Way) -> impl Iterator<Item = (u64, bool)> {
    let first = setting("AUTHMESH_FROM", way as u64 * SEEDS_PER_WAY);
    (first..first + setting("AUTHMESH_SEEDS", SEEDS_PER_WAY)).filter_map(move |seed| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        Some((seed, runtime.block_on(run(way, seed))?))
    })
}

fn assert_no_token_survives(way: Way) {
    let results: Vec<_> = play(way).collect();
    let failed_seeds: Vec<_> = results.iter().filter(|run| run.1).map(|run| run.0).collect();
    assert_eq!(failed_seeds, [0; 0], "a signed-out token was accepted");
    assert!(!results.is_empty(), "no receipt was complete");
    println!("{way:?}: {} receipts were complete", results.len());
}

#[test]
fn no_token_survives_the_sign_out_of_a_user() {
    assert_no_token_survives(Way::User);
}

#[test]
fn no_token_survives_the_sign_out_of_other_devices() {
    assert_no_token_survives(Way::OtherDevices);
}

#[test]
fn no_token_survives_the_sign_out_of_a_session() {
    assert_no_token_survives(Way::Session);
}

#[test]
fn no_token_survives_the_sign_out_of_a_client() {
    assert_no_token_survives(Way::Client);
}

#[test]
fn no_token_survives_the_sign_out_of_an_issuer() {
    assert_no_token_survives(Way::Issuer);
}

#[test]
fn no_token_survives_a_bulk_sign_out() {
    assert_no_token_survives(Way::Bulk);
}

#[test]
fn no_token_survives_a_sign_out_with_the_callers_cutoff() {
    assert_no_token_survives(Way::OwnCutoff);
}

#[test]
fn no_api_key_survives_the_sign_out_of_its_owner() {
    assert_no_token_survives(Way::ApiKeys);
}

#[test]
fn no_api_key_survives_a_sign_out_with_the_callers_cutoff() {
    assert_no_token_survives(Way::ApiKeysWithOwnCutoff);
}

#[test]
fn a_token_survives_a_single_revocation() {
    assert!(play(Way::WithoutLateTokens).any(|(_, is_accepted)| is_accepted));
}
