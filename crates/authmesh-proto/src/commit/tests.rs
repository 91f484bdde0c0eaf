use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use super::*;
use crate::ident::{Digest, EntryName, Epoch, Nonce, Origin, Position, StreamId};
use crate::log::Head;
use crate::log_reader::tests::revocation;
use crate::log_reader::{OpenedEntry, OpenedPayload};
use crate::statement::StatementBody;

fn ms(millis: u64) -> Moment {
    Moment::ORIGIN.plus(Duration::from_millis(millis))
}

/// A key invalidation in channel 0.
fn statement(counter: u64) -> Statement {
    let body = StatementBody::KeyInvalidation(EntryName([0; 32]));
    Statement {
        id: StatementId {
            origin: Origin([1; 16]),
            channel: body.slot().channel,
            counter,
        },
        body,
    }
}

fn drain(commits: &mut Commits) -> Vec<Action> {
    core::iter::from_fn(|| commits.poll()).collect()
}

fn commit(counter: u64, has_log_only_entry: bool) -> Action {
    Action::Commit {
        statement: statement(counter),
        has_log_only_entry,
    }
}

/// A statement whose first attempt is in progress.
fn started() -> (Commits, StatementId) {
    started_as(StatementClass::DataInvalidation)
}

fn started_as(class: StatementClass) -> (Commits, StatementId) {
    let mut commits = Commits::new(CommitConfig::default());
    commits.handle(ms(0), Input::Created(statement(1), class));
    assert_eq!(drain(&mut commits), vec![commit(1, false)]);
    (commits, statement(1).id)
}

const COMPLETE: Attempt = Attempt::Complete { replicas: 2 };
const TARGET: InvalidationTarget = InvalidationTarget::Entry(EntryName([0; 32]));
const POSITIONED: Action = Action::Positioned(TARGET);

#[test]
fn a_statement_is_done_once_committed_and_seen_in_the_log() {
    let (mut commits, id) = started();
    commits.handle(ms(1), Input::AttemptEnded(id, COMPLETE));
    assert_eq!(drain(&mut commits), vec![]);
    commits.handle(ms(2), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![POSITIONED, Action::Done(id, 2)]);
    assert!(commits.is_empty());

    let (mut commits, id) = started();
    commits.handle(ms(1), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![POSITIONED]);
    commits.handle(ms(2), Input::AttemptEnded(id, COMPLETE));
    assert_eq!(drain(&mut commits), vec![Action::Done(id, 2)]);
    assert_eq!(commits.poll_timeout(), Moment::NEVER);
}

#[test]
fn failed_attempts_are_repeated_with_doubled_waits() {
    let (mut commits, id) = started();
    let mut now = 0;
    for wait in [50, 100, 200, 400, 800, 1600, 2000, 2000] {
        commits.handle(ms(now), Input::AttemptEnded(id, Attempt::Failed));
        assert_eq!(commits.poll_timeout(), ms(now + wait));
        commits.tick(ms(now + wait - 1));
        assert_eq!(drain(&mut commits), vec![]);
        now += wait;
        commits.tick(ms(now));
        assert_eq!(drain(&mut commits), vec![commit(1, false)]);
    }
}

#[test]
fn a_commit_with_a_lost_response_is_done_once_the_log_shows_it() {
    // The log shows it first.
    let (mut commits, id) = started();
    commits.handle(ms(1), Input::SeenInLog { id, is_stored: true });
    commits.handle(ms(2), Input::AttemptEnded(id, Attempt::Failed));
    assert_eq!(drain(&mut commits), vec![POSITIONED, Action::Done(id, 0)]);
    // The failure comes first. The next attempt is not made.
    let (mut commits, id) = started();
    commits.handle(ms(1), Input::AttemptEnded(id, Attempt::Failed));
    commits.handle(ms(2), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![POSITIONED, Action::Done(id, 0)]);
    assert_eq!(commits.poll_timeout(), Moment::NEVER);
    // While an attempt is in progress, its response is awaited: it says how many replicas hold the statement.
    let (mut commits, id) = started();
    commits.handle(ms(1), Input::AttemptEnded(id, Attempt::Failed));
    commits.tick(ms(51));
    commits.handle(ms(52), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![commit(1, false), POSITIONED]);
    commits.handle(ms(53), Input::AttemptEnded(id, COMPLETE));
    assert_eq!(drain(&mut commits), vec![Action::Done(id, 2)]);
}

