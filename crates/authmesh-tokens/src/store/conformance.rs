//! The contract of [`Store`], as checks for any implementation.
//!
//! ```no_run
//! # async fn doc(table: std::sync::Arc<dyn authmesh_tokens::Store>) {
//! authmesh_tokens::conformance::suite(table).await.unwrap();
//! # }
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use authmesh_proto::time::Unix;
use tokio::task::JoinSet;

use super::{NEVER, Row, Store, StoreError, Sweep};
use crate::value::{TokenId, random};

const CONCURRENT_CALLERS: usize = 32;
const NOW: Unix = 1_800_000_000;

/// A check that failed, or an error of the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConformanceError(String);

impl From<StoreError> for ConformanceError {
    fn from(error: StoreError) -> Self {
        Self(error.to_string())
    }
}

fn check(is_true: bool, rule: &str) -> Result<(), ConformanceError> {
    if is_true {
        Ok(())
    } else {
        Err(ConformanceError(rule.to_owned()))
    }
}

/// Tests a store. Inserts rows for made-up owners into the existing table, and deletes them if all checks pass.
///
/// # Errors
/// The first rule that does not hold.
pub async fn suite(store: Arc<dyn Store>) -> Result<(), ConformanceError> {
    rows_are_kept_as_they_are(&*store).await?;
    several_rows_are_inserted_together(&*store).await?;
    lists_are_ordered(&*store).await?;
    several_ids_and_owners_are_read_together(&*store).await?;
    pages_follow_each_other(&*store).await?;
    one_swap_of_a_version_succeeds(&store).await?;
    a_row_is_ended_once(&store).await?;
    only_the_given_rows_are_ended(&store).await?;
    old_rows_are_swept(&*store).await
}

/// An ID starts with the time from which its row may be deleted.
fn random_id(delete_after: Unix) -> Result<TokenId, ConformanceError> {
    let random = random().map_err(|error| ConformanceError(error.to_string()))?;
    Ok(TokenId::new(Some(delete_after), random))
}

/// A row with a unique owner. The owner contains characters that are easy to mishandle in SQL.
fn new_row(owner_prefix: &str) -> Result<Row, ConformanceError> {
    let id = random_id(NOW + 86_400)?;
    Ok(Row {
        id,
        owner: format!("{owner_prefix} \u{1f511} ' \"; -- \\ %s $1 \u{202e}\u{e9} {id}"),
        kind: "api-key".into(),
        version: 1,
        created_at: NOW,
        expires_at: NOW + 3600,
        used_at: 0,
        ended_at: None,
        secret: (0..=255).collect(),
        data: r#"{"label":"\u0000 é 'x'"}"#.into(),
    })
}

fn with_new_id(base: &Row) -> Result<Row, ConformanceError> {
    let id = random_id(NOW + 86_400)?;
    Ok(Row { id, ..base.clone() })
}

async fn delete_owner(store: &dyn Store, owner: &str) -> Result<(), ConformanceError> {
    while store.sweep(Sweep::Owner(owner), 1000).await? > 0 {}
    let rows = store.list(owner, None, 1).await?;
    check(rows.is_empty(), "sweep deletes all rows of an owner")
}

async fn rows_are_kept_as_they_are(store: &dyn Store) -> Result<(), ConformanceError> {
    let mut first = new_row("kept")?;
    let stored = store.get(first.id).await?;
    check(stored.is_none(), "get finds no row that was not inserted")?;
    check(!store.swap(&first).await?, "swap changes no row that is missing")?;
    store.touch(first.id, NOW).await?;
    check(store.insert(&first).await?, "insert accepts a new row")?;
    let stored = store.get(first.id).await?;
    check(stored == Some(first.clone()), "get returns the inserted row")?;
    let duplicate = Row {
        owner: "another".into(),
        ..first.clone()
    };
    check(!store.insert(&duplicate).await?, "insert refuses an ID that exists")?;
    store.touch(first.id, NOW + 7).await?;
    first.used_at = NOW + 7;
    let stored = store.get(first.id).await?;
    check(stored == Some(first.clone()), "touch changes only the time of use")?;
    store.touch_each(&[random_id(NEVER)?, first.id], NOW + 8).await?;
    first.used_at = NOW + 8;
    let stored = store.get(first.id).await?;
    check(stored == Some(first.clone()), "touch_each changes only the time of use")?;
    let max = Row {
        expires_at: NEVER,
        ended_at: Some(NOW),
        version: i32::MAX as u32,
        ..with_new_id(&first)?
    };
    store.insert(&max).await?;
    check(store.get(max.id).await? == Some(max), "the largest values are kept")?;
    delete_owner(store, &first.owner).await
}

