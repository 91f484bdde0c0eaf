//! Tests rotation against lost responses, late retries, two tabs, a failover and a stolen token.

use proptest::prelude::*;

use super::*;

/// How long an access token lasts: a tab refreshes no earlier than this after its storage changed.
const ACCESS_TOKEN_SECS: Unix = 600;
/// The longest time that a response is in flight.
const MAX_LATENCY_SECS: Unix = 60;
/// A `retry_for` that outlasts every session.
const UNLIMITED: u32 = u32::MAX;

/// What happens next, after this many seconds.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// A tab refreshes with the token that is in the browser's storage, if that is due.
    Refresh { tab: usize, answer: Delivery },
    /// The owner retries at once, as a client does after an error.
    Retry { tab: usize, answer: Delivery },
    /// The primary dies, and its successor lacks the last change.
    Failover,
}

#[derive(Debug, Clone, Copy)]
enum Delivery {
    Arrives { after: Unix },
    IsLost,
}

/// A session's row, and the previous state that a failover restores.
struct SessionModel {
    chain: Chain,
    before: Chain,
    former: ReplacedTokens,
    issued_count: u64,
}

impl SessionModel {
    fn new(retry_for: u32) -> (Self, Tags) {
        let chain = Chain::new([1; 8], retry_for);
        let first = Tags {
            parent: [0; 8],
            own: [1; 8],
        };
        let server = Self {
            chain,
            before: chain,
            former: ReplacedTokens::default(),
            issued_count: 1,
        };
        (server, first)
    }

    fn refresh(&mut self, presented: Tags, now: Unix) -> Option<Tags> {
        self.issued_count += 1;
        let fresh = (self.issued_count << 8).to_be_bytes();
        let (after, former) = self.former.clone().advance(self.chain, presented, now, fresh)?;
        if after != self.chain {
            self.before = std::mem::replace(&mut self.chain, after);
            self.former = former;
        }
        Some(after.successor())
    }
}

/// One browser, whose tabs share their storage.
struct Browser {
    stored: Tags,
    due: Unix,
    /// Responses in flight: when they arrive, and for which tab.
    in_flight: Vec<(Unix, usize, Tags)>,
}

impl Browser {
    fn receive(&mut self, now: Unix) {
        self.in_flight.sort_by_key(|(at, ..)| *at);
        while self.in_flight.first().is_some_and(|(at, ..)| *at <= now) {
            let (at, _, link) = self.in_flight.remove(0);
            (self.stored, self.due) = (link, at + ACCESS_TOKEN_SECS);
        }
    }

    fn waits(&self, tab: usize) -> bool {
        self.in_flight.iter().any(|(_, of, _)| *of == tab)
    }
}

fn events() -> impl Strategy<Value = Vec<(Unix, Event)>> {
    let answer = prop_oneof![
        3 => (0..MAX_LATENCY_SECS).prop_map(|after| Delivery::Arrives { after }),
        1 => Just(Delivery::IsLost),
    ];
    let event = prop_oneof![
        6 => (0_usize..2, answer.clone()).prop_map(|(tab, answer)| Event::Refresh { tab, answer }),
        3 => (0_usize..2, answer).prop_map(|(tab, answer)| Event::Retry { tab, answer }),
        1 => Just(Event::Failover),
    ];
    let pause = prop_oneof![0_u64..5, 0..ACCESS_TOKEN_SECS, 0..30 * ACCESS_TOKEN_SECS];
    proptest::collection::vec((pause, event), 1..60)
}

