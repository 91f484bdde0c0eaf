//! Faults on all ports. The conformance suites in the workspace's `tests` package check that calls are forwarded
//! correctly.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_core::clock::SystemEntropy;
use authmesh_core::memory::{Cluster, FixedKeys, Hub, HubGossip};
use authmesh_core::ports::{
    Bus, BusEvent, Commit, DatagramSeal, Effect, Entropy as _, Gossip, GossipEvent, GossipNode, GossipStream, KeyFetch,
    KeySource, Log, Members, PortError, Store, TokenState, UpstreamError, UpstreamFault,
};
use authmesh_core::proto::crypto::OpenError;
use authmesh_core::proto::ident::{EntryName, Epoch, Nonce, Origin};
use authmesh_testkit::{
    Action, Call, Fault, FaultBuilder, Faulty, IncomingEvent, Op, Port, Reply, TestIssuer, with_deadline,
};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;

const NAME: EntryName = EntryName([0; 32]);
const NONCE: Nonce = Nonce([3; 16]);
const TTL: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

fn commit() -> Commit {
    Commit {
        channel: NAME.slot().channel,
        nonce: NONCE,
        birth: Epoch([7; 16]),
        now: 0,
        effect: Effect::Drop(NAME),
        statement: vec![1],
        bare_done: false,
    }
}

fn cluster() -> Arc<Faulty<Cluster>> {
    Faulty::new(Arc::new(Cluster::new()))
}

/// Calls each method of log, bus, store and members once, and returns the results.
async fn every_call(port: &Faulty<Cluster>) -> Vec<(Op, Result<(), PortError>)> {
    let channel = NAME.slot().channel;
    let start = authmesh_core::proto::ident::Position {
        id: Default::default(),
        nonce: NONCE,
    };
    fn ended<T>(outcome: Result<T, PortError>) -> Result<(), PortError> {
        outcome.map(drop)
    }
    vec![
        (Op::Commit, ended(port.commit(commit()).await)),
        (Op::Heads, ended(port.heads().await)),
        (Op::ReadLog, ended(Log::read(port, channel, start, 10).await)),
        (Op::Load, ended(port.load(channel, None).await)),
        (Op::Mint, ended(port.mint(channel, None, Epoch([8; 16]), NONCE).await)),
        (Op::Purge, ended(port.purge(channel, Vec::new()).await)),
        (Op::Reseal, ended(port.reseal(channel, Vec::new()).await)),
        (Op::Subscribe, ended(port.subscribe().await)),
        (Op::Tell, ended(port.tell(Origin([1; 16]), vec![2]).await)),
        (Op::ReadValue, ended(Store::read(port, NAME).await)),
        (Op::Lease, ended(port.lease(NAME, NONCE, None, TTL).await)),
        (Op::Renew, ended(port.renew(NAME, NONCE, TTL).await)),
        (Op::StoreValue, ended(port.store(NAME, NONCE, vec![5], TTL).await)),
        (Op::Hold, ended(port.hold(NAME, NONCE, TTL).await)),
        (Op::Unhold, ended(port.unhold(NAME, NONCE).await)),
        (Op::Release, ended(port.release(NAME, NONCE).await)),
        (Op::Gone, ended(port.gone(NAME, NONCE).await)),
        (
            Op::InsertIfAbsent,
            ended(port.insert_if_absent(NAME, vec![5], None, TTL).await),
        ),
        (Op::Increment, ended(port.increment(NAME.into(), 1, TTL).await)),
        (Op::Announce, ended(port.announce(vec![1], vec![2]).await)),
        (Op::IsRegistered, ended(port.is_registered(vec![1]).await)),
        (Op::Forget, ended(port.forget(vec![1]).await)),
        (Op::List, ended(port.list().await)),
        (Op::FlushL2, ended(port.flush_l2(channel, NONCE).await)),
        (Op::ReadLogUntil, ended(port.read_until(channel, start, 10).await)),
        (Op::ReadStamp, ended(port.read_stamp(channel).await)),
        (
            Op::WriteStamp,
            ended(port.write_stamp(channel, authmesh_core::ports::ServerId(1)).await),
        ),
    ]
}

/// The methods of a [`Cluster`].
fn cluster_methods() -> Vec<Op> {
    let ports = [Port::Log, Port::Bus, Port::Store, Port::Members];
    let ops = Op::ALL.iter().copied();
    ops.filter(|op| ports.contains(&op.port()) && *op != Op::Bell).collect()
}