async fn several_rows_are_inserted_together(store: &dyn Store) -> Result<(), ConformanceError> {
    let existing = new_row("insert each")?;
    store.insert(&existing).await?;
    let duplicate = Row {
        data: "{}".into(),
        ..existing.clone()
    };
    let live = with_new_id(&existing)?;
    let ended = Row {
        version: 2,
        used_at: NOW + 1,
        ended_at: Some(NOW + 2),
        ..with_new_id(&existing)?
    };

    let new_ids = store.insert_each(&[live.clone(), duplicate, ended.clone()]).await?;
    check(
        new_ids == [live.id, ended.id] || new_ids == [ended.id, live.id],
        "insert_each returns the IDs of the new rows",
    )?;
    for row in [&existing, &live, &ended] {
        let stored = store.get(row.id).await?;
        check(stored.as_ref() == Some(row), "insert_each adds rows, and changes none")?;
    }
    let new_ids = store.insert_each(&[]).await?;
    check(new_ids.is_empty(), "insert_each accepts an empty list")?;
    delete_owner(store, &existing.owner).await
}

async fn several_ids_and_owners_are_read_together(store: &dyn Store) -> Result<(), ConformanceError> {
    let (first, second, other) = (new_row("each")?, new_row("each")?, new_row("each")?);
    let ended = Row {
        kind: "reset".into(),
        ended_at: Some(NOW),
        ..with_new_id(&first)?
    };
    for row in [&first, &second, &other, &ended] {
        store.insert(row).await?;
    }
    let are_same =
        |rows: &[Row], expected: &[&Row]| rows.len() == expected.len() && expected.iter().all(|row| rows.contains(row));

    let rows = store.get_each(&[ended.id, random_id(NOW)?, second.id]).await?;
    check(
        are_same(&rows, &[&ended, &second]),
        "get_each returns the rows with these IDs",
    )?;
    let rows = store.list_each(&[&first.owner, "each", &second.owner]).await?;
    check(
        are_same(&rows, &[&first, &ended, &second]),
        "list_each returns all rows of these owners",
    )?;
    for row in [first, second, other] {
        delete_owner(store, &row.owner).await?;
    }
    Ok(())
}

async fn lists_are_ordered(store: &dyn Store) -> Result<(), ConformanceError> {
    let first = new_row("lists")?;
    let mut rows = Vec::new();
    for n in 0..6 {
        let row = Row {
            // Not in the order of insertion.
            created_at: NOW + n * 5 % 6,
            kind: if n % 2 == 0 { "session" } else { "api-key" }.into(),
            ended_at: (n == 3).then_some(NOW),
            ..with_new_id(&first)?
        };
        store.insert(&row).await?;
        rows.push(row);
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.created_at));
    let listed = store.list(&first.owner, None, 100).await?;
    check(listed == rows, "list returns all rows of an owner, the newest first")?;
    let listed = store.list(&first.owner, None, 4).await?;
    check(listed == rows[..4], "list returns at most as many as asked, the newest")?;
    rows.retain(|row| row.kind == "session");
    let listed = store.list(&first.owner, Some("session"), 100).await?;
    check(listed == rows, "list returns the rows of one kind")?;
    delete_owner(store, &first.owner).await
}

