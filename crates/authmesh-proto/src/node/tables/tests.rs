use super::*;
use crate::log_reader::OpenedPayload;
use crate::node::tests::fixtures::*;
use crate::revocations::element_digest;

fn tables() -> Tables {
    Tables::new(&NodeConfig::default(), ME, at(0).boot)
}

const fn full_read(purpose: ReadPurpose) -> TableRead {
    TableRead {
        channel: CHANNEL,
        purpose,
        skips_buckets: false,
    }
}

/// A complete table from a primary.
fn table_of(revocations: impl IntoIterator<Item = Revocation>) -> Table {
    let shared = TestState::new();
    let with_digest = |revocation: Revocation| (revocation.clone(), element_digest(shared.namer(), &revocation));
    Table {
        head: Some(head(NOON)),
        revocations: revocations.into_iter().map(with_digest).collect(),
        is_complete: true,
        proves: true,
        ..Table::default()
    }
}

fn queue(tables: &mut Tables, purpose: ReadPurpose, table: Table, shared: &TestState) {
    let (read, sent_at) = (full_read(purpose), at(0).boot);
    tables.queue_merge(
        at(0),
        TableResponse { read, sent_at, table },
        Buckets::NONE,
        0,
        0,
        shared,
    );
}

fn merge(tables: &mut Tables, purpose: ReadPurpose, table: Table, shared: &TestState) -> (Option<Finding>, Sent) {
    queue(tables, purpose, table, shared);
    tables.merge_batch(at(0), shared);
    let mut finding = None;
    let sent = sent(|outbox| finding = tables.end_merge(&unloaded_logs(), shared, outbox));
    (finding, sent)
}

/// A node with a revocation that the table in Redis lacks.
fn with_own_revocation() -> (Tables, TestState) {
    let shared = TestState::new();
    shared.apply(at(0), revocation(1, NOON + HOUR), None);
    (tables(), shared)
}

fn end_repair_call(tables: &mut Tables, mut call: Sent, result: Option<&CallResult>) -> Sent {
    assert!(matches!(call.calls[..], [Call::Commit { .. }]));
    let Some(CallPurpose::Repair(channel, repair)) = call.purposes.pop() else {
        panic!("no repair")
    };
    sent(|outbox| tables.on_repaired(channel, repair, result, outbox))
}

fn audited(tables: &mut Tables, periods: u64) -> Vec<u8> {
    let now = at(periods * NodeConfig::default().log_reader.audit_period.as_secs());
    let calls =
        sent(|outbox| tables.audit_if_due(now, &loaded_logs(head(NOON), at(0)), &TestState::new(), outbox)).calls;
    calls
        .iter()
        .filter_map(|call| {
            if let Call::Table(channel, _) = call {
                Some(channel.number())
            } else {
                None
            }
        })
        .collect()
}

#[test]
fn a_loaded_table_is_applied_and_reported() {
    let shared = TestState::new();
    let (_, sent) = merge(
        &mut tables(),
        ReadPurpose::Load,
        table_of([revocation(1, NOON + HOUR)]),
        &shared,
    );
    assert_eq!(shared.len(), 1);
    assert_eq!(
        sent.to_log_reader,
        [log_reader::Input::Loaded(CHANNEL, at(0).boot, Some(Some(head(NOON))))]
    );
    assert_eq!(sent.to_gossip, [gossip::Input::Merged(CHANNEL, bucket_of(NOON + HOUR))]);
}

#[test]
fn a_large_table_is_reported_only_after_its_last_batch() {
    let (mut tables, shared) = (tables(), TestState::new());
    let revocations = (0..=255)
        .map(|subject| revocation(subject, NOON + HOUR))
        .chain([tag_invalidation(TAG)]);
    let (_, sent) = merge(&mut tables, ReadPurpose::Load, table_of(revocations), &shared);
    assert_eq!(sent.to_log_reader, []);
    assert!(tables.is_merging());
}