#[test]
fn a_statement_that_a_settled_channel_lacks_is_recommitted() {
    let (mut commits, id) = started();
    // Nothing happens before the commit has a response.
    commits.handle(ms(1), Input::Settled(id.channel));
    assert_eq!(drain(&mut commits), vec![]);
    commits.handle(ms(2), Input::AttemptEnded(id, COMPLETE));
    assert_eq!(commits.unseen().collect::<Vec<_>>(), vec![id.channel]);
    commits.handle(ms(3), Input::Settled(id.channel));
    assert_eq!(drain(&mut commits), vec![commit(1, false)]);
    assert_eq!(commits.unseen().count(), 0);
    // The response of the first attempt does not count for the second.
    commits.handle(ms(4), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![POSITIONED]);
    commits.handle(ms(5), Input::AttemptEnded(id, Attempt::Complete { replicas: 0 }));
    assert_eq!(drain(&mut commits), vec![Action::Done(id, 0)]);
}

#[test]
fn a_log_only_statement_is_committed_until_it_has_its_effect() {
    let (mut commits, id) = started();
    commits.handle(ms(1), Input::AttemptEnded(id, Attempt::LogOnly));
    commits.handle(ms(2), Input::SeenInLog { id, is_stored: false });
    // Every log reader has it, and the whole L2 of the channel is invalid, so it has a position. It is not done.
    assert_eq!(drain(&mut commits), vec![POSITIONED]);
    commits.tick(ms(51));
    assert_eq!(drain(&mut commits), vec![commit(1, true)]);
    commits.handle(ms(52), Input::AttemptEnded(id, COMPLETE));
    assert_eq!(drain(&mut commits), vec![]);
    commits.handle(ms(53), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![Action::Done(id, 2)]);
}

#[test]
fn late_responses_change_nothing() {
    let (mut commits, id) = started();
    commits.handle(ms(1), Input::SeenInLog { id, is_stored: true });
    commits.handle(ms(1), Input::AttemptEnded(id, COMPLETE));
    drain(&mut commits);
    for input in [
        Input::AttemptEnded(id, Attempt::Failed),
        Input::SeenInLog { id, is_stored: true },
        Input::Settled(id.channel),
    ] {
        commits.handle(ms(2), input);
    }
    assert_eq!(drain(&mut commits), vec![]);
    assert_eq!((commits.len(), commits.poll_timeout()), (0, Moment::NEVER));
}

#[test]
fn each_statement_has_its_own_wait() {
    let (mut commits, first) = started();
    commits.handle(ms(1), Input::Created(statement(2), StatementClass::DataInvalidation));
    assert_eq!(drain(&mut commits), vec![commit(2, false)]);
    commits.handle(ms(2), Input::AttemptEnded(first, Attempt::Failed));
    commits.handle(ms(3), Input::AttemptEnded(statement(2).id, COMPLETE));
    commits.handle(ms(4), Input::Settled(first.channel));
    // Only the one with a response is committed again. The other waits for its own time.
    assert_eq!(drain(&mut commits), vec![commit(2, false)]);
    assert_eq!(commits.poll_timeout(), ms(52));
}

#[test]
fn unpositioned_statements_are_counted_for_each_entry() {
    let target = InvalidationTarget::Entry(EntryName([3; 32]));
    let mut unpositioned = Unpositioned::default();
    unpositioned.remove(&target);
    unpositioned.add(target);
    unpositioned.add(target);
    unpositioned.remove(&target);
    assert!(unpositioned.contains(&target));
    unpositioned.remove(&target);
    assert!(!unpositioned.contains(&target));
}

/// Commits a statement, and reads it from the log at an instant.
fn finish(commits: &mut Commits, id: StatementId, at: u64) {
    commits.handle(ms(at), Input::AttemptEnded(id, COMPLETE));
    commits.handle(ms(at), Input::SeenInLog { id, is_stored: true });
}

