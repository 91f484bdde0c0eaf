//! The SQL statements for the table of API keys, sessions and links. PostgreSQL and SQLite share most of them.

use authmesh_core::ports::BoxFuture;
use authmesh_proto::time::Unix;
use sqlx::database::HasStatementCache;
use sqlx::postgres::PgRow;
use sqlx::query::Query;
use sqlx::sqlite::SqliteRow;
use sqlx::{Database, PgConnection, QueryBuilder, Row as _, SqliteConnection};
use uuid::Uuid;

use super::migrations::LATEST_MIGRATION;
use super::privileges::LIST_OTHER_WRITERS;
use super::{Row, Sweep};
use crate::value::TokenId;

macro_rules! insert {
    ($remaining:literal) => {
        concat!(
            "INSERT INTO authmesh_tokens (id, owner, kind, version, created_at, expires_at, used_at, ended_at, secret, data) ",
            $remaining
        )
    };
}

const INSERT: &str = insert!("VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) ON CONFLICT (id) DO NOTHING");
/// The values of the rows go between these two parts.
const INSERT_EACH: (&str, &str) = (insert!(""), " ON CONFLICT (id) DO NOTHING RETURNING id");

macro_rules! select {
    ($remaining:literal) => {
        concat!(
            "SELECT id, owner, kind, version, created_at, expires_at, used_at, ended_at, secret, data FROM authmesh_tokens ",
            $remaining
        )
    };
}

const GET: &str = select!("WHERE id = $1");
const LIST: &str = select!("WHERE owner = $1 AND kind = $2 ORDER BY created_at DESC, id LIMIT $3");
const LIST_ALL: &str = select!("WHERE owner = $1 ORDER BY created_at DESC, id LIMIT $2");
const GET_EACH_POSTGRES: &str = select!("WHERE id = ANY($1)");
/// `$1` is a blob as in [`END_EACH_SQLITE`].
const GET_EACH_SQLITE: &str = select!(
    "WHERE id IN (WITH RECURSIVE offsets(at) AS (\
        SELECT 1 UNION ALL SELECT at + 16 FROM offsets WHERE at + 16 <= length($1)) \
    SELECT substr($1, at, 16) FROM offsets)"
);
const LIST_EACH_POSTGRES: &str = select!("WHERE owner = ANY($1)");
const LIST_EACH_SQLITE: &str = select!("WHERE owner IN (SELECT value FROM json_each($1))");
const PAGE: &str = select!("WHERE id > $1 ORDER BY id LIMIT $2");
/// Compare-and-swap: writes the row only if the stored version is one less than the new one.
const SWAP: &str = "UPDATE authmesh_tokens \
    SET version = $2, expires_at = $3, used_at = $4, ended_at = $5, secret = $6, data = $7 \
    WHERE id = $1 AND version = $2 - 1";
const TOUCH: &str = "UPDATE authmesh_tokens SET used_at = $2 WHERE id = $1";
/// Waits for no lock, because it would meanwhile hold those of other rows, and delay their revocation.
const TOUCH_EACH_POSTGRES: &str = "UPDATE authmesh_tokens SET used_at = $2 \
    WHERE id IN (SELECT id FROM authmesh_tokens WHERE id = ANY($1) FOR NO KEY UPDATE SKIP LOCKED)";
/// `$1` is a blob as in [`END_EACH_SQLITE`].
const TOUCH_EACH_SQLITE: &str = "WITH RECURSIVE offsets(at) AS (\
        SELECT 1 UNION ALL SELECT at + 16 FROM offsets WHERE at + 16 <= length($1)) \
    UPDATE authmesh_tokens SET used_at = $2 WHERE id IN (SELECT substr($1, at, 16) FROM offsets)";

/// Sets `ended_at` on an owner's valid tokens of kind `$2` or `$3`. `ended_at` is when a token was revoked or consumed.
/// Rows are locked in key order, so that two callers cannot deadlock. A join is 20 % faster than `id IN (..)`.
const END_POSTGRES: &str = "WITH live AS (\
        SELECT id FROM authmesh_tokens WHERE owner = $1 AND kind IN ($2, $3) AND ended_at IS NULL AND expires_at > $4 \
        ORDER BY id FOR NO KEY UPDATE) \
    UPDATE authmesh_tokens AS token SET ended_at = $4, version = version + 1 \
    FROM live WHERE token.id = live.id AND token.ended_at IS NULL RETURNING token.id";
