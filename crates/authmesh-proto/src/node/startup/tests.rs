use alloc::vec;

use super::*;
use crate::node::io::Call;
use crate::node::tests::fixtures::*;

const SILENCE: Responses = Responses {
    of_redis: false,
    of_members: false,
    has_unreached_nodes: false,
};

fn startup() -> Startup {
    Startup::new(&NodeConfig::default(), ME, at(0).boot)
}

/// Logs that a node has begun since this one started.
fn new_logs() -> LogReader {
    loaded_logs(head(NOON + 1), at(2))
}

fn update_wait(startup: &mut Startup, secs: u64, logs: &LogReader, shared: &TestState) -> Option<WaitEnd> {
    startup.update_wait(at(secs), Some(at(secs).wall), true, logs, GossipLoad::Off, shared)
}

/// With logs that were proven current at this time.
fn check_writers(startup: &mut Startup, secs: u64) -> Sent {
    let logs = loaded_logs(head(NOON), at(secs));
    sent(|outbox| startup.check_writers(at(secs), elapsed(secs), &logs, GossipLoad::Off, &Rules, outbox))
}

/// Reads the writers, and returns whether the node has stopped waiting for them. `version` is that of the only writer.
fn outwaits_writer(startup: &mut Startup, secs: u64, version: Option<u8>) -> bool {
    assert_eq!(check_writers(startup, secs).calls, [Call::Writers]);
    let writers = version.map(|version| {
        vec![Writer {
            origin: OTHER,
            version: [version; 8],
        }]
    });
    let sent = sent(|outbox| startup.on_writers(at(secs), elapsed(secs), at(secs).boot, writers, outbox));
    !sent.to_log_reader.is_empty()
}

fn is_cut_off_after_ten_silent_seconds(mut startup: Startup) -> bool {
    (1..=10).for_each(|secs| startup.detect_outage(at(secs), SILENCE, &unloaded_logs(), &Rules));
    startup.is_cut_off()
}

#[test]
fn a_node_must_join_its_cluster_if_it_knows_of_revocations_that_it_lacks() {
    let evidence = || Some(String::from("evidence"));
    for (snapshot, evidence, must_join) in [
        (SnapshotState::Absent, None, false),
        (SnapshotState::Absent, evidence(), true),
        (SnapshotState::Unreadable(String::from("damaged")), None, true),
        (SnapshotState::Complete { is_empty: true }, evidence(), true),
        (SnapshotState::Complete { is_empty: false }, evidence(), false),
    ] {
        let case = alloc::format!("{snapshot:?}, {evidence:?}");
        let mut startup = startup();
        startup.decide(snapshot, evidence, false);
        assert_eq!(startup.must_join(), must_join, "{case}");
    }
}

#[test]
fn only_a_cluster_that_is_older_than_the_node_ends_its_wait() {
    for (logs, is_waiting) in [(new_logs(), true), (loaded_logs(head(NOON - 1), at(2)), false)] {
        let mut startup = startup();
        startup.await_cluster(true);
        update_wait(&mut startup, 2, &logs, &TestState::new());
        assert_eq!(startup.has_incomplete_cluster(&logs, GossipLoad::Off), is_waiting);
    }
}

#[test]
fn an_old_revocation_shows_the_age_of_a_cluster_unless_the_node_had_it() {
    for had_it in [false, true] {
        let (mut startup, shared, old) = (startup(), TestState::new(), revocation(1, NOON + HOUR));
        startup.await_cluster(true);
        if had_it {
            shared.apply(at(0), old.clone(), None);
        }
        startup.note_received([&old], &shared);
        update_wait(&mut startup, 2, &new_logs(), &shared);
        assert_eq!(startup.lacks_revocations(), had_it);
    }
}

