//! `insert_if_absent` replaces a value only if the node can prove that the value is gone.

use authmesh_proto::internal::HISTORY_ENTRIES;
use authmesh_testkit::Op;

use super::pair::{Transport, channel_of, channel_of_tag, fill_log, pair_with};
use super::*;
use crate::support::rare_polling;

/// More entries than a running node remembers.
const LONG_HISTORY: usize = 2 * HISTORY_ENTRIES + 1;
/// `None` is the whole namespace.
const SCOPES: [Option<&str>; 2] = [None, Some(TAG)];

impl Reader {
    async fn claim(&self) -> Result<bool, CacheError> {
        self.cache.insert_if_absent(KEY, value("claimed")).await
    }

    async fn invalidate(&self, tag: Option<&str>) {
        let is_committed = match tag {
            Some(tag) => self.cache.invalidate_tag(tag).await,
            None => self.cache.clear().await,
        };
        assert!(is_committed.unwrap().is_committed());
    }
}

/// The key was won after an invalidation, and then the log of that invalidation got further entries.
async fn won_long_ago(tag: Option<&str>, further_entries: usize) -> (Setup, Reader) {
    let setup = Setup::new();
    let node = setup.node(with_stale()).await;
    node.invalidate(tag).await;
    assert_eq!(node.claim().await, Ok(true));
    fill_log(&node.cache, channel_of_tag(tag), further_entries).await;
    (setup, node)
}

#[tokio::test(start_paused = true)]
async fn a_running_node_does_not_replace_a_value_that_is_older_than_its_history() {
    for tag in SCOPES {
        let (_setup, node) = won_long_ago(tag, LONG_HISTORY).await;
        assert_eq!(node.claim().await, Err(CacheError::Undecided), "{tag:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_does_not_replace_a_value_that_is_older_than_its_history() {
    for tag in SCOPES {
        let (setup, old_node) = won_long_ago(tag, HISTORY_ENTRIES).await;
        let new_node = setup.node(with_stale()).await;
        assert_eq!(new_node.claim().await, Err(CacheError::Undecided), "{tag:?}");
        assert_eq!(old_node.claim().await, Ok(false), "{tag:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_read_a_later_invalidation_replaces_the_value() {
    for tag in SCOPES {
        let (_setup, node) = won_long_ago(tag, LONG_HISTORY).await;
        node.invalidate(tag).await;
        fill_log(&node.cache, channel_of_tag(tag), LONG_HISTORY).await;
        assert_eq!(node.claim().await, Ok(true), "{tag:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_finds_a_later_invalidation_in_the_history() {
    for tag in SCOPES {
        let (setup, old_node) = won_long_ago(tag, HISTORY_ENTRIES).await;
        old_node.invalidate(tag).await;
        fill_log(&old_node.cache, channel_of_tag(tag), 3).await;
        assert_eq!(setup.node(with_stale()).await.claim().await, Ok(true), "{tag:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecided_key_is_free_after_remove() {
    let (_setup, node) = won_long_ago(None, LONG_HISTORY).await;
    assert!(node.cache.remove(KEY).await.unwrap().is_committed());
    assert_eq!(node.claim().await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn an_undecided_key_is_free_once_its_value_is_stale() {
    let (_setup, node) = won_long_ago(None, LONG_HISTORY).await;
    // The record does not show when exactly its value expires.
    pass(LIFETIME + 2 * SECOND).await;
    assert_eq!(node.claim().await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_a_lagging_node_wins_after_a_clear_stays_won() {
    let (_testbed, [a, b]) = pair_with(Transport::Redis, |builder| builder.log_reader(rare_polling())).await;
    b.wire.faults().on(Op::Bell).delay(SECOND);
    assert!(a.cache.clear().await.unwrap().is_committed());

    assert_eq!(b.cache.insert_if_absent(KEY, value("first")).await, Ok(true));
    assert_eq!(a.cache.insert_if_absent(KEY, value("second")).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_validate_a_value_loses_only_if_it_knows_no_invalidation() {
    for (order, expected) in [
        (&["claim"][..], Ok(false)),
        (&["clear", "claim"], Err(CacheError::Undecided)),
        (&["claim", "clear"], Ok(true)),
    ] {
        let (_testbed, [a, b]) = pair_with(Transport::Redis, |builder| builder).await;
        for step in order {
            assert!(match *step {
                "claim" => a.cache.insert_if_absent(KEY, value("first")).await.unwrap(),
                _ => a.cache.clear().await.unwrap().is_committed(),
            });
        }
        pass(MS).await;
        b.wire.faults().on([Op::Bell, Op::ReadLog]).hang();
        fill_log(&a.cache, channel_of(KEY), 1).await;

        assert_eq!(
            b.cache.insert_if_absent(KEY, value("second")).await,
            expected,
            "{order:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn without_l2_one_node_still_wins_but_reads_do_not_find_its_value() {
    let setup = Setup::new();
    let a = setup.node(plain().l2(false)).await;
    let b = setup.node(plain().l2(false)).await;

    assert_eq!(a.claim().await, Ok(true));
    assert_eq!(b.claim().await, Ok(false));
    assert_eq!(a.cache.get(KEY).await, None);
}