const END_SQLITE: &str = "UPDATE authmesh_tokens SET ended_at = $4, version = version + 1 \
    WHERE owner = $1 AND kind IN ($2, $3) AND ended_at IS NULL AND expires_at > $4 RETURNING id";

/// Sets `ended_at` on the rows whose IDs are in the array `$1`. Locks them in the same order as [`END_POSTGRES`].
const END_EACH_POSTGRES: &str = "WITH live AS (\
        SELECT id FROM authmesh_tokens WHERE id = ANY($1) AND ended_at IS NULL ORDER BY id FOR NO KEY UPDATE) \
    UPDATE authmesh_tokens AS token SET ended_at = $2, version = version + 1 \
    FROM live WHERE token.id = live.id AND token.ended_at IS NULL RETURNING token.id";
/// SQLite has no arrays, so `$1` is one blob with 16 bytes for each ID.
const END_EACH_SQLITE: &str = "WITH RECURSIVE offsets(at) AS (\
        SELECT 1 UNION ALL SELECT at + 16 FROM offsets WHERE at + 16 <= length($1)) \
    UPDATE authmesh_tokens SET ended_at = $2, version = version + 1 \
    WHERE id IN (SELECT substr($1, at, 16) FROM offsets) AND ended_at IS NULL RETURNING id";

/// A `DELETE` of at most `$2` rows that match `$condition`. `$lock` is the locking clause, which SQLite lacks.
macro_rules! sweep {
    ($condition:literal, $lock:literal) => {
        concat!(
            "DELETE FROM authmesh_tokens WHERE id IN (SELECT id FROM authmesh_tokens WHERE ",
            $condition,
            " LIMIT $2",
            $lock,
            ")"
        )
    };
}

pub(super) type SqlFuture<'a, T> = BoxFuture<'a, Result<T, sqlx::Error>>;

/// The methods of [`Store`](super::Store) and two schema checks, on one connection.
pub(super) trait Statements {
    fn insert<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, bool>;
    fn insert_each<'a>(&'a mut self, rows: &'a [Row]) -> SqlFuture<'a, Vec<TokenId>>;
    fn get(&mut self, id: TokenId) -> SqlFuture<'_, Option<Row>>;
    fn list<'a>(&'a mut self, owner: &'a str, kind: Option<&'a str>, limit: u32) -> SqlFuture<'a, Vec<Row>>;
    fn get_each<'a>(&'a mut self, ids: &'a [TokenId]) -> SqlFuture<'a, Vec<Row>>;
    fn list_each<'a>(&'a mut self, owners: &'a [&'a str]) -> SqlFuture<'a, Vec<Row>>;
    fn page(&mut self, after: TokenId, limit: u32) -> SqlFuture<'_, Vec<Row>>;
    fn swap<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, bool>;
    fn end<'a>(&'a mut self, owner: &'a str, kinds: [&'a str; 2], now: Unix) -> SqlFuture<'a, Vec<TokenId>>;
    fn end_each<'a>(&'a mut self, rows: &'a [Row], now: Unix) -> SqlFuture<'a, Vec<TokenId>>;
    fn touch(&mut self, id: TokenId, used_at: Unix) -> SqlFuture<'_, ()>;
    fn touch_each<'a>(&'a mut self, ids: &'a [TokenId], used_at: Unix) -> SqlFuture<'a, ()>;
    fn sweep<'a>(&'a mut self, filter: Sweep<'a>, limit: u32) -> SqlFuture<'a, u64>;
    fn now(&mut self) -> SqlFuture<'_, i64>;
    fn latest_migration(&mut self) -> SqlFuture<'_, Option<i64>>;
    /// Other roles that can write to the table, separated by commas.
    fn other_writers(&mut self) -> SqlFuture<'_, Option<String>>;
}