#[test]
fn a_verdict_invalidation_accepted_by_a_deposed_primary_is_recommitted() {
    let (mut commits, id) = started_as(StatementClass::VerdictInvalidation);
    finish(&mut commits, id, 1);
    drain(&mut commits);
    commits.handle(ms(59_000), Input::Adopted(id.channel, Continuity::Lost));
    let again = [
        Action::Unpositioned(InvalidationTarget::Entry(EntryName([0; 32]))),
        commit(1, false),
    ];
    assert_eq!(
        drain(&mut commits),
        again,
        "and meanwhile no value of L2 may count as newer"
    );
    finish(&mut commits, id, 59_001);
    assert_eq!(drain(&mut commits), vec![POSITIONED, Action::Done(id, 2)]);
    // It is done again. Much later, no primary can have been about to be deposed then.
    commits.handle(ms(119_002), Input::Adopted(id.channel, Continuity::Lost));
    assert_eq!(drain(&mut commits), vec![]);
}

#[test]
fn adopting_a_log_repeats_no_invalidation_of_another_channel() {
    let (mut commits, id) = started_as(StatementClass::VerdictInvalidation);
    finish(&mut commits, id, 1);
    drain(&mut commits);
    commits.handle(ms(2), Input::Adopted(ChannelId::new(63).unwrap(), Continuity::Lost));
    assert_eq!(drain(&mut commits), vec![]);
}

/// Three invalidations are done, and only the last two are remembered. Returns the actions of an adoption.
fn adopt_after_three(class: StatementClass, at: u64, continuity: Continuity) -> Vec<Action> {
    let mut commits = Commits::new(CommitConfig {
        max_completed: 2,
        ..CommitConfig::default()
    });
    for n in 1..=3 {
        commits.handle(ms(n), Input::Created(statement(n), class));
        finish(&mut commits, statement(n).id, n);
    }
    drain(&mut commits);

    commits.handle(ms(at), Input::Adopted(ChannelId::FIRST, continuity));
    let mut actions = drain(&mut commits);
    actions.retain(|action| !matches!(action, Action::Unpositioned(_)));
    actions
}

#[test]
fn a_data_key_is_not_repeated_because_a_flush_replaces_it() {
    assert_eq!(
        adopt_after_three(StatementClass::DataInvalidation, 9, Continuity::Lost),
        []
    );
}

#[test]
fn forgotten_verdict_invalidations_invalidate_the_channel() {
    assert_eq!(
        adopt_after_three(StatementClass::VerdictInvalidation, 9, Continuity::Unknown),
        [
            commit(2, false),
            commit(3, false),
            Action::InvalidateChannel(ChannelId::FIRST)
        ]
    );
}

#[test]
fn an_intact_log_needs_nothing_again() {
    assert_eq!(
        adopt_after_three(StatementClass::VerdictInvalidation, 9, Continuity::Intact),
        []
    );
}

#[test]
fn invalidations_that_were_forgotten_long_ago_do_not_matter() {
    assert_eq!(
        adopt_after_three(StatementClass::VerdictInvalidation, 70_000, Continuity::Lost),
        []
    );
}

/// A machine whose queue is full of data invalidations, all of them in flight. Their counters begin at 1.
fn full_of_invalidations() -> Commits {
    let mut commits = Commits::new(CommitConfig {
        max_droppable: MAX_OWN_IN_FLIGHT,
        ..CommitConfig::default()
    });
    for counter in 1..=MAX_OWN_IN_FLIGHT as u64 {
        commits.handle(
            ms(0),
            Input::Created(statement(counter), StatementClass::DataInvalidation),
        );
    }
    drain(&mut commits);
    commits
}

#[test]
fn other_classes_neither_wait_for_data_invalidations_nor_are_dropped() {
    for class in [StatementClass::Revocation, StatementClass::VerdictInvalidation] {
        let mut commits = full_of_invalidations();
        commits.handle(ms(1), Input::Created(statement(1000), class));
        commits.handle(ms(2), Input::Abandoned(statement(1000).id));
        assert_eq!(drain(&mut commits), [commit(1000, false)], "{class:?}");
    }
}