async fn pages_follow_each_other(store: &dyn Store) -> Result<(), ConformanceError> {
    let first = new_row("pages")?;
    let mut rows = Vec::new();
    // These IDs start with times in 1970, so they sort before all real rows in the table.
    for second in [40, 10, 30, 20] {
        rows.push(Row {
            id: random_id(second)?,
            owner: format!("{second} {}", first.owner),
            ..first.clone()
        });
    }
    for row in &rows {
        store.insert(row).await?;
    }
    rows.sort_by_key(|row| row.id);
    let page = store.page(TokenId::lower_bound(10), 2).await?;
    check(page == rows[..2], "page returns as many rows as asked, by their IDs")?;
    let page = store.page(rows[1].id, 2).await?;
    check(page == rows[2..], "page begins after the ID that it was given")?;
    for row in rows {
        delete_owner(store, &row.owner).await?;
    }
    Ok(())
}

async fn one_swap_of_a_version_succeeds(store: &Arc<dyn Store>) -> Result<(), ConformanceError> {
    let first = new_row("swap")?;
    store.insert(&first).await?;
    let mut tasks = JoinSet::new();
    for n in 0..CONCURRENT_CALLERS {
        let store = Arc::clone(store);
        let row = first.clone();
        tasks.spawn(async move {
            let changed = Row {
                version: 2,
                secret: vec![n as u8],
                owner: "another".into(),
                kind: "other".into(),
                created_at: 1,
                expires_at: NOW + 9,
                ..row
            };
            store.swap(&changed).await.map(|won| won.then_some(changed))
        });
    }
    let mut winners = Vec::new();
    while let Some(result) = tasks.join_next().await {
        winners.extend(result.map_err(|error| ConformanceError(error.to_string()))??);
    }
    check(winners.len() == 1, "one of several swaps of a version succeeds")?;
    let expected = winners.pop().map(|row| Row {
        owner: first.owner.clone(),
        kind: first.kind.clone(),
        created_at: first.created_at,
        ..row
    });
    let actual = store.get(first.id).await?;
    check(
        actual == expected,
        "a swap keeps the owner, the kind and the time of creation",
    )?;
    delete_owner(&**store, &first.owner).await
}

async fn a_row_is_ended_once(store: &Arc<dyn Store>) -> Result<(), ConformanceError> {
    let first = Row {
        kind: "reset".into(),
        ..new_row("end")?
    };
    let session = Row {
        kind: "session".into(),
        ..with_new_id(&first)?
    };
    // Rows that `end` must not change: of another kind, expired, already ended, and of another owner.
    let others = [
        Row {
            kind: "phone".into(),
            ..with_new_id(&first)?
        },
        Row {
            expires_at: NOW,
            ..with_new_id(&first)?
        },
        Row {
            ended_at: Some(NOW - 1),
            ..with_new_id(&first)?
        },
        Row {
            owner: format!("{}.", first.owner),
            ..with_new_id(&first)?
        },
    ];
    let mut live_ids = BTreeSet::from([first.id, session.id]);
    for row in others.iter().chain([&first, &session]) {
        store.insert(row).await?;
    }
    for _ in 0..20 {
        let row = with_new_id(&first)?;
        store.insert(&row).await?;
        live_ids.insert(row.id);
    }
    let mut tasks = JoinSet::new();
    for _ in 0..CONCURRENT_CALLERS {
        let store = Arc::clone(store);
        let owner = first.owner.clone();
        tasks.spawn(async move { store.end(&owner, ["reset", "session"], NOW).await });
    }
    let mut ended_ids = Vec::new();
    while let Some(result) = tasks.join_next().await {
        ended_ids.extend(result.map_err(|error| ConformanceError(error.to_string()))??);
    }
    let is_once = ended_ids.len() == live_ids.len() && ended_ids.iter().copied().collect::<BTreeSet<_>>() == live_ids;
    check(
        is_once,
        "each live row of these kinds is in the answer of one call that ends it",
    )?;
    let actual = store.get(session.id).await?;
    let expected = Row {
        ended_at: Some(NOW),
        version: 2,
        ..session
    };
    check(actual == Some(expected), "end notes the time, and counts as a change")?;
    for row in others {
        check(store.get(row.id).await? == Some(row), "end changes no other row")?;
    }
    delete_owner(&**store, &format!("{}.", first.owner)).await?;
    delete_owner(&**store, &first.owner).await
}

