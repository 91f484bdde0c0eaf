//! Schema migrations, and the check that this release supports a table's schema.
//!
//! Migrations 100 to 199 only add things that older releases can ignore, so a rolling upgrade can migrate first. A
//! migration from 200 on would be incompatible, and this release rejects a table that has one.

use std::collections::BTreeMap;

use sqlx::migrate::{Migrate as _, MigrateError, Migration, MigrationType, Migrator};
use sqlx::{PgConnection, Row as _, SqlSafeStr as _};

use super::postgres::{Begin, begin};
use super::{StoreError, privileges};

/// Not sqlx's default table, because crates that share that table reject each other's migrations.
const MIGRATIONS_TABLE: &str = "authmesh_tokens_migrations";
pub(super) const LATEST_MIGRATION: &str = "SELECT max(version) FROM authmesh_tokens_migrations WHERE success";
/// The number of the first migration. This release also works with a table that lacks the later migrations.
const FIRST_VERSION: i64 = 100;

const CREATE_POSTGRES: &str = "
CREATE TABLE authmesh_tokens (
  id uuid PRIMARY KEY,
  owner text NOT NULL,
  kind text NOT NULL,
  version integer NOT NULL,
  created_at bigint NOT NULL,
  expires_at bigint NOT NULL,
  used_at bigint NOT NULL,
  ended_at bigint,
  secret bytea NOT NULL,
  data text NOT NULL
) WITH (fillfactor = 85);
CREATE INDEX authmesh_tokens_owner ON authmesh_tokens (owner, kind);
CREATE INDEX authmesh_tokens_ended ON authmesh_tokens (ended_at) WHERE ended_at IS NOT NULL;
";

const CREATE_SQLITE: &str = "
CREATE TABLE authmesh_tokens (
  id blob PRIMARY KEY,
  owner text NOT NULL,
  kind text NOT NULL,
  version integer NOT NULL,
  created_at integer NOT NULL,
  expires_at integer NOT NULL,
  used_at integer NOT NULL,
  ended_at integer,
  secret blob NOT NULL,
  data text NOT NULL
) WITHOUT ROWID;
CREATE INDEX authmesh_tokens_owner ON authmesh_tokens (owner, kind);
CREATE INDEX authmesh_tokens_ended ON authmesh_tokens (ended_at) WHERE ended_at IS NOT NULL;
";

const BYTEWISE_VERSION: i64 = 101;
/// Makes strings compare bytewise. Other collations change with the system's libraries, and then an index misses rows.
/// The lock timeout is short, because the waiting migration blocks the table.
const BYTEWISE_SQL: &str = "
SET LOCAL lock_timeout = '3s';
ALTER TABLE authmesh_tokens ALTER COLUMN owner TYPE text COLLATE \"C\", ALTER COLUMN kind TYPE text COLLATE \"C\";
";

/// Takes an advisory lock for the transaction. A session-level lock would stay on a pooler's server connection.
const LOCK_MIGRATIONS: &str = "SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '1min'; SELECT pg_advisory_xact_lock(7022647185814942568)";
const RECORD_MIGRATION: &str = "INSERT INTO authmesh_tokens_migrations (version, description, success, checksum, execution_time) \
    VALUES ($1, $2, TRUE, $3, -1)";

/// Migrates like sqlx's migrator and writes the same records, but also works through a connection pooler: it uses one
/// transaction, and no named statements.
pub(super) async fn run_on_postgres(connection: &mut PgConnection) -> Result<(), MigrateError> {
    let mut transaction = begin(connection, Begin::ForWrite, None).await?;
    sqlx::raw_sql(LOCK_MIGRATIONS).execute(&mut *transaction).await?;
    transaction.ensure_migrations_table(MIGRATIONS_TABLE).await?;

    let rows = sqlx::raw_sql("SELECT version, success, checksum FROM authmesh_tokens_migrations")
        .fetch_all(&mut *transaction)
        .await?;
    let mut checksums = BTreeMap::new();
    for row in rows {
        let version: i64 = row.try_get(0)?;
        if !row.try_get::<bool, _>(1)? {
            return Err(MigrateError::Dirty(version));
        }
        checksums.insert(version, row.try_get::<Vec<u8>, _>(2)?);
    }

    for migration in postgres_migrator().iter() {
        match checksums.get(&migration.version) {
            Some(checksum) if **checksum == *migration.checksum => {}
            Some(_) => return Err(MigrateError::VersionMismatch(migration.version)),
            None => {
                sqlx::raw_sql(migration.sql.clone()).execute(&mut *transaction).await?;
                sqlx::query(RECORD_MIGRATION)
                    .persistent(false)
                    .bind(migration.version)
                    .bind(&*migration.description)
                    .bind(&*migration.checksum)
                    .execute(&mut *transaction)
                    .await?;
            }
        }
    }

    // Hosted services grant new tables to the roles of their public HTTP API. Revoke that at every run, because
    // restoring a dump applies those default privileges again.
    privileges::revoke_from_api_roles(&mut transaction).await?;
    Ok(transaction.commit().await?)
}