#[test]
fn a_full_queue_drops_its_oldest_invalidation_but_awaits_its_attempt() {
    let mut commits = full_of_invalidations();
    let oldest = statement(1).id;
    commits.handle(ms(1), Input::Created(statement(1000), StatementClass::DataInvalidation));
    assert_eq!(drain(&mut commits), [Action::Dropped(oldest, Some(TARGET)), POSITIONED]);

    commits.handle(ms(2), Input::AttemptEnded(oldest, Attempt::Failed));
    assert_eq!(drain(&mut commits), [commit(1000, false)]);
}

/// A node that has just joined receives a statement of another node.
fn received(commits: &mut Commits, at: u64, counter: u64, wait: u64) {
    let input = Input::Received {
        statement: statement(counter),
        wait: Duration::from_millis(wait),
        may_predate_start: true,
    };
    commits.handle(ms(at), input);
}

#[test]
fn a_joiner_searches_the_log_before_it_commits_for_others() {
    let mut commits = Commits::new(CommitConfig::default());
    received(&mut commits, 0, 1, 2_000);
    received(&mut commits, 0, 2, 3_000);
    commits.tick(ms(1_999));
    assert_eq!(drain(&mut commits), vec![]);
    // One read of the log serves both.
    let first = statement(1).id;
    let second = statement(2).id;
    commits.tick(ms(2_000));
    assert_eq!(drain(&mut commits), vec![Action::Search(first.channel)]);
    let found = Input::SeenInLog {
        id: first,
        is_stored: true,
    };
    commits.handle(ms(2_001), found);
    assert_eq!(drain(&mut commits), vec![POSITIONED, Action::Done(first, 0)]);
    // The log lacks the other one: its origin may have died before it was committed.
    commits.tick(ms(3_999));
    assert_eq!(drain(&mut commits), vec![]);
    commits.tick(ms(4_000));
    assert_eq!(drain(&mut commits), vec![commit(2, false)]);
    finish(&mut commits, second, 4_001);
    assert!(commits.is_empty());
}

#[test]
fn a_joiner_commits_nothing_while_its_search_makes_progress() {
    let mut commits = Commits::new(CommitConfig::default());
    received(&mut commits, 0, 1, 2_000);
    commits.tick(ms(2_000));
    drain(&mut commits);

    commits.extend_searches(ms(3_000));
    commits.tick(ms(4_000));
    assert_eq!(drain(&mut commits), vec![]);
    commits.tick(ms(6_000));
    assert_eq!(drain(&mut commits), vec![commit(1, false)]);
}

#[test]
fn a_joiner_commits_what_the_log_lacks_channel_by_channel() {
    let mut commits = Commits::new(CommitConfig::default());
    received(&mut commits, 0, 1, 2_000);
    received(&mut commits, 0, 2, 5_000);
    let mut in_other_channel = statement(3);
    in_other_channel.id.channel = ChannelId::new(1).unwrap();
    let input = Input::Received {
        statement: in_other_channel,
        wait: Duration::from_secs(3),
        may_predate_start: true,
    };
    commits.handle(ms(0), input);
    commits.tick(ms(2_000));
    drain(&mut commits);

    commits.tick(ms(4_000));
    assert_eq!(drain(&mut commits), vec![commit(1, false), commit(2, false)]);
    assert_eq!(commits.poll_timeout(), ms(5_000));
}