/// `Store::get` and `Store::end` on the application's own connection. `Tokens::consume_in` runs them to consume a
/// single-use link within the application's transaction.
pub trait CallerStatements {
    fn row(&mut self, id: TokenId) -> SqlFuture<'_, Option<Row>>;
    fn end_rows<'a>(&'a mut self, owner: &'a str, kinds: [&'a str; 2], now: Unix) -> SqlFuture<'a, Vec<TokenId>>;
}

impl CallerStatements for SqliteConnection {
    fn row(&mut self, id: TokenId) -> SqlFuture<'_, Option<Row>> {
        self.get(id)
    }

    fn end_rows<'a>(&'a mut self, owner: &'a str, kinds: [&'a str; 2], now: Unix) -> SqlFuture<'a, Vec<TokenId>> {
        self.end(owner, kinds, now)
    }
}

/// A connection to PostgreSQL, or to a pooler in front of it.
pub(super) struct PgSession<'c> {
    pub(super) connection: &'c mut PgConnection,
    /// Whether to use named prepared statements. Behind a pooler, their names could collide with another client's.
    is_named: bool,
}

impl<'c> PgSession<'c> {
    /// Uses named statements. Only for a connection to PostgreSQL itself.
    pub(super) fn named(connection: &'c mut PgConnection) -> Self {
        Self {
            connection,
            is_named: true,
        }
    }

    /// Uses unnamed statements. Only within a transaction, so that a pooler keeps the same backend throughout.
    pub(super) fn unnamed(connection: &'c mut PgConnection) -> Self {
        Self {
            connection,
            is_named: false,
        }
    }
}

