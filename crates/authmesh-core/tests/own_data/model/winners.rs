//! No key has two winners of `insert_if_absent` between two of its invalidations or expiries, whatever the nodes
//! remember of the logs.

use authmesh_proto::internal::HISTORY_ENTRIES;

use super::*;
use crate::own_data::pair::{channel_of_tag, fill_log};
use crate::support::{Testbed, until};

const CLAIMED_KEYS: [&str; 2] = ["first", "second"];
const SHORT_LIFETIME: Duration = Duration::from_secs(3);
const LONG_LIFETIME: Duration = Duration::from_secs(3600);

/// A tag, or `None` for the whole namespace.
type Scope = Option<&'static str>;

#[derive(Debug, Clone, Copy)]
enum Step {
    Claim { tag: Scope, lifetime: Duration },
    Remove,
    Invalidate(Scope),
    FillLog(Scope, usize),
    ReplaceNode,
    Wait,
}

fn steps() -> impl Strategy<Value = Step> {
    let scopes = || prop_oneof![2 => Just(None), 1 => Just(Some(TAG))];
    let lifetimes = prop_oneof![1 => Just(SHORT_LIFETIME), 4 => Just(LONG_LIFETIME)];
    let entries = prop_oneof![Just(HISTORY_ENTRIES + 1), Just(2 * HISTORY_ENTRIES + 1)];
    prop_oneof![
        12 => (scopes(), lifetimes).prop_map(|(tag, lifetime)| Step::Claim { tag, lifetime }),
        1 => Just(Step::Remove),
        3 => scopes().prop_map(Step::Invalidate),
        2 => (scopes(), entries).prop_map(|(scope, entries)| Step::FillLog(scope, entries)),
        2 => Just(Step::ReplaceNode),
        1 => Just(Step::Wait),
    ]
}

/// The value of a key's last winner.
struct Winner {
    tag: Scope,
    expires_at: Instant,
    /// The log of one of its tags has got more entries since than a node may remember.
    is_forgettable: bool,
    /// When each node has certainly read an invalidation of the value from the log. Never for a node that came later.
    invalidated_at: Option<[Option<Instant>; 2]>,
}

impl Winner {
    fn depends_on(&self, scope: Scope) -> bool {
        scope.is_none() || scope == self.tag
    }

    fn allows(&self, node: usize, result: &Result<bool, CacheError>, began: Instant) -> bool {
        let now = Instant::now();
        let read_at = self.invalidated_at.map(|times| times[node]);
        let is_proven = read_at.flatten().is_some_and(|at| at <= began);
        let is_lagging = read_at.flatten().is_some_and(|at| at > began);
        match result {
            // L2 rounds a lifetime down to a whole second.
            Ok(true) => read_at.is_some() || now + SECOND >= self.expires_at,
            _ if began >= self.expires_at || is_proven => false,
            Ok(false) => read_at.is_none() || is_lagging,
            Err(error) => *error == CacheError::Undecided && self.is_forgettable,
        }
    }
}

async fn start(testbed: &Testbed, transport: Transport, name: &str, lag: Duration) -> Peer {
    let wire = faulty_wire(&testbed.cluster);
    wire.faults().on(Op::Bell).delay(lag);
    let mut builder = testbed.builder(name).join(Arc::clone(&wire));
    if transport == Transport::RedisAndGossip {
        builder = builder.gossip(Arc::new(testbed.hub.node()) as _);
    }
    let mesh = builder.start().await.unwrap();
    let has_logs = || mesh.health().gossip.is_none_or(|gossip| gossip.coherent_by_redis);
    until("the node has read the logs", has_logs).await;

    let cache = mesh.cache(plain().lifetime(LONG_LIFETIME)).unwrap();
    Peer { mesh, wire, cache }
}

async fn check(transport: Transport, lag: Duration, steps: Vec<(usize, usize, Step)>) {
    let testbed = Testbed::new();
    let mut peers = [
        start(&testbed, transport, "a", lag).await,
        start(&testbed, transport, "b", lag).await,
    ];
    let mut winners: [Option<Winner>; 2] = [None, None];

    for (number, (node, key, step)) in steps.into_iter().enumerate() {
        let cache = &peers[node].cache;
        match step {
            Step::Claim { tag, lifetime } => {
                let value = CacheValue::new(number.to_string()).lifetime(lifetime);
                let value = tag.into_iter().fold(value, CacheValue::tag);
                let began = Instant::now();
                let result = cache.insert_if_absent(CLAIMED_KEYS[key], value).await;

                let is_allowed = match &winners[key] {
                    Some(winner) => winner.allows(node, &result, began),
                    None => result == Ok(true),
                };
                assert!(is_allowed, "step {number} has returned {result:?}");
                if result == Ok(true) {
                    winners[key] = Some(Winner {
                        tag,
                        expires_at: began + lifetime,
                        is_forgettable: false,
                        invalidated_at: None,
                    });
                }
            }
            Step::Remove => {
                assert!(cache.remove(CLAIMED_KEYS[key]).await.unwrap().is_committed());
                winners[key] = None;
            }
            Step::Invalidate(scope) => {
                let is_committed = match scope {
                    Some(tag) => cache.invalidate_tag(tag).await,
                    None => cache.clear().await,
                };
                assert!(is_committed.unwrap().is_committed());

                for winner in winners.iter_mut().flatten().filter(|winner| winner.depends_on(scope)) {
                    let times = winner.invalidated_at.get_or_insert_default();
                    times[node] = Some(Instant::now());
                    times[1 - node].get_or_insert(Instant::now() + PROPAGATION);
                }
            }
            Step::FillLog(scope, entries) => {
                fill_log(cache, channel_of_tag(scope), entries).await;
                for winner in winners.iter_mut().flatten() {
                    winner.is_forgettable |= winner.depends_on(scope);
                }
            }
            Step::ReplaceNode => {
                peers[node].mesh.leave().await;
                peers[node] = start(&testbed, transport, &format!("new-{number}"), lag).await;
                for winner in winners.iter_mut().flatten() {
                    winner.invalidated_at.iter_mut().for_each(|times| times[node] = None);
                }
            }
            Step::Wait => pass(SHORT_LIFETIME).await,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 20, ..ProptestConfig::with_cases(16) })]

    #[test]
    fn a_key_has_one_winner_between_two_invalidations(
        transport in prop_oneof![Just(Transport::Redis), Just(Transport::RedisAndGossip)],
        (_, lag) in delays(Op::Bell),
        steps in prop::collection::vec((0..2_usize, 0..CLAIMED_KEYS.len(), steps()), 15..40),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(check(transport, lag, steps));
    }
}