/// Plays the events for an owner alone. `Err`: the owner was logged out.
fn play(events: &[(Unix, Event)]) -> Result<(), String> {
    let (mut server, first) = SessionModel::new(UNLIMITED);
    let mut browser = Browser {
        stored: first,
        due: 0,
        in_flight: Vec::new(),
    };
    let mut now = 1_800_000_000;
    let mut failovers = 1;
    for (pause, event) in events {
        now += pause;
        browser.receive(now);
        let (tab, answer) = match *event {
            Event::Failover if failovers > 0 => {
                failovers -= 1;
                server.chain = server.before;
                continue;
            }
            Event::Refresh { tab, answer } | Event::Retry { tab, answer } if now >= browser.due => (tab, answer),
            _ => continue,
        };
        if browser.waits(tab) {
            continue;
        }
        let link = server
            .refresh(browser.stored, now)
            .ok_or_else(|| format!("logged out at {now}"))?;
        if let Delivery::Arrives { after } = answer {
            browser.in_flight.push((now + after, tab, link));
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn no_fault_logs_the_owner_out(events in events()) {
        prop_assert_eq!(play(&events), Ok(()));
    }

    /// In either order, and after any number of refreshes by the owner.
    #[test]
    fn a_copied_token_is_found_after_two_refreshes_of_both(
        before in 0_usize..5,
        turns in proptest::collection::vec((any::<bool>(), GRACE_SECS..100 * ACCESS_TOKEN_SECS), 4..40),
    ) {
        let (mut server, mut owner) = SessionModel::new(UNLIMITED);
        let mut now = 1_800_000_000;
        for _ in 0..before {
            now += ACCESS_TOKEN_SECS;
            owner = server.refresh(owner, now).unwrap();
        }
        let mut holders = [owner; 2];
        let mut refreshed = [0; 2];
        for (thief, pause) in turns {
            now += pause;
            let holder = usize::from(thief);
            match server.refresh(holders[holder], now) {
                Some(link) => holders[holder] = link,
                None => return Ok(()),
            }
            refreshed[holder] += 1;
            prop_assert!(refreshed.iter().any(|times| *times <= 2), "both go on: {:?}", refreshed);
        }
    }

    /// Each tab sends the cookie that it read when it loaded, and each response replaces the cookie on arrival. A
    /// response that is overtaken by two later refreshes restores an old token, whose use an hour later looks like that
    /// of a copy.
    #[test]
    fn tabs_that_a_browser_restores_stay_signed_in(
        tabs in proptest::collection::vec((0..DEFAULT_RETRY_SECS / 2, 0..DEFAULT_RETRY_SECS / 4, 0..DEFAULT_RETRY_SECS / 4), 2..20),
    ) {
        let (mut server, mut cookie) = SessionModel::new(0);
        let mut events = Vec::new();
        for (tab, (reads, sends, answers)) in tabs.iter().enumerate() {
            events.extend([(*reads, 0, tab), (reads + sends, 1, tab), (reads + sends + answers, 2, tab)]);
        }
        events.sort_unstable();
        let mut read = vec![cookie; tabs.len()];
        let mut answer = vec![cookie; tabs.len()];
        let mut newest = cookie;
        for (at, step, tab) in events {
            match step {
                0 => read[tab] = cookie,
                1 => match server.refresh(read[tab], 1_800_000_000 + at) {
                    Some(link) => (answer[tab], newest) = (link, link),
                    None => prop_assert!(false, "tab {tab} was signed out"),
                },
                _ => cookie = answer[tab],
            }
        }
        prop_assert!(server.refresh(newest, 1_800_000_000 + ACCESS_TOKEN_SECS).is_some());
    }

    #[test]
    fn a_chain_is_read_as_it_was_written(bytes: [u8; 36]) {
        prop_assert_eq!(Chain::from_bytes(&bytes).unwrap().to_bytes(), bytes);
        prop_assert_eq!(Chain::from_bytes(&bytes[1..]), None);
    }
}

#[test]
fn a_strict_session_refuses_a_late_retry() {
    let (mut server, first) = SessionModel::new(300);
    let second = server.refresh(first, 1000).unwrap();
    assert_eq!(server.refresh(first, 1119), Some(second), "tabs agree");
    assert_ne!(server.refresh(first, 1299), Some(second));
    assert_eq!(
        server.refresh(first, 1419),
        None,
        "further successors do not extend the time"
    );
    assert!(server.refresh(second, 5000).is_some(), "a successor is no retry");
}

#[test]
fn a_short_limit_holds_before_and_after_the_successor_is_used() {
    for uses_successor in [false, true] {
        let (mut server, first) = SessionModel::new(5);
        let second = server.refresh(first, 1000).unwrap();
        if uses_successor {
            server.refresh(second, 1001).unwrap();
        }
        assert!(server.refresh(first, 1004).is_some(), "{uses_successor}");
        assert_eq!(server.refresh(first, 1005), None, "{uses_successor}");
    }
}

/// Stored sessions without a limit of their own have 0.
#[test]
fn by_default_a_spent_token_works_for_a_minute() {
    for uses_successor in [false, true] {
        let (mut server, first) = SessionModel::new(0);
        let second = server.refresh(first, 1000).unwrap();
        if uses_successor {
            server.refresh(second, 1030).unwrap();
        }
        assert!(server.refresh(first, 1059).is_some(), "{uses_successor}");
        assert_eq!(server.refresh(first, 1060), None, "{uses_successor}");
        assert_eq!(server.chain.retry_for, 0);
    }
}

#[test]
fn a_token_whose_exchange_a_failover_has_lost_works_for_another_minute() {
    let (mut server, first) = SessionModel::new(0);
    let second = server.refresh(first, 1000).unwrap();
    server.chain = server.before;
    server.refresh(second, 2000).unwrap();
    assert!(server.refresh(first, 2059).is_some());
    assert_eq!(server.refresh(first, 2060), None);
}

#[test]
fn a_failover_after_two_lost_responses_signs_no_one_out() {
    let (mut server, first) = SessionModel::new(UNLIMITED);
    // The browser keeps this successor. A later retry replaces it in the table, and that response is lost.
    let kept = server.refresh(first, 1000).unwrap();
    assert_ne!(server.refresh(first, 1000 + GRACE_SECS), Some(kept));
    let next = server.refresh(kept, 2000).unwrap();
    server.chain = server.before;
    assert!(server.refresh(next, 3000).is_some());
    assert_eq!(server.refresh(kept, 4000), None, "a copy is still detected");
}

#[test]
fn a_failover_signs_out_no_session_whose_tags_are_all_random() {
    let link = |parent: u8, own: u8| Tags {
        parent: [parent; 8],
        own: [own; 8],
    };
    let chain = Chain {
        next: [2; 8],
        next_issued_at: 1000,
        ..Chain::new([1; 8], 0)
    };
    assert!(chain.advance(link(2, 3), 2000, [4; 8]).is_some());
    assert_eq!(chain.advance(link(5, 6), 2000, [4; 8]), None);
}
