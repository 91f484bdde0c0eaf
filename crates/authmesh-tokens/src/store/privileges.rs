//! Keeps other database roles from writing to the token table, because any writer could create API keys.
//!
//! Supabase and other hosts of PostgREST serve tables over HTTP, and grant their API roles all privileges on each new
//! table. This module revokes those privileges. Row-level security is no alternative, because it would also hide all
//! rows from nodes that do not log in as the table's owner. In the queries, grantee 0 is `PUBLIC`.

use sqlx::{AssertSqlSafe, PgConnection, Row as _};

/// The roles under which such APIs run the requests of anonymous and ordinary users.
macro_rules! api_roles {
    () => {
        "('anon', 'anonymous', 'authenticated', 'web_anon')"
    };
}

/// Returns one `REVOKE` statement for each grant that reaches an API role, directly or through `PUBLIC`.
const LIST_REVOKES: &str = concat!(
    "SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', c.oid::regclass, coalesce(quote_ident(r.rolname), 'PUBLIC')) \
     FROM pg_class c CROSS JOIN aclexplode(c.relacl) a LEFT JOIN pg_roles r ON r.oid = a.grantee \
     WHERE c.oid IN ('authmesh_tokens'::regclass, 'authmesh_tokens_migrations'::regclass) \
     AND EXISTS (SELECT FROM pg_roles api WHERE a.grantee IN (0, api.oid) AND api.oid <> c.relowner \
     AND api.rolname <> current_user AND api.rolname IN ",
    api_roles!(),
    ")"
);

/// Lists the roles that can write to the table and probably serve an API: `PUBLIC`, the known API roles, and roles that
/// cannot log in and that this connection does not use. A role without login is omitted if it bypasses row-level
/// security, because it is then meant to have full access.
pub(super) const LIST_OTHER_WRITERS: &str = concat!(
    "SELECT string_agg(DISTINCT coalesce(r.rolname::text, 'PUBLIC'), ', ') \
     FROM pg_class c CROSS JOIN aclexplode(c.relacl) a LEFT JOIN pg_roles r ON r.oid = a.grantee \
     WHERE c.oid = 'authmesh_tokens'::regclass AND NOT c.relrowsecurity AND a.privilege_type IN ('INSERT', 'UPDATE') \
     AND a.grantee <> c.relowner AND (a.grantee = 0 OR r.rolname IN ",
    api_roles!(),
    " OR NOT r.rolcanlogin AND NOT r.rolbypassrls AND NOT pg_has_role(r.oid, 'USAGE'))"
);

pub(super) async fn revoke_from_api_roles(connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    for row in sqlx::raw_sql(LIST_REVOKES).fetch_all(&mut *connection).await? {
        // The database has quoted the names.
        let revoke = AssertSqlSafe(row.try_get::<String, _>(0)?);
        sqlx::raw_sql(revoke).execute(&mut *connection).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use authmesh_test_support::postgres::Postgres;
    use sqlx::Connection as _;

    use super::*;
    use crate::store::SqlStore;

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn roles_that_may_serve_an_api_are_named() {
        let server = Postgres::start().await;
        let store = SqlStore::new(&server.url()).unwrap();
        store.migrate().await.unwrap();
        let mut connection = PgConnection::connect(&server.url()).await.unwrap();
        let setup = "CREATE ROLE anon; CREATE ROLE visitor; CREATE ROLE nodes LOGIN; \
            GRANT ALL ON authmesh_tokens TO anon, visitor, nodes; SET ROLE nodes";
        sqlx::raw_sql(setup).execute(&mut connection).await.unwrap();
        let writers: Option<String> = sqlx::query_scalar(LIST_OTHER_WRITERS)
            .fetch_one(&mut connection)
            .await
            .unwrap();
        assert_eq!(writers.as_deref(), Some("anon, visitor"));
        assert!(store.other_writers().await.unwrap().contains("anon"));
        store.migrate().await.unwrap();
        assert!(store.other_writers().await.is_none_or(|roles| !roles.contains("anon")));
    }
}