/// Implements [`Statements`] for one database. This is a macro, because sqlx has no trait bound that fits.
///
/// `$named` says whether to use named prepared statements. The arguments after it are the SQL that differs between the
/// databases. The three sweeps delete rows by age, by `ended_at`, and by owner. An ID begins with the time from which
/// its row may be deleted, so the first sweep deletes the IDs below the lowest ID for the cutoff `life_before`.
macro_rules! statements {
    (
        $session:ty, $row:ty, |$this:ident| $connection:expr, $named:expr,
        $get_each:expr, $list_each:expr, $encode_owners:expr,
        $end:expr, $end_each:expr, $touch_each:expr, $encode_ids:expr, $now:literal, $writers:expr,
        $sweep_expired:expr, $sweep_ended:expr, $sweep_owner:expr
    ) => {
        impl Statements for $session {
            fn insert<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, bool> {
                let $this = self;
                let query = prepare(INSERT, $named)
                    .bind(uuid(row.id))
                    .bind(&*row.owner)
                    .bind(&*row.kind)
                    .bind(row.version.cast_signed())
                    .bind(row.created_at.cast_signed())
                    .bind(row.expires_at.cast_signed())
                    .bind(row.used_at.cast_signed())
                    .bind(row.ended_at.map(u64::cast_signed))
                    .bind(&*row.secret)
                    .bind(&*row.data);
                Box::pin(async move { Ok(query.execute($connection).await?.rows_affected() == 1) })
            }

            fn insert_each<'a>(&'a mut self, rows: &'a [Row]) -> SqlFuture<'a, Vec<TokenId>> {
                if rows.is_empty() {
                    return Box::pin(std::future::ready(Ok(Vec::new())));
                }
                let $this = self;
                // In key order, so that two callers cannot deadlock.
                let mut rows = Vec::from_iter(rows);
                rows.sort_by_key(|row| row.id);

                let mut builder = QueryBuilder::<<$row as sqlx::Row>::Database>::new(INSERT_EACH.0);
                builder.push_values(rows, |mut values, row| {
                    values
                        .push_bind(uuid(row.id))
                        .push_bind(&*row.owner)
                        .push_bind(&*row.kind)
                        .push_bind(row.version.cast_signed())
                        .push_bind(row.created_at.cast_signed())
                        .push_bind(row.expires_at.cast_signed())
                        .push_bind(row.used_at.cast_signed())
                        .push_bind(row.ended_at.map(u64::cast_signed))
                        .push_bind(&*row.secret)
                        .push_bind(&*row.data);
                });
                builder.push(INSERT_EACH.1);
                Box::pin(async move {
                    let query = builder.build().persistent($named);
                    let query = query.try_map(|row: $row| row.try_get(0).map(token_id));
                    query.fetch_all($connection).await
                })
            }

            fn get(&mut self, id: TokenId) -> SqlFuture<'_, Option<Row>> {
                let $this = self;
                let query = prepare(GET, $named).bind(uuid(id));
                Box::pin(query.try_map(Row::try_from).fetch_optional($connection))
            }

            fn list<'a>(&'a mut self, owner: &'a str, kind: Option<&'a str>, limit: u32) -> SqlFuture<'a, Vec<Row>> {
                let $this = self;
                let query = match kind {
                    Some(kind) => prepare(LIST, $named).bind(owner).bind(kind),
                    None => prepare(LIST_ALL, $named).bind(owner),
                };
                let query = query.bind(i64::from(limit));
                Box::pin(query.try_map(Row::try_from).fetch_all($connection))
            }

            fn get_each<'a>(&'a mut self, ids: &'a [TokenId]) -> SqlFuture<'a, Vec<Row>> {
                let $this = self;
                let query = prepare($get_each, $named).bind($encode_ids(ids.iter().copied()));
                Box::pin(query.try_map(Row::try_from).fetch_all($connection))
            }

            fn list_each<'a>(&'a mut self, owners: &'a [&'a str]) -> SqlFuture<'a, Vec<Row>> {
                let $this = self;
                let query = prepare($list_each, $named).bind($encode_owners(owners));
                Box::pin(query.try_map(Row::try_from).fetch_all($connection))
            }

            fn page(&mut self, after: TokenId, limit: u32) -> SqlFuture<'_, Vec<Row>> {
                let $this = self;
                let query = prepare(PAGE, $named).bind(uuid(after)).bind(i64::from(limit));
                Box::pin(query.try_map(Row::try_from).fetch_all($connection))
            }

            fn swap<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, bool> {
                let $this = self;
                let query = prepare(SWAP, $named)
                    .bind(uuid(row.id))
                    .bind(row.version.cast_signed())
                    .bind(row.expires_at.cast_signed())
                    .bind(row.used_at.cast_signed())
                    .bind(row.ended_at.map(u64::cast_signed))
                    .bind(&*row.secret)
                    .bind(&*row.data);
                Box::pin(async move { Ok(query.execute($connection).await?.rows_affected() == 1) })
            }

            fn end<'a>(&'a mut self, owner: &'a str, kinds: [&'a str; 2], now: Unix) -> SqlFuture<'a, Vec<TokenId>> {
                let $this = self;
                let query = prepare($end, $named).bind(owner).bind(kinds[0]).bind(kinds[1]);
                let query = query.bind(now.cast_signed());
                let query = query.try_map(|row: $row| row.try_get(0).map(token_id));
                Box::pin(query.fetch_all($connection))
            }

            fn end_each<'a>(&'a mut self, rows: &'a [Row], now: Unix) -> SqlFuture<'a, Vec<TokenId>> {
                let $this = self;
                let query = prepare($end_each, $named)
                    .bind($encode_ids(rows.iter().map(|row| row.id)))
                    .bind(now.cast_signed());
                let query = query.try_map(|row: $row| row.try_get(0).map(token_id));
                Box::pin(query.fetch_all($connection))
            }

            fn touch(&mut self, id: TokenId, used_at: Unix) -> SqlFuture<'_, ()> {
                let $this = self;
                let query = prepare(TOUCH, $named).bind(uuid(id)).bind(used_at.cast_signed());
                Box::pin(async move { query.execute($connection).await.map(drop) })
            }

            fn touch_each<'a>(&'a mut self, ids: &'a [TokenId], used_at: Unix) -> SqlFuture<'a, ()> {
                let $this = self;
                let query = prepare($touch_each, $named)
                    .bind($encode_ids(ids.iter().copied()))
                    .bind(used_at.cast_signed());
                Box::pin(async move { query.execute($connection).await.map(drop) })
            }

            fn sweep<'a>(&'a mut self, filter: Sweep<'a>, limit: u32) -> SqlFuture<'a, u64> {
                let $this = self;
                let limit = i64::from(limit);
                Box::pin(async move {
                    let (life_before, ended_before) = match filter {
                        Sweep::Old {
                            life_before,
                            ended_before,
                        } => (life_before, ended_before),
                        Sweep::Owner(owner) => {
                            let query = prepare($sweep_owner, $named).bind(owner).bind(limit);
                            return Ok(query.execute($connection).await?.rows_affected());
                        }
                    };
                    let lower_bound = uuid(TokenId::lower_bound(life_before));
                    let query = prepare($sweep_expired, $named).bind(lower_bound).bind(limit);
                    let deleted = query.execute($connection).await?.rows_affected();
                    let remaining = limit.saturating_sub_unsigned(deleted);
                    let query = prepare($sweep_ended, $named)
                        .bind(ended_before.cast_signed())
                        .bind(remaining);
                    Ok(deleted + query.execute($connection).await?.rows_affected())
                })
            }

            fn now(&mut self) -> SqlFuture<'_, i64> {
                let $this = self;
                Box::pin(sqlx::query_scalar($now).persistent($named).fetch_one($connection))
            }

            fn other_writers(&mut self) -> SqlFuture<'_, Option<String>> {
                let $this = self;
                let query = sqlx::query_scalar($writers).persistent($named);
                Box::pin(query.fetch_one($connection))
            }

            fn latest_migration(&mut self) -> SqlFuture<'_, Option<i64>> {
                let $this = self;
                let query = sqlx::query_scalar(LATEST_MIGRATION).persistent($named);
                Box::pin(query.fetch_one($connection))
            }
        }

        impl TryFrom<$row> for Row {
            type Error = sqlx::Error;

            fn try_from(row: $row) -> Result<Self, sqlx::Error> {
                let time = |column: usize| row.try_get(column).map(i64::cast_unsigned);
                Ok(Self {
                    id: token_id(row.try_get(0)?),
                    owner: row.try_get(1)?,
                    kind: row.try_get(2)?,
                    version: row.try_get(3).map(i32::cast_unsigned)?,
                    created_at: time(4)?,
                    expires_at: time(5)?,
                    used_at: time(6)?,
                    ended_at: row.try_get::<Option<i64>, _>(7)?.map(i64::cast_unsigned),
                    secret: row.try_get(8)?,
                    data: row.try_get(9)?,
                })
            }
        }
    };
}