#[tokio::test]
async fn without_faults_calls_are_forwarded_and_recorded() {
    let port = cluster();
    port.faults().record();
    let ended = every_call(&port).await;
    assert!(ended.iter().all(|(_, ended)| ended.is_ok()), "{ended:?}");
    let ops: Vec<Op> = ended.into_iter().map(|(op, _)| op).collect();
    assert_eq!(ops, cluster_methods(), "the test covers all methods");
    let recorded: Vec<Op> = port.faults().recorded().iter().map(Call::op).collect();
    assert_eq!(recorded, ops);
    assert!(ops.iter().all(|op| port.faults().calls(*op) == 1));
}

#[tokio::test]
async fn a_fault_affects_only_its_method() {
    for faulty in cluster_methods() {
        let port = cluster();
        let refusal = PortError::Full("by the test".into());
        let fault = port.faults().on(faulty).fail_with(refusal.clone());
        for (op, ended) in every_call(&port).await {
            // Later calls succeed, even if they depend on the one that failed.
            let expected = if op == faulty { Err(refusal.clone()) } else { Ok(()) };
            assert_eq!(ended, expected, "{op:?} with a fault of {faulty:?}");
        }
        assert_eq!(fault.hits(), 1);
    }
}

#[tokio::test]
async fn only_lose_answer_executes_the_call() {
    let port = cluster();
    let head = || async { port.inner().heads().await.unwrap().heads[NAME.slot().channel.index()] };

    let fails = port.faults().on(Op::Commit).fail();
    assert!(matches!(port.commit(commit()).await, Err(PortError::Unavailable(_))));
    assert_eq!(head().await, None);
    fails.lift();

    let lost = port.faults().on(Op::Commit).lose();
    assert!(matches!(port.commit(commit()).await, Err(PortError::Unknown(_))));
    assert_eq!(head().await, None);
    lost.lift();

    port.faults().on(Op::Commit).lose_response();
    assert!(matches!(port.commit(commit()).await, Err(PortError::Unknown(_))));
    assert!(head().await.is_some());
}