fn postgres_migrator() -> Migrator {
    migrator(vec![
        migration(FIRST_VERSION, "token records", CREATE_POSTGRES),
        migration(BYTEWISE_VERSION, "text is compared bytewise", BYTEWISE_SQL),
    ])
}

pub(super) fn sqlite_migrator() -> Migrator {
    migrator(vec![migration(FIRST_VERSION, "token records", CREATE_SQLITE)])
}

fn migration(version: i64, name: &'static str, sql: &'static str) -> Migration {
    Migration::new(version, name.into(), MigrationType::Simple, sql.into_sql_str(), false)
}

fn migrator(migrations: Vec<Migration>) -> Migrator {
    let mut migrator = Migrator::with_migrations(migrations);
    migrator.dangerous_set_table_name(MIGRATIONS_TABLE);
    // A newer release may have added migrations.
    migrator.set_ignore_missing(true);
    migrator
}

const ADVICE: &str = "run `authmesh tokens migrate`, or call Table::migrate";

pub(super) fn missing_table_error() -> StoreError {
    StoreError::Table(format!(
        "the database has no table for token records. To create it, {ADVICE}"
    ))
}

/// Checks that this release supports a table whose latest migration is `latest_version`.
pub(super) fn check(latest_version: Option<i64>) -> Result<(), StoreError> {
    match latest_version {
        None => Err(missing_table_error()),
        Some(version) if version < FIRST_VERSION => Err(StoreError::Table(format!(
            "the table for token records is from an older version of authmesh. To upgrade it, {ADVICE}"
        ))),
        Some(version) if version / 100 > FIRST_VERSION / 100 => Err(StoreError::Table(
            "the table for token records is from a newer version of authmesh: upgrade authmesh".into(),
        )),
        Some(_) => Ok(()),
    }
}

/// Whether a PostgreSQL table still compares strings by the database's locale, and not bytewise.
pub(super) fn has_locale_collation(latest_version: Option<i64>) -> bool {
    latest_version.is_some_and(|version| version < BYTEWISE_VERSION)
}

#[cfg(test)]
mod tests {
    use authmesh_test_support::postgres::Postgres;
    use sqlx::Connection as _;

    use super::*;

    /// What both ways to migrate leave behind, without the times.
    async fn records(connection: &mut PgConnection) -> Vec<(i64, String, bool, Vec<u8>)> {
        let all = "SELECT version, description, success, checksum FROM authmesh_tokens_migrations ORDER BY version";
        sqlx::query_as(all).fetch_all(connection).await.unwrap()
    }

    /// Releases that use sqlx's migrator accept the table, and theirs is accepted.
    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn migration_records_match_those_of_sqlx() {
        let server = Postgres::start().await;
        let mut connection = PgConnection::connect(&server.url()).await.unwrap();
        run_on_postgres(&mut connection).await.unwrap();
        postgres_migrator().run(&mut connection).await.unwrap();
        let ours = records(&mut connection).await;
        let reset = "DROP TABLE authmesh_tokens, authmesh_tokens_migrations";
        sqlx::raw_sql(reset).execute(&mut connection).await.unwrap();
        postgres_migrator().run(&mut connection).await.unwrap();
        run_on_postgres(&mut connection).await.unwrap();
        assert_eq!(records(&mut connection).await, ours);
    }

    /// Changing a migration's SQL would make existing tables fail the checksum.
    #[test]
    fn released_migrations_never_change() {
        let released = |migrator: Migrator| {
            let begin = |checksum: &[u8]| hex::encode(&checksum[..8]);
            let all = migrator.iter().map(|one| (one.version, begin(&one.checksum)));
            all.collect::<Vec<(i64, String)>>()
        };
        let first = |checksum: &str| (100, checksum.to_owned());
        assert_eq!(released(sqlite_migrator()), [first("543b772773204e3e")]);
        let second = (101, "385155eb48352dfe".to_owned());
        assert_eq!(released(postgres_migrator()), [first("dbf0b55760dadc2f"), second]);
    }
}