#[test]
fn a_search_covers_the_newest_epoch_up_to_the_watermark() {
    let mut commits = Commits::new(CommitConfig::default());
    for counter in 1..=4 {
        received(&mut commits, 0, counter, 2_000);
    }
    let entry = |epoch: u8, millis: u64, payload: OpenedPayload| OpenedEntry {
        channel: statement(1).id.channel,
        head: Head {
            incarnation: Epoch([epoch; 16]),
            generation: 0,
            position: Position {
                id: StreamId { millis, sequence: 0 },
                nonce: Nonce([7; 16]),
            },
            previous: None,
            root: Digest::EMPTY,
        },
        payload,
    };
    let logged = |counter| OpenedPayload::Statement(statement(counter));
    let watermark = entry(1, 5_000_000, OpenedPayload::Nothing).head;
    assert_eq!(commits.search_start(&watermark).id.millis, 5_000_000 - 1_200_000);

    let page = vec![
        entry(0, 4_000_000, logged(1)),
        entry(1, 4_500_000, logged(2)),
        entry(1, 4_500_001, logged(9)),
        entry(1, 4_900_000, OpenedPayload::LogOnly(statement(3))),
    ];
    let (found, next) = commits.find_pending(page, &watermark);
    assert_eq!(found, [(statement(2), true), (statement(3), false)]);
    let next = next.expect("the watermark was not reached").id;
    assert_eq!((next.millis, next.sequence), (4_900_000, 1));

    let page = vec![
        entry(1, 5_000_000, OpenedPayload::Nothing),
        entry(1, 5_000_001, logged(4)),
    ];
    assert_eq!(
        commits.find_pending(page, &watermark),
        (vec![], None),
        "entries after the watermark are left to the log reader"
    );
    assert_eq!(commits.find_pending(vec![], &watermark), (vec![], None));
}

/// During a burst, origins commit their statements later than other nodes would.
#[test]
fn a_statement_is_left_to_its_origin_while_that_commits_others() {
    let mut commits = Commits::new(CommitConfig::default());
    let held = Input::Received {
        statement: statement(1_000),
        wait: Duration::from_secs(2),
        may_predate_start: false,
    };
    commits.handle(ms(0), held);
    let passes = |commits: &mut Commits, at: u64| {
        let id = statement(at + 1).id;
        commits.handle(ms(at), Input::SeenInLog { id, is_stored: true });
    };
    for at in (1_500..4_500).step_by(500) {
        passes(&mut commits, at);
        assert_eq!(drain(&mut commits), vec![]);
    }
    // Its origin has ended.
    commits.tick(ms(5_999));
    assert_eq!(drain(&mut commits), vec![commit(1_000, false)]);
}

/// The time of the first action for a statement whose origin keeps committing others.
fn first_action_with_a_busy_origin(wait_ms: u64, may_predate_start: bool) -> Option<u64> {
    let mut commits = Commits::new(CommitConfig::default());
    let id = statement(1).id;
    commits.handle(ms(0), Input::SeenInLog { id, is_stored: true });
    let input = Input::Received {
        statement: statement(2),
        wait: Duration::from_millis(wait_ms),
        may_predate_start,
    };
    commits.handle(ms(0), input);

    (0..20_000).step_by(500).find(|at| {
        commits.handle(ms(*at), Input::SeenInLog { id, is_stored: true });
        !drain(&mut commits).is_empty()
    })
}

#[test]
fn a_busy_origin_gets_ten_more_seconds() {
    assert_eq!(first_action_with_a_busy_origin(2_000, false), Some(12_000));
}

#[test]
fn a_busy_origin_that_has_flushed_the_channel_gets_no_more_time() {
    let mut commits = Commits::new(CommitConfig::default());
    let id = statement(1).id;
    commits.handle(ms(0), foreign(statement(2)));
    commits.stop_deferring(id.origin, id.channel);

    commits.handle(ms(3_000), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), [commit(2, false)]);
}

fn foreign_revocation(counter: u64) -> Input {
    let body = StatementBody::Revocation(revocation());
    let id = statement(counter).id;
    foreign(Statement { id, body })
}

/// The counters of the attempts during these seconds, in which the origin keeps committing invalidations.
fn attempts_beside_a_busy_origin(commits: &mut Commits, seconds: Range<u64>) -> Vec<u64> {
    let id = statement(0).id;
    let mut attempts = Vec::new();
    for second in seconds {
        commits.handle(ms(second * 1_000 - 1), Input::SeenInLog { id, is_stored: true });
        attempts.extend(run(commits, second..second + 1, |_| true));
    }
    attempts
}