#[test]
fn a_node_with_samples_waits_until_they_arrive_or_expire() {
    let sampled = revocation(1, NOON + HOUR);
    let waiting = || {
        let mut startup = startup();
        let sample = Sample {
            key: sampled.key,
            expires: sampled.expires,
        };
        startup.await_revocations(RevocationSummary::new(vec![sample]));
        startup
    };
    let (mut startup, shared) = (waiting(), TestState::new());
    update_wait(&mut startup, 2, &new_logs(), &shared);
    assert!(startup.lacks_revocations());
    assert_eq!(
        update_wait(&mut waiting(), HOUR, &new_logs(), &shared),
        Some(WaitEnd::Expired)
    );

    shared.apply(at(3), sampled.clone(), None);
    update_wait(&mut startup, 3, &new_logs(), &shared);
    assert!(!startup.lacks_revocations());
}

#[test]
fn no_cluster_ends_the_wait_of_a_node_with_a_foreign_snapshot() {
    let mut startup = startup();
    startup.decide(SnapshotState::Foreign(String::from("another key")), None, false);
    update_wait(&mut startup, 2, &loaded_logs(head(NOON - 1), at(2)), &TestState::new());
    assert!(startup.lacks_revocations());
}

#[test]
fn a_load_is_complete_once_no_writer_is_left_and_the_logs_were_read_again() {
    let mut startup = startup();
    check_writers(&mut startup, 1);
    sent(|outbox| startup.on_writers(at(2), elapsed(2), at(1).boot, Some(Vec::new()), outbox));

    for (proven_at, is_loaded) in [(1, false), (2, true)] {
        check_writers(&mut startup, proven_at);
        assert_eq!(startup.update_loaded(&new_logs(), GossipLoad::Off), is_loaded);
        assert_eq!(startup.withholds_lease(GossipLoad::Off), !is_loaded);
    }
}

#[test]
fn a_writer_counts_until_it_has_not_renewed_its_marker_for_25_s() {
    let mut startup = startup();
    assert!(!outwaits_writer(&mut startup, 0, Some(1)));
    assert!(!outwaits_writer(&mut startup, 25, Some(2)));
    assert!(!outwaits_writer(&mut startup, 49, Some(2)));
    assert!(outwaits_writer(&mut startup, 50, Some(2)));
}

#[test]
fn a_failed_read_restarts_the_timeout_of_a_writer() {
    let mut startup = startup();
    outwaits_writer(&mut startup, 0, Some(1));
    outwaits_writer(&mut startup, 10, None);
    assert!(!outwaits_writer(&mut startup, 25, Some(1)));
}

#[test]
fn a_node_may_lack_guarantees_while_a_member_writes_back() {
    let (mut startup, logs) = (startup(), loaded_logs(head(NOON), at(0)));
    assert!(!outwaits_writer(&mut startup, 0, Some(1)));
    assert!(!startup.has_guarantees(&logs, GossipLoad::Off));

    assert!(outwaits_writer(&mut startup, 25, Some(1)));
    check_writers(&mut startup, 26);
    assert!(startup.has_guarantees(&logs, GossipLoad::Off));
}

#[test]
fn a_load_from_a_member_needs_no_check_for_writers() {
    let (mut startup, logs) = (startup(), unloaded_logs());
    sent(|outbox| startup.check_writers(at(0), elapsed(0), &logs, GossipLoad::Done, &Rules, outbox));
    assert!(startup.update_loaded(&logs, GossipLoad::Done));
}

#[test]
fn silence_is_an_outage_unless_redis_has_replied_before_or_the_node_lacks_revocations() {
    assert!(is_cut_off_after_ten_silent_seconds(startup()));

    let mut with_reply = startup();
    with_reply.note_redis_reply();
    assert!(!is_cut_off_after_ten_silent_seconds(with_reply));

    let mut lacking = startup();
    lacking.await_cluster(true);
    assert!(!is_cut_off_after_ten_silent_seconds(lacking));
}

#[test]
fn a_redis_that_only_rejects_writes_is_an_outage_once_the_node_has_all_tables() {
    let mut startup = startup();
    startup.note_redis_reply();
    ChannelId::all().for_each(|channel| startup.note_unproven_table(channel));
    assert!(is_cut_off_after_ten_silent_seconds(startup));
}
