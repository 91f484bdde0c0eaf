//! The database of token records. It requires the feature `tokens`.

#[cfg(not(feature = "tokens"))]
pub(crate) use disabled::{TempDatabase, check_url, diagnose, migrate, open};
#[cfg(feature = "tokens")]
pub(crate) use enabled::{TempDatabase, check_url, diagnose, migrate, open};

#[cfg(feature = "tokens")]
mod enabled {
    use authmesh_tokens::{SqlStore, StoreError, Table};
    use tempfile::TempDir;

    use crate::config::{Secret, Tokens};
    use crate::serve::ServeError;

    fn store(settings: &Tokens) -> Result<SqlStore, ServeError> {
        let password = settings.password.as_ref().map(Secret::expose);
        let store = SqlStore::with_password(&settings.database, password)
            .map_err(store_error)?
            .connections(settings.connections);
        Ok(match (password, &settings.password_file) {
            (None, Some(path)) => store.password_file(path),
            _ => store,
        })
    }

    fn store_error(error: StoreError) -> ServeError {
        ServeError::new(format!("tokens.database: {error}"))
    }

    /// Opens no connection. Returns a warning for SQLite, whose directory may exist only on the node's machine.
    pub(crate) fn check_url(settings: &Tokens) -> Result<Option<String>, ServeError> {
        match store(settings) {
            Err(error) if settings.database.starts_with("sqlite:") => Ok(Some(error.to_string())),
            result => result.map(|_| None),
        }
    }

    /// Opens the table. If the database is unavailable, the node starts anyway and uses the database once it responds.
    pub(crate) async fn open(settings: &Tokens) -> Result<Table, ServeError> {
        let store = store(settings)?;
        match store.check().await {
            Ok(()) => {}
            Err(error @ StoreError::Unavailable(_)) => {
                tracing::warn!(target: "authmesh::database", %error, "token records are not available yet");
            }
            Err(error) => return Err(store_error(error)),
        }
        Ok(Table::new(store))
    }

    /// Creates the table, or upgrades its schema.
    pub(crate) async fn migrate(settings: &Tokens) -> Result<(), ServeError> {
        let store = store(settings)?;
        let result = store.migrate().await;
        store.close().await;
        result.map_err(store_error)
    }

    /// Checks that token records work, without changing the database. Returns warnings.
    pub(crate) async fn diagnose(settings: &Tokens) -> Result<Vec<String>, ServeError> {
        let store = store(settings)?;
        let result = store.diagnose().await;
        store.close().await;
        result.map_err(store_error)
    }

    /// An empty SQLite database for development mode. It is deleted on drop.
    pub(crate) struct TempDatabase {
        url: String,
        folder: TempDir,
    }

    impl TempDatabase {
        pub(crate) async fn new() -> Result<Self, ServeError> {
            let folder = tempfile::tempdir().map_err(|error| {
                ServeError::new(format!(
                    "cannot create a temporary directory for token records: {error}"
                ))
            })?;
            let url = format!("sqlite://{}/tokens.db", folder.path().display());
            Table::migrate(&url).await.map_err(ServeError::new)?;
            Ok(Self { url, folder })
        }

        /// Opens the table for one node, with its own connection pool.
        pub(crate) fn table(&self) -> Result<Table, ServeError> {
            SqlStore::new(&self.url).map(Table::new).map_err(store_error)
        }

        pub(crate) fn location(&self) -> String {
            format!("SQLite, {}", self.folder.path().join("tokens.db").display())
        }
    }
}

#[cfg(not(feature = "tokens"))]
mod disabled {
    use authmesh_tokens::{MemoryStore, Table};

    use crate::config::Tokens;
    use crate::serve::ServeError;

    fn unsupported_error() -> ServeError {
        ServeError::new(
            "tokens.database: this binary was built without database support. Rebuild it with the feature `tokens`",
        )
    }

    pub(crate) fn check_url(_: &Tokens) -> Result<Option<String>, ServeError> {
        Err(unsupported_error())
    }

    pub(crate) async fn open(_: &Tokens) -> Result<Table, ServeError> {
        Err(unsupported_error())
    }

    pub(crate) async fn migrate(_: &Tokens) -> Result<(), ServeError> {
        Err(unsupported_error())
    }

    pub(crate) async fn diagnose(_: &Tokens) -> Result<Vec<String>, ServeError> {
        Err(unsupported_error())
    }

    pub(crate) struct TempDatabase(Table);

    impl TempDatabase {
        pub(crate) async fn new() -> Result<Self, ServeError> {
            Ok(Self(Table::new(MemoryStore::default())))
        }

        pub(crate) fn table(&self) -> Result<Table, ServeError> {
            Ok(self.0.clone())
        }

        pub(crate) fn location(&self) -> String {
            "in memory".to_owned()
        }
    }
}