#[test]
fn a_revocation_does_not_wait_for_its_origins_invalidations() {
    let mut commits = Commits::new(CommitConfig::default());
    for counter in 1..=100 {
        commits.handle(ms(0), foreign(statement(counter)));
    }
    commits.handle(ms(0), foreign_revocation(101));

    assert_eq!(attempts_beside_a_busy_origin(&mut commits, 1..4), [101]);
}

/// A member's revocations, which arrive 2 ms apart.
fn with_foreign_revocations(count: u64) -> Commits {
    let mut commits = Commits::new(CommitConfig::default());
    for counter in 1..=count {
        commits.handle(ms(2 * counter), foreign_revocation(counter));
    }
    commits
}

/// Members that commit the revocations of an origin without Redis make that origin seem busy.
#[test]
fn revocations_that_an_origin_could_commit_at_once_are_no_backlog() {
    let mut commits = with_foreign_revocations(500);
    assert_eq!(attempts_beside_a_busy_origin(&mut commits, 3..5).len(), 500);
}

#[test]
fn further_revocations_are_left_to_a_busy_origin() {
    let mut commits = with_foreign_revocations(1_000);
    assert_eq!(attempts_beside_a_busy_origin(&mut commits, 3..10).len(), 512);
}

#[test]
fn a_finished_backlog_delays_no_later_revocation() {
    let mut commits = with_foreign_revocations(1_000);
    for counter in 1..=1_000 {
        let id = statement(counter).id;
        commits.handle(ms(2_000), Input::SeenInLog { id, is_stored: true });
    }
    commits.handle(ms(2_000), foreign_revocation(1_001));

    assert_eq!(attempts_beside_a_busy_origin(&mut commits, 3..6), [1_001]);
}

#[test]
fn a_busy_origin_delays_no_search() {
    assert_eq!(first_action_with_a_busy_origin(2_000, true), Some(2_000));
}

#[test]
fn a_commit_to_a_private_log_is_not_left_to_the_origin() {
    assert_eq!(first_action_with_a_busy_origin(0, false), Some(0));
}

#[test]
fn a_burst_of_statements_is_queued() {
    let mut commits = Commits::new(CommitConfig::default());
    let all = u64::try_from(MAX_OWN_IN_FLIGHT).unwrap() + 3;
    for counter in 1..=all {
        commits.handle(
            ms(0),
            Input::Created(statement(counter), StatementClass::DataInvalidation),
        );
    }
    assert_eq!(drain(&mut commits).len(), MAX_OWN_IN_FLIGHT);
    // One that another node has committed needs no turn.
    let id = statement(all - 2).id;
    commits.handle(ms(1), Input::SeenInLog { id, is_stored: true });
    assert_eq!(drain(&mut commits), vec![POSITIONED, Action::Done(id, 0)]);
    commits.handle(ms(1), Input::AttemptEnded(statement(1).id, COMPLETE));
    commits.handle(ms(1), Input::AttemptEnded(statement(2).id, Attempt::Failed));
    let next = drain(&mut commits);
    assert_eq!(next, vec![commit(all - 1, false), commit(all, false)]);
}

fn repeating_many() -> Commits {
    let mut commits = Commits::new(CommitConfig::default());
    for counter in 1..1_000 {
        commits.handle(
            ms(0),
            Input::Created(statement(counter), StatementClass::VerdictInvalidation),
        );
        finish(&mut commits, statement(counter).id, 0);
    }
    drain(&mut commits);

    commits.handle(ms(1), Input::Adopted(ChannelId::FIRST, Continuity::Lost));
    commits
}

#[test]
fn few_invalidations_are_repeated_at_once() {
    let mut actions = drain(&mut repeating_many());
    actions.retain(|action| matches!(action, Action::Commit { .. }));
    assert_eq!(actions.len(), 32);
}

#[test]
fn a_new_invalidation_does_not_wait_for_repeated_ones() {
    let mut commits = repeating_many();
    drain(&mut commits);

    commits.handle(
        ms(2),
        Input::Created(statement(1_000), StatementClass::DataInvalidation),
    );
    assert_eq!(drain(&mut commits), [commit(1_000, false)]);
}

const BACKLOG: u64 = 50;

