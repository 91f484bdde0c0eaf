//! Checks that a database can hold token records: runs the real statements in a transaction, and rolls it back.
//! Reading the privileges from the catalog would miss row-level security, triggers and read-only servers.

use sqlx::{Connection as _, PgConnection, Row as _, SqliteConnection};

use super::statements::{PgSession, SqlFuture, Statements};
use super::{Row, StoreError};
use crate::value::TokenId;

/// Whether commits wait for a synchronous standby while none is connected. The probe's rollback would not reveal this.
const LACKS_STANDBY: &str = "SELECT current_setting('synchronous_standby_names') <> '' \
    AND current_setting('synchronous_commit') NOT IN ('off', 'local') \
    AND NOT EXISTS (SELECT FROM pg_stat_get_wal_senders())";

/// The outer error means that a statement failed. The inner error is a silent fault, such as an ignored write.
type ProbeResult = Result<Result<(), StoreError>, sqlx::Error>;

/// Runs the main SQL statements with `row`, and rolls them back. The result is a [`ProbeResult`].
pub(super) trait Probe {
    fn probe<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, Result<(), StoreError>>;
}

/// A row that cannot be used as a token: it has expired, and has no secret. `random` becomes part of its ID.
pub(super) fn probe_row(random: [u8; 10]) -> Row {
    let delete_after = Some(1);
    let id = TokenId::new(delete_after, random);
    Row {
        id,
        owner: format!("probe {id}"),
        kind: "probe".into(),
        version: 1,
        created_at: 0,
        expires_at: 1,
        used_at: 0,
        ended_at: None,
        secret: Vec::new(),
        data: "{}".into(),
    }
}

impl Probe for PgSession<'_> {
    fn probe<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            if lacks_standby(self.connection).await? {
                let message = "every write waits for a synchronous standby (synchronous_standby_names), but none is \
                    connected";
                return Ok(Err(StoreError::Unavailable(message.into())));
            }
            let mut transaction = self.connection.begin().await?;
            let result = run_statements(&mut PgSession::unnamed(&mut transaction), row).await?;
            transaction.rollback().await?;
            Ok(result)
        })
    }
}

impl Probe for SqliteConnection {
    fn probe<'a>(&'a mut self, row: &'a Row) -> SqlFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut transaction = self.begin().await?;
            let result = run_statements(&mut *transaction, row).await?;
            transaction.rollback().await?;
            Ok(result)
        })
    }
}

/// Returns `false` if the server does not answer the query, because some hosted databases hide their replication.
async fn lacks_standby(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let mut transaction = connection.begin().await?;
    let row = sqlx::raw_sql(LACKS_STANDBY).fetch_one(&mut *transaction).await;
    transaction.rollback().await?;
    Ok(row.and_then(|row| row.try_get(0)).unwrap_or(false))
}

async fn run_statements(session: &mut (dyn Statements + Send), row: &Row) -> ProbeResult {
    let changed_row = Row {
        version: row.version + 1,
        ..row.clone()
    };
    // `end` always takes two kinds, and skips expired rows.
    let kinds = [row.kind.as_str(); 2];
    let before_expiry = row.expires_at - 1;

    let has_effect = session.insert(row).await?
        && session.get(row.id).await?.as_ref() == Some(row)
        && !session.list(&row.owner, Some(&row.kind), 1).await?.is_empty()
        && session.swap(&changed_row).await?
        && session.end(&row.owner, kinds, before_expiry).await? == [row.id];

    let message = "it ignores writes or hides rows: check the row-level security policies and the triggers of the \
        table authmesh_tokens";
    Ok(if has_effect {
        Ok(())
    } else {
        Err(StoreError::Refused(message.into()))
    })
}