#[tokio::test]
async fn double_executes_the_call_twice() {
    let port = cluster();
    port.faults().on(Op::Increment).double();
    assert_eq!(port.increment(NAME.into(), 1, TTL).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn delays_add_up() {
    let port = cluster();
    port.faults().on(Op::Heads).delay(SECOND);
    port.faults().on(Port::Log).delay(2 * SECOND);
    let started = Instant::now();
    port.heads().await.unwrap();
    assert!(started.elapsed() >= 3 * SECOND);
    let started = Instant::now();
    port.list().await.unwrap();
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn hanging_calls_continue_when_the_fault_is_lifted() {
    let port = cluster();
    let increment = || {
        let port = Arc::clone(&port);
        tokio::spawn(async move { port.increment(NAME.into(), 1, TTL).await })
    };
    let before = port.faults().on(Op::Increment).once().hang();
    let waiting = increment();
    with_deadline("a hanging call", before.wait_for_held(1)).await;
    assert_eq!(
        port.inner().increment(NAME.into(), 0, TTL).await,
        Ok(0),
        "not carried out yet"
    );
    before.lift();
    assert_eq!(with_deadline("the end of the call", waiting).await.unwrap(), Ok(1));
    assert_eq!(before.held(), 0);

    let answer = port.faults().on(Op::Increment).once().hang_response();
    let waiting = increment();
    with_deadline("a hanging answer", answer.wait_for_held(1)).await;
    assert_eq!(port.inner().increment(NAME.into(), 0, TTL).await, Ok(2), "carried out");
    // Faults that are created in the meantime apply as well.
    let third = port.faults().on(Op::Commit).once().hang();
    let committing = tokio::spawn({
        let port = Arc::clone(&port);
        async move { port.commit(commit()).await }
    });
    third.wait_for_held(1).await;
    let cut = port.faults().cut();
    third.lift();
    assert!(
        with_deadline("the end of the commit", committing)
            .await
            .unwrap()
            .is_err()
    );
    cut.lift();

    // A cancelled call no longer counts as hanging.
    waiting.abort();
    assert!(waiting.await.unwrap_err().is_cancelled());
    assert_eq!(answer.held(), 0);
}

#[tokio::test]
async fn once_times_after_and_every_limit_a_fault() {
    let port = cluster();
    // Which of the first eight calls fail, and how often the fault took effect.
    let pattern = async |fault: Fault| {
        let mut failed = Vec::new();
        for call in 1..=8 {
            if port.heads().await.is_err() {
                failed.push(call);
            }
        }
        port.faults().clear();
        (failed, fault.hits())
    };
    let heads = || port.faults().on(Op::Heads);
    assert_eq!(pattern(heads().once().fail()).await, (vec![1], 1));
    assert_eq!(pattern(heads().after(2).times(3).fail()).await, (vec![3, 4, 5], 3));
    assert_eq!(pattern(heads().every(3).fail()).await, (vec![3, 6], 2));
    assert_eq!(pattern(port.faults().on(Op::List).fail()).await, (vec![], 0));
    let calls = AtomicU64::new(0);
    let odd = heads().decide(move |_| match calls.fetch_add(1, Ordering::Relaxed) % 2 {
        0 => Action::Fail(PortError::Refused("odd".into()).into()),
        _ => Action::Forward,
    });
    assert_eq!(pattern(odd).await, (vec![1, 3, 5, 7], 8));
}

#[tokio::test]
async fn alter_changes_the_response() {
    let port = cluster();
    port.faults().on(Op::ReadValue).alter(|call, reply| {
        assert!(matches!(call, Call::ReadValue { name } if *name == NAME));
        if let Reply::Read(Ok(read)) = reply {
            read.value = Some(vec![66]);
        }
    });
    assert_eq!(Store::read(&*port, NAME).await.unwrap().value, Some(vec![66]));
    assert_eq!(Store::read(&**port.inner(), NAME).await.unwrap().value, None);
}

#[tokio::test]
async fn wrappers_can_be_nested_and_share_faults() {
    let inner = cluster();
    let outer = Faulty::new(Arc::clone(&inner));
    outer.faults().on(Op::Heads).count();
    inner.faults().on(Op::Heads).fail();
    assert!(outer.heads().await.is_err());
    assert_eq!(outer.faults().calls(Op::Heads), 1);
    assert_eq!(inner.faults().calls(Op::Heads), 1);

    let shared: Arc<Faulty<dyn Log>> = Faulty::with(Arc::clone(&inner) as Arc<dyn Log>, inner.faults().clone());
    inner.faults().clear();
    inner.faults().on(Op::Heads).fail();
    assert!(shared.heads().await.is_err());
}

/// Publishes five notifications with a fault, and returns the numbers of those that arrive; `None` is a broken bus.
async fn heard_with(fault: impl Fn(FaultBuilder<'_>) -> Fault) -> Vec<Option<u8>> {
    let port = cluster();
    // Starts the log of the channel before the subscription.
    port.inner().commit(commit()).await.unwrap();
    let fault = fault(port.faults().on(Op::Bell));
    let mut notifications = port.subscribe().await.unwrap();
    for notification in 1..=5 {
        let mut commit = commit();
        commit.nonce = Nonce([notification; 16]);
        port.inner().commit(commit).await.unwrap();
    }
    let mut got = Vec::new();
    let silence = Duration::from_millis(50);
    while let Ok(Some(event)) = tokio::time::timeout(silence, notifications.next()).await {
        got.push(match event {
            BusEvent::Bell(bytes) => {
                let entry = authmesh_core::proto::log::LogEntry::decode(&bytes).unwrap();
                Some(entry.head.position.nonce.0[0])
            }
            BusEvent::Broken => None,
        });
    }
    assert!(fault.hits() > 0);
    got
}

#[tokio::test(start_paused = true)]
async fn notifications_are_lost_doubled_swapped_and_broken() {
    let all = [1, 2, 3, 4, 5].map(Some);
    assert_eq!(heard_with(|when| when.count()).await, all);
    assert_eq!(heard_with(|when| when.lose()).await, []);
    assert_eq!(heard_with(|when| when.every(2).lose()).await, [1, 3, 5].map(Some));
    let doubled = heard_with(|when| when.once().double()).await;
    assert_eq!(doubled, [1, 1, 2, 3, 4, 5].map(Some));
    // The fifth waits for a next one.
    assert_eq!(heard_with(|when| when.swap()).await, [2, 1, 4, 3].map(Some));
    let broken = heard_with(|when| when.after(4).fail()).await;
    assert_eq!(broken, [Some(1), Some(2), Some(3), Some(4), None]);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_notification_delays_the_rest() {
    let port = cluster();
    let mut notifications = port.subscribe().await.unwrap();
    let hangs = port.faults().on(Op::Bell).once().hang();
    port.faults().on(Op::Bell).delay(SECOND);
    for _ in 0..2 {
        port.inner().commit(commit()).await.unwrap();
    }
    let early = tokio::time::timeout(60 * SECOND, notifications.next()).await;
    assert!(early.is_err(), "{early:?}");
    assert_eq!(hangs.held(), 1);
    hangs.lift();
    let started = Instant::now();
    for _ in 0..2 {
        with_deadline("a notification", notifications.next()).await.unwrap();
    }
    assert!(started.elapsed() >= 2 * SECOND);
}

#[derive(Debug)]
struct NoSeal;

impl DatagramSeal for NoSeal {
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        plain.to_vec()
    }

    fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, OpenError> {
        Ok(envelope.to_vec())
    }

    fn random(&self, bytes: &mut [u8]) {
        SystemEntropy.fill(bytes);
    }
}

async fn open(gossip: &dyn Gossip, number: u8) -> GossipStream {
    let me = GossipNode {
        origin: Origin([number; 16]),
        name: format!("n{number}"),
        started: 1_700_000_000,
        seal: Arc::new(NoSeal),
    };
    gossip.open(me).await.unwrap()
}

/// Two open nodes that know each other. The first has faults.
async fn pair() -> (Arc<Faulty<HubGossip>>, GossipStream, HubGossip, GossipStream) {
    let hub = Hub::new();
    let faulty = Faulty::new(Arc::new(hub.node()));
    let plain = hub.node();
    let mut at_faulty = open(&*faulty, 1).await;
    let mut at_plain = open(&plain, 2).await;
    for events in [&mut at_faulty, &mut at_plain] {
        assert!(matches!(events.next().await, Some(GossipEvent::Up(_))));
    }
    (faulty, at_faulty, plain, at_plain)
}

fn item(event: Option<GossipEvent>) -> Vec<u8> {
    match event {
        Some(GossipEvent::Item(item)) => item,
        other => panic!("expected an item, not {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn sent_broadcasts_are_lost_doubled_and_delayed() {
    let (faulty, _events, _plain, mut heard) = pair().await;
    faulty.faults().on(Op::Broadcast).once().lose();
    faulty.broadcast(vec![1]);
    faulty.broadcast(vec![2]);
    assert_eq!(item(heard.next().await), [2]);
    faulty.faults().on(Op::Broadcast).once().double();
    faulty.broadcast(vec![3]);
    assert_eq!((item(heard.next().await), item(heard.next().await)), (vec![3], vec![3]));
    let started = Instant::now();
    faulty.faults().on(Op::Broadcast).once().delay(SECOND);
    faulty.broadcast(vec![4]);
    faulty.broadcast(vec![5]);
    assert_eq!((item(heard.next().await), item(heard.next().await)), (vec![5], vec![4]));
    assert!(started.elapsed() >= SECOND);
}

#[tokio::test(start_paused = true)]
async fn received_broadcasts_are_lost_doubled_and_swapped() {
    let (faulty, mut heard, plain, _events) = pair().await;
    let items = |call: &Call| matches!(call, Call::Hear(IncomingEvent::Item(_)));
    faulty.faults().when(items).once().lose();
    faulty.faults().when(items).once().double();
    faulty.faults().when(items).after(1).once().swap();
    for number in 1..=4 {
        plain.broadcast(vec![number]);
    }
    let mut got = Vec::new();
    for _ in 0..4 {
        got.push(item(with_deadline("an item", heard.next()).await)[0]);
    }
    assert_eq!(got, [2, 2, 4, 3]);
}

#[tokio::test(start_paused = true)]
async fn requests_fail_and_hang_and_responses_are_altered() {
    let (faulty, _events, plain, mut heard) = pair().await;
    let answering = tokio::spawn(async move {
        while let Some(event) = heard.next().await {
            if let GossipEvent::Asked(asked) = event {
                let _ = asked.answer.send(asked.request);
            }
        }
    });
    let member = authmesh_core::ports::GossipPeer {
        origin: Origin([2; 16]),
        address: plain.address().unwrap(),
        name: "n2".into(),
    };
    assert_eq!(faulty.ask(&member, vec![1]).await, Ok(vec![1]));
    assert_eq!(faulty.pull(&member, vec![1]).await, Ok(vec![1]));
    faulty.faults().on([Op::Ask, Op::Pull]).times(2).fail();
    assert!(faulty.ask(&member, vec![1]).await.is_err());
    assert!(faulty.pull(&member, vec![1]).await.is_err());
    faulty.faults().on(Op::Pull).alter(|call, reply| {
        if let (Call::Pull { request, .. }, Reply::Bytes(Ok(answer))) = (call, reply) {
            answer.extend(request);
        }
    });
    assert_eq!(faulty.pull(&member, vec![1]).await, Ok(vec![1, 1]));
    let hangs = faulty.faults().on(Op::Ask).hang();
    let waits = tokio::time::timeout(60 * SECOND, faulty.ask(&member, vec![1])).await;
    assert!(waits.is_err());
    hangs.lift();
    assert_eq!(faulty.ask(&member, vec![1]).await, Ok(vec![1]));
    answering.abort();
}

#[tokio::test(start_paused = true)]
async fn a_lost_leave_message_does_not_arrive() {
    let (faulty, _events, _plain, mut heard) = pair().await;
    let lost = faulty.faults().on(Op::Leave).lose();
    faulty.leave().await;
    assert!(tokio::time::timeout(SECOND, heard.next()).await.is_err());
    lost.lift();
    faulty.leave().await;
    assert!(matches!(heard.next().await, Some(GossipEvent::Left(_))));
}

#[tokio::test(start_paused = true)]
async fn cut_blocks_everything_except_membership_events() {
    let (faulty, mut heard, plain, mut at_plain) = pair().await;
    let cut = faulty.faults().cut();
    faulty.broadcast(vec![1]);
    plain.broadcast(vec![2]);
    plain.leave().await;
    assert!(matches!(heard.next().await, Some(GossipEvent::Left(_))));
    assert!(tokio::time::timeout(SECOND, at_plain.next()).await.is_err());
    cut.lift();

    let port = cluster();
    let cut = port.faults().cut();
    for (op, ended) in every_call(&port).await {
        assert!(matches!(ended, Err(PortError::Unavailable(_))), "{op:?}: {ended:?}");
    }
    cut.lift();
    let ended = every_call(&port).await;
    assert!(ended.iter().all(|(_, ended)| ended.is_ok()), "{ended:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_source_returns_the_chosen_errors() {
    let source = Faulty::new(Arc::new(FixedKeys::new(r#"{"keys":[]}"#)) as Arc<dyn KeySource>);
    let fetch = || source.fetch(KeyFetch::default());
    assert!(fetch().await.is_ok());
    source.faults().on(Op::Fetch).once().fail();
    assert_eq!(fetch().await.unwrap_err().fault, UpstreamFault::Unreachable);
    source.faults().on(Op::Fetch).once().lose();
    assert_eq!(fetch().await.unwrap_err().fault, UpstreamFault::Timeout);
    let mut busy = UpstreamError::new(UpstreamFault::InvalidResponse, "503");
    busy.retry_after = Some(SECOND);
    source.faults().on(Op::Fetch).once().fail_with(busy.clone());
    assert_eq!(fetch().await.unwrap_err(), busy);
    source.faults().on(Op::Fetch).alter(|_, reply| {
        if let Reply::Keys(Ok(fetched)) = reply {
            fetched.date = Some(5);
        }
    });
    assert_eq!(fetch().await.unwrap().date, Some(5));
    assert_eq!(source.faults().calls(Op::Fetch), 5);
}

#[tokio::test(start_paused = true)]
async fn a_token_source_fails_and_hangs_and_hides_tokens() {
    let issuer = TestIssuer::new();
    let token = issuer.mint().subject("alice").opaque();
    let source = issuer.introspection();
    let faults = issuer.introspection_faults();
    faults.record();
    assert!(matches!(source.ask(&token).await, Ok(TokenState::Active(_))));
    assert_eq!(source.ask("another").await, Ok(TokenState::Inactive));
    faults.on(Op::AskToken).once().fail();
    assert_eq!(source.ask(&token).await.unwrap_err().fault, UpstreamFault::Unreachable);
    let hangs = faults.on(Op::AskToken).hang();
    assert!(tokio::time::timeout(SECOND, source.ask(&token)).await.is_err());
    hangs.lift();
    let same = faults.when({
        let token = token.clone();
        move |call| matches!(call, Call::AskToken(text) if text.as_str() == token)
    });
    let same = same.count();
    assert!(source.ask(&token).await.is_ok());
    assert_eq!(same.hits(), 1);
    assert!(!format!("{:?}", faults.recorded()).contains(&token));
    assert_eq!(source.identity(), "introspection of https://issuer.test");
}
