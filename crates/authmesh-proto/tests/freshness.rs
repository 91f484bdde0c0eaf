//! Tests the orders that freshness relies on, under random interleavings: code that applies a statement changes the map
//! **first** and then the counter; code that reads loads the revocation counter **first** and then checks the map; a
//! fill captures the invalidation version **first** and then reads its source. The controls swap one of these orders,
//! and the model must find a stale response.
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use authmesh_proto::crypto::{KeyRing, Namer, ScopeKind};
use authmesh_proto::freshness::{
    Dependency, InvalidationHistory, RevocationCounter, SlotHistory, SlotLock, Stamp, Version,
};
use authmesh_proto::ident::{ChannelId, EntryName};
use authmesh_proto::revocations::{RevocationTable, TokenScopes};
use authmesh_proto::statement::{Note, Revocation, RevocationKey};
use authmesh_proto::time::{Moment, Now};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

const NOW: Now = Now {
    boot: Moment::from_nanos(1_000_000_000),
    wall: 1_000_000,
};

type History = InvalidationHistory<SlotMutex>;

#[derive(Default)]
struct SlotMutex(Mutex<SlotHistory>);

impl SlotLock for SlotMutex {
    fn with<T>(&self, access: impl FnOnce(&mut SlotHistory) -> T) -> T {
        access(&mut self.0.lock().unwrap())
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Orders {
    Correct,
    /// Increment the counter, then change the map.
    ApplierReversed,
    /// Check the map, then load the revocation counter.
    ReaderReversed,
    /// Read the source, then capture the invalidation version.
    FillReversed,
}

/// What one node shares between its threads.
struct NodeState {
    orders: Orders,
    namer: Namer,
    revocation_counter: RevocationCounter,
    revocations: RevocationTable,
    history: History,
    /// The version of the source that fills read.
    source: u64,
    /// For the cached token: the revocation counter when its revocations were last checked.
    checked: AtomicU64,
    scopes: TokenScopes,
    /// The cached record: the source version that its fill read, and the stamp that it captured.
    record: Option<(u64, Version)>,
    /// What is fully applied: up to which issue time tokens are revoked, and the oldest version that may be served.
    revoked_up_to: u64,
    least_version: u64,
}

/// Issue time of the token.
const ISSUED_AT: u64 = 3;

impl NodeState {
    fn new(orders: Orders) -> Self {
        let namer = Namer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), "model");
        let alice = (ScopeKind::Subject, b"alice".as_slice());
        let scopes = TokenScopes::new(&namer, "iss", Some(ISSUED_AT), [alice]);
        Self {
            orders,
            revocation_counter: RevocationCounter::new(),
            revocations: RevocationTable::new(10),
            history: History::default(),
            source: 1,
            checked: AtomicU64::new(0),
            scopes,
            record: None,
            namer,
            revoked_up_to: 0,
            least_version: 1,
        }
    }

    fn revocation(&mut self, not_before: u64) {
        let revocation = Revocation {
            key: RevocationKey::from(self.namer.scope(ScopeKind::Subject, "iss", b"alice")),
            kind: ScopeKind::Subject,
            not_before,
            expires: 1_008_000,
            note: Note::default(),
            extension: None,
        };
        self.revocations.apply(NOW, revocation, None, &self.namer);
    }
}

/// One thread, between two of its steps.
#[derive(Clone, Debug)]
enum Thread {
    /// Applies revocations up to `not_before`.
    Revoker { not_before: u64, step: u8 },
    /// Verifies the token repeatedly.
    Reader {
        asked: u64,
        revocation_counter: u64,
        step: u8,
    },
    /// Writes the source, then invalidates the record.
    Invalidator { step: u8 },
    /// Fills the record repeatedly.
    Filler {
        stamp: Option<Version>,
        version: u64,
        step: u8,
    },
    /// Reads the record repeatedly.
    Getter {
        least: u64,
        step: u8,
        found: Option<(u64, Version)>,
    },
}