statements!(
    PgSession<'_>,
    PgRow,
    |this| &mut *this.connection,
    this.is_named,
    GET_EACH_POSTGRES,
    LIST_EACH_POSTGRES,
    Vec::from,
    END_POSTGRES,
    END_EACH_POSTGRES,
    TOUCH_EACH_POSTGRES,
    id_array,
    "SELECT extract(epoch FROM clock_timestamp())::bigint",
    LIST_OTHER_WRITERS,
    sweep!("id < $1 ORDER BY id", " FOR UPDATE SKIP LOCKED"),
    sweep!("ended_at < $1", " FOR UPDATE SKIP LOCKED"),
    sweep!("owner = $1 ORDER BY id", " FOR UPDATE")
);
statements!(
    SqliteConnection,
    SqliteRow,
    |this| &mut *this,
    true,
    GET_EACH_SQLITE,
    LIST_EACH_SQLITE,
    json_array,
    END_SQLITE,
    END_EACH_SQLITE,
    TOUCH_EACH_SQLITE,
    id_blob,
    "SELECT unixepoch()",
    "SELECT NULL",
    sweep!("id < $1 ORDER BY id", ""),
    sweep!("ended_at < $1", ""),
    sweep!("owner = $1 ORDER BY id", "")
);

const fn uuid(id: TokenId) -> Uuid {
    Uuid::from_bytes(*id.as_bytes())
}

const fn token_id(id: Uuid) -> TokenId {
    TokenId::from_bytes(id.into_bytes())
}

fn id_array(ids: impl Iterator<Item = TokenId>) -> Vec<Uuid> {
    ids.map(uuid).collect()
}

fn id_blob(ids: impl Iterator<Item = TokenId>) -> Vec<u8> {
    ids.flat_map(|id| *id.as_bytes()).collect()
}

fn json_array(strings: &[&str]) -> String {
    serde_json::Value::from(strings).to_string()
}

fn prepare<D: Database + HasStatementCache>(statement: &'static str, named: bool) -> Query<'static, D, D::Arguments> {
    sqlx::query(statement).persistent(named)
}