/// Responds to each attempt at once, and returns the counters of the attempts.
fn run(commits: &mut Commits, seconds: Range<u64>, succeeds: impl Fn(u64) -> bool) -> Vec<u64> {
    let mut attempts = Vec::new();
    for at in (seconds.start * 1_000..seconds.end * 1_000).step_by(50) {
        commits.tick(ms(at));
        while let Some(action) = commits.poll() {
            let Action::Commit { statement, .. } = action else {
                continue;
            };
            attempts.push(statement.id.counter);
            if succeeds(statement.id.counter) {
                finish(commits, statement.id, at);
            } else {
                commits.handle(ms(at), Input::AttemptEnded(statement.id, Attempt::Failed));
            }
        }
    }
    attempts
}

/// [`BACKLOG`] statements, whose commits have failed for 10 s.
fn in_outage(input: impl Fn(Statement) -> Input) -> Commits {
    let mut commits = Commits::new(CommitConfig::default());
    for counter in 1..=BACKLOG {
        commits.handle(ms(0), input(statement(counter)));
    }
    run(&mut commits, 0..10, |_| false);
    commits
}

fn own_data(statement: Statement) -> Input {
    Input::Created(statement, StatementClass::DataInvalidation)
}

fn foreign(statement: Statement) -> Input {
    Input::Received {
        statement,
        wait: Duration::from_secs(3),
        may_predate_start: false,
    }
}

#[test]
fn an_outage_costs_one_retry_of_data_every_two_seconds() {
    for input in [own_data, foreign] {
        assert_eq!(run(&mut in_outage(input), 10..30, |_| false).len(), 10);
    }
}

#[test]
fn revocations_and_verdict_invalidations_are_never_parked() {
    for class in [StatementClass::Revocation, StatementClass::VerdictInvalidation] {
        let mut commits = in_outage(|statement| Input::Created(statement, class));
        assert_eq!(run(&mut commits, 10..12, |_| false).len() as u64, BACKLOG, "{class:?}");
    }
}

#[test]
fn the_whole_backlog_is_committed_two_seconds_after_an_outage() {
    let mut commits = in_outage(own_data);
    run(&mut commits, 10..12, |_| true);
    assert_eq!(commits.len(), 0);
}

#[test]
fn after_an_outage_the_origin_may_commit_its_backlog_first() {
    let mut commits = in_outage(foreign);
    assert_eq!(run(&mut commits, 10..13, |_| true).len(), 1);
    run(&mut commits, 13..15, |_| true);
    assert_eq!(commits.len(), 0);
}

#[test]
fn no_search_delays_the_backlog_of_an_outage() {
    let mut commits = in_outage(foreign);
    commits.handle(ms(10_000), foreign(statement(BACKLOG + 1)));
    run(&mut commits, 10..14, |_| false);

    commits.require_search(ChannelId::FIRST);
    run(&mut commits, 14..19, |_| true);
    assert_eq!(commits.len(), 0);
}

#[test]
fn a_dead_origins_backlog_in_one_channel_takes_only_seconds() {
    let mut commits = Commits::new(CommitConfig::default());
    for counter in 1..=2_000 {
        let input = Input::Received {
            statement: statement(counter),
            wait: Duration::from_millis(2_000 + 2 * counter),
            may_predate_start: false,
        };
        commits.handle(ms(0), input);
    }
    run(&mut commits, 0..20, |_| false);

    run(&mut commits, 20..45, |_| true);
    assert_eq!(commits.len(), 0);
}

#[test]
fn a_statement_that_always_fails_blocks_no_other() {
    for failing in 1..=BACKLOG {
        let mut commits = in_outage(own_data);
        run(&mut commits, 10..14, |counter| counter != failing);
        assert_eq!(commits.len(), 1, "{failing}");
    }
}

#[test]
fn a_dropped_probe_leaves_nothing_parked() {
    for dropped in 1..=BACKLOG {
        let mut commits = in_outage(own_data);
        commits.handle(ms(10_000), Input::Abandoned(statement(dropped).id));
        run(&mut commits, 10..12, |_| true);
        assert_eq!(commits.len(), 0, "{dropped}");
    }
}