async fn only_the_given_rows_are_ended(store: &Arc<dyn Store>) -> Result<(), ConformanceError> {
    let spared = new_row("end each")?;
    let ended_before = Row {
        ended_at: Some(NOW - 1),
        ..with_new_id(&spared)?
    };
    let live_rows: Vec<_> = (0..20).map(|_| with_new_id(&spared)).collect::<Result<_, _>>()?;
    for row in live_rows.iter().chain([&spared, &ended_before]) {
        store.insert(row).await?;
    }
    let changed = Row {
        version: 2,
        data: "{}".into(),
        ..live_rows[0].clone()
    };
    store.swap(&changed).await?;

    // The callers have read these two rows before one of them ended, and the other was deleted.
    let outdated_rows = [ended_before.id, random_id(NOW)?].map(|id| Row {
        id,
        version: 0,
        ..spared.clone()
    });
    let rows: Arc<[Row]> = live_rows.iter().cloned().chain(outdated_rows).collect();
    let mut tasks = JoinSet::new();
    for _ in 0..CONCURRENT_CALLERS {
        let (store, rows) = (Arc::clone(store), Arc::clone(&rows));
        tasks.spawn(async move { store.end_each(&rows, NOW).await });
    }
    let mut ended_ids = Vec::new();
    while let Some(result) = tasks.join_next().await {
        ended_ids.extend(result.map_err(|error| ConformanceError(error.to_string()))??);
    }

    let mut live_ids: Vec<_> = live_rows.iter().map(|row| row.id).collect();
    live_ids.sort();
    ended_ids.sort();
    check(ended_ids == live_ids, "end_each returns each live row to one caller")?;
    let expected = Row {
        version: 3,
        ended_at: Some(NOW),
        ..changed
    };
    let stored = store.get(expected.id).await?;
    check(stored == Some(expected), "end_each keeps a concurrent change")?;
    for row in [&spared, &ended_before] {
        let stored = store.get(row.id).await?;
        check(stored.as_ref() == Some(row), "end_each changes no other row")?;
    }
    let ended_ids = store.end_each(&[], NOW).await?;
    check(ended_ids.is_empty(), "end_each accepts an empty list")?;
    delete_owner(&**store, &spared.owner).await
}

async fn old_rows_are_swept(store: &dyn Store) -> Result<(), ConformanceError> {
    let first = new_row("sweep")?;
    // These times are all in 1970, so that the sweep deletes no real row from the table.
    let mut due_rows = Vec::new();
    for second in [10, 20, 99] {
        due_rows.push(Row {
            id: random_id(second)?,
            ..first.clone()
        });
    }
    due_rows.push(Row {
        ended_at: Some(49),
        ..with_new_id(&first)?
    });
    let surviving_rows = [
        Row {
            id: random_id(100)?,
            ..first.clone()
        },
        Row {
            ended_at: Some(50),
            ..with_new_id(&first)?
        },
        first.clone(),
    ];
    for row in due_rows.iter().chain(&surviving_rows) {
        store.insert(row).await?;
    }
    let filter = Sweep::Old {
        life_before: 100,
        ended_before: 50,
    };
    let deleted = store.sweep(filter, 2).await?;
    check(deleted == 2, "sweep deletes at most as many as asked")?;
    let deleted = store.sweep(filter, 100).await?;
    check(deleted == 2, "sweep deletes rows by their life and by their end")?;
    check(store.sweep(filter, 100).await? == 0, "sweep deletes each row once")?;
    for row in surviving_rows {
        check(store.get(row.id).await? == Some(row), "sweep keeps all other rows")?;
    }
    delete_owner(store, &first.owner).await
}