/// A response that was already invalid when it was requested.
#[derive(Debug)]
struct StaleResponse(#[allow(dead_code)] String);

impl Thread {
    fn advance(&mut self, setup: &mut NodeState) -> Result<(), StaleResponse> {
        let reversed = |orders| setup.orders == orders;
        match self {
            Self::Revoker { not_before, step } => {
                match (*step, reversed(Orders::ApplierReversed)) {
                    (0, false) | (1, true) => setup.revocation(*not_before),
                    (1, false) | (0, true) => setup.revocation_counter.bump(),
                    _ => return Ok(()),
                }
                if *step == 1 {
                    setup.revoked_up_to = setup.revoked_up_to.max(*not_before);
                }
                *step += 1;
            }
            Self::Reader {
                asked,
                revocation_counter,
                step,
            } => match *step {
                0 => {
                    *asked = setup.revoked_up_to;
                    *revocation_counter = setup.revocation_counter.load();
                    *step = 1;
                }
                1 if setup.checked.load(Ordering::Acquire) == *revocation_counter => {
                    *step = 0;
                    if ISSUED_AT <= *asked {
                        return Err(StaleResponse(format!(
                            "a revoked token was served because its stamp was current (revoked up to {asked})"
                        )));
                    }
                }
                1 => {
                    let is_invalid = setup.revocations.check(&setup.scopes).is_some();
                    *step = if is_invalid { 0 } else { 2 };
                }
                _ => {
                    let stamp = if reversed(Orders::ReaderReversed) {
                        setup.revocation_counter.load()
                    } else {
                        *revocation_counter
                    };
                    setup.checked.store(stamp, Ordering::Release);
                    *step = 0;
                    if ISSUED_AT <= *asked {
                        return Err(StaleResponse(format!(
                            "a revoked token was served after a check (revoked up to {asked})"
                        )));
                    }
                }
            },
            Self::Invalidator { step } => {
                match *step {
                    0 => setup.source += 1,
                    1 => {
                        let written = setup.source;
                        setup.history.invalidate(name(0));
                        // Every later response must have what was written before this increment.
                        setup.least_version = written;
                    }
                    _ => return Ok(()),
                }
                *step += 1;
            }
            Self::Filler { stamp, version, step } => {
                match (*step, reversed(Orders::FillReversed)) {
                    (0, false) | (1, true) => *stamp = Some(setup.history.version()),
                    (1, false) | (0, true) => *version = setup.source,
                    _ => setup.record = stamp.map(|stamp| (*version, stamp)),
                }
                *step = (*step + 1) % 3;
            }
            Self::Getter { least, step, found } => {
                if *step == 0 {
                    *least = setup.least_version;
                    *found = setup.record;
                } else if let Some((version, stamp)) = found
                    && !setup.history.has_changed(name(0), *stamp)
                    && *version < *least
                {
                    return Err(StaleResponse(format!(
                        "version {version} was served, but the reader must get at least {least}"
                    )));
                }
                *step = (*step + 1) % 2;
            }
        }
        Ok(())
    }
}

fn threads() -> Vec<Thread> {
    let reader = Thread::Reader {
        asked: 0,
        revocation_counter: 0,
        step: 0,
    };
    let filler = Thread::Filler {
        stamp: None,
        version: 0,
        step: 0,
    };
    let getter = Thread::Getter {
        least: 0,
        step: 0,
        found: None,
    };
    vec![
        Thread::Revoker { not_before: 2, step: 0 },
        Thread::Revoker { not_before: 5, step: 0 },
        reader.clone(),
        reader,
        Thread::Invalidator { step: 0 },
        Thread::Invalidator { step: 0 },
        filler.clone(),
        filler,
        getter.clone(),
        getter,
    ]
}

fn run(orders: Orders, schedule: &[usize]) -> Result<(), StaleResponse> {
    let mut setup = NodeState::new(orders);
    let mut threads = threads();
    schedule.iter().try_for_each(|next| {
        let at = next % threads.len();
        threads[at].advance(&mut setup)
    })
}

/// Searches for a schedule that serves a stale response. All runs try the same schedules.
fn search(orders: Orders) -> Result<(), TestError<Vec<usize>>> {
    let config = Config {
        cases: 8_000,
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    runner.run(&vec(0_usize..10, 0..90), |schedule| {
        run(orders, &schedule).map_err(|voided| TestCaseError::fail(format!("{voided:?}")))
    })
}

#[test]
fn no_interleaving_serves_a_stale_response() {
    search(Orders::Correct).unwrap();
}

#[test]
fn a_reversed_order_serves_a_stale_response() {
    for orders in [Orders::ApplierReversed, Orders::ReaderReversed, Orders::FillReversed] {
        let found = search(orders);
        let Err(TestError::Fail(why, schedule)) = found else {
            panic!("{orders:?}: the model finds no fault: {found:?}");
        };
        // The shrunk schedule fails by itself, and is harmless in the right order.
        assert!(run(orders, &schedule).is_err(), "{orders:?}: {why}");
        assert!(run(Orders::Correct, &schedule).is_ok(), "{orders:?}");
    }
}

/// Names 0 to 3 share a slot, 4 to 7 share another slot of that channel, and 8 to 15 are in the next channel.
fn name(number: u8) -> Dependency {
    let mut name = [number; 32];
    name[0] = (number / 8) << 2;
    name[1] = (number / 4) << 2;
    Dependency::from(&EntryName(name))
}

/// Each thread writes a source and invalidates its name, and caches the source of the other thread.
#[test]
fn real_threads_never_see_a_stale_value_as_current() {
    const ROUNDS: u64 = 200_000;
    let history = History::default();
    let names = [name(0), name(4)];
    let sources = [AtomicU64::new(0), AtomicU64::new(0)];
    let invalidated = [AtomicU64::new(0), AtomicU64::new(0)];
    let bystander = Stamp::from(history.version());

    let run = |own: usize, other: usize| {
        let fill = || (Stamp::from(history.version()), sources[other].load(Ordering::Acquire));
        let (mut stamp, mut cached) = fill();
        for round in 1..=ROUNDS {
            sources[own].store(round, Ordering::Release);
            history.invalidate(names[own]);
            invalidated[own].store(round, Ordering::Release);

            for _ in 0..4 {
                let least = invalidated[other].load(Ordering::Acquire);
                if !history.is_current(&stamp, || [names[other]]) {
                    (stamp, cached) = fill();
                }
                assert!(
                    cached >= least,
                    "{cached} counts as current, but {least} has replaced it"
                );
            }
            assert!(history.is_current(&bystander, || [name(1), name(5)]));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| run(0, 1));
        run(1, 0);
    });
}

#[test]
fn a_full_slot_loses_only_entries_whose_stamps_were_not_renewed() {
    let history = History::new(2);
    let [invalidated, idle, renewed, elsewhere] = [history.version(); 4].map(Stamp::from);

    history.invalidate(name(0));
    assert!(history.is_current(&renewed, || [name(3)]));
    history.invalidate(name(1));
    history.invalidate(name(2));

    assert!(!history.is_current(&invalidated, || [name(0)]));
    assert!(!history.is_current(&idle, || [name(3)]));
    assert!(history.is_current(&renewed, || [name(3)]));
    assert!(history.is_current(&elsewhere, || [name(4)]));
}

proptest! {
    /// Entry `n` has the key `n`, and the tag `15 - n`.
    #[test]
    fn the_history_misses_nothing_and_is_exact_while_it_has_room(
        names_per_slot in 1..=4usize,
        steps in vec((0..20u8, 0..16u8), 0..200),
    ) {
        let history = History::new(names_per_slot);
        let mut stamps = [history.version(); 16].map(Stamp::from);
        let mut is_valid = [true; 16];

        for (kind, number) in steps {
            let entry = usize::from(number);
            match kind {
                0 => {
                    history.invalidate_channel(ChannelId::new(number / 8).unwrap());
                    is_valid.fill(false);
                }
                1..6 => {
                    history.invalidate(name(number));
                    is_valid[entry] = false;
                    is_valid[15 - entry] = false;
                }
                6..12 => {
                    stamps[entry] = history.version().into();
                    is_valid[entry] = true;
                }
                _ if history.is_current(&stamps[entry], || [name(number), name(15 - number)]) => {
                    prop_assert!(is_valid[entry]);
                }
                _ => prop_assert!(!is_valid[entry] || names_per_slot < 4),
            }
        }
    }
}