#[test]
fn a_table_from_a_server_that_rejects_writes_proves_nothing() {
    let table = Table {
        proves: false,
        ..table_of([])
    };
    let (finding, sent) = merge(&mut tables(), ReadPurpose::Load, table, &TestState::new());
    assert_eq!(finding, Some(Finding::Unproven(CHANNEL)));
    assert_eq!(
        sent.to_log_reader,
        [log_reader::Input::Loaded(CHANNEL, at(0).boot, None)]
    );
}

#[test]
fn a_partial_read_that_does_not_match_its_digest_is_repeated_in_full() {
    let read = TableRead {
        skips_buckets: true,
        ..full_read(ReadPurpose::Load)
    };
    let table = Table {
        is_complete: false,
        ..table_of([])
    };
    let sent = sent(|outbox| assert!(TableResponse::accept(at(0), read, at(0).boot, Some(table), outbox).is_none()));
    assert_eq!(sent.calls, [Call::Table(CHANNEL, None)]);
}

#[test]
fn a_damaged_table_is_loaded_again_without_skipping_buckets() {
    let (mut tables, shared) = (tables(), TestState::new());
    let table = Table {
        is_complete: false,
        ..table_of([])
    };
    assert_eq!(
        merge(&mut tables, ReadPurpose::Audit, table, &shared).0,
        Some(Finding::Damaged(CHANNEL))
    );
    let load = sent(|outbox| tables.read(CHANNEL, ReadPurpose::Load, &shared, outbox));
    assert_eq!(load.calls, [Call::Table(CHANNEL, None)]);
}

#[test]
fn what_a_loaded_table_lacks_is_committed_when_the_log_reader_asks() {
    for result in [None, Some(CallResult::Done)] {
        let (mut tables, shared) = with_own_revocation();
        assert_eq!(merge(&mut tables, ReadPurpose::Load, table_of([]), &shared).1.calls, []);

        let commit = sent(|outbox| tables.recommit(CHANNEL, outbox));
        let end = end_repair_call(&mut tables, commit, result.as_ref());
        assert_eq!(
            end.to_log_reader,
            [log_reader::Input::Recommitted(CHANNEL, result.is_some())]
        );
    }
}

#[test]
fn the_channels_take_turns_in_the_audits() {
    let mut tables = tables();
    assert_eq!(
        [0, 1, 1, 2].map(|periods| audited(&mut tables, periods)),
        [vec![], vec![0], vec![], vec![1]]
    );
}

#[test]
fn a_failed_repair_is_audited_out_of_turn() {
    let (mut tables, shared) = with_own_revocation();
    audited(&mut tables, 1);
    let (_, commit) = merge(&mut tables, ReadPurpose::Audit, table_of([]), &shared);
    end_repair_call(&mut tables, commit, None);
    assert_eq!(audited(&mut tables, 2), [1, CHANNEL.number()]);
}

#[test]
fn only_an_unbroken_history_moves_a_loaded_tag_back_from_the_head() {
    let earlier = head(NOON - 10);
    for (previous, is_older_value_valid) in [(earlier.position, true), (head(NOON - 5).position, false)] {
        let (mut tables, shared) = (tables(), TestState::new());
        merge(
            &mut tables,
            ReadPurpose::Load,
            table_of([tag_invalidation(TAG)]),
            &shared,
        );
        assert!(tables.awaits_history(CHANNEL));

        let last = Head {
            previous: Some(previous),
            ..head(NOON)
        };
        let entries = [earlier, last].map(|head| OpenedEntry {
            channel: CHANNEL,
            head,
            payload: OpenedPayload::NewEpoch,
        });
        tables.on_history(CHANNEL, (EPOCH, last.position), &entries, |_| true, &Rules, &shared);
        assert!(!tables.awaits_history(CHANNEL));
        assert_eq!(
            shared.read(|table| table.tag_allows(TAG, Some((EPOCH, earlier.position)))),
            is_older_value_valid
        );
    }
}
