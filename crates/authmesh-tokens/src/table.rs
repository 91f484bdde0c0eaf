//! Opens and configures the database table of token records, such as API keys and sessions, and adds it to a node.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authmesh_core::clock::SystemClock;
use authmesh_core::internal::API_KEYS_SUFFIX;
use authmesh_core::keyring;
use authmesh_core::ports::Clock;
use authmesh_core::setup::reload::WatchedFiles;
use authmesh_core::{AuthMesh, BuildError, Builder, KeyRing, Rules, UpstreamRules};
use opentelemetry::metrics::Meter;

use crate::clock::TableClock;
use crate::error::Error;
use crate::failures::Failures;
use crate::key_queries::KeyQueries;
use crate::metrics::{Metrics, TimedStore};
use crate::new::HOUR;
use crate::ring::Ring;
use crate::signing::{SigningAlgorithm, SigningKeys};
use crate::source::ApiKeys;
#[cfg(feature = "sql")]
use crate::store::SqlStore;
use crate::store::Store;
use crate::tokens::{Tokens, TokensHandle};
use crate::uses::KeyUses;
use crate::value::{Brand, ValueKind, api_key_id};

/// The longest pause between lookups of API keys while the database fails. Uncached keys get 503 until the next one.
const MAX_LOOKUP_BACKOFF: Duration = Duration::from_secs(2);

/// The table of token records, with its settings. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Table {
    pub(crate) store: Arc<dyn Store>,
    /// The table's own key ring. Signing, one-time codes and refresh tokens need it.
    pub(crate) ring: Option<Arc<Ring>>,
    /// The file of the key ring, and what was read from it.
    ring_file: Option<(PathBuf, KeyRing)>,
    /// The store, if it may have a password file or a client certificate.
    #[cfg(feature = "sql")]
    sql_store: Option<SqlStore>,
    pub(crate) clock: Arc<TableClock>,
    /// The prefix of new token values.
    pub(crate) brand: Brand,
    /// The algorithm of new signing keys.
    signature: SigningAlgorithm,
    /// Whether API keys that were imported from another system are accepted.
    accepts_imported: bool,
    /// How long a request may take, if the caller limits that.
    request_timeout: Option<Duration>,
    pub(crate) metrics: Arc<Metrics>,
    /// Logs database errors, and keeps the latest for the health report.
    pub(crate) failures: Arc<Failures>,
    meter: Option<Meter>,
    /// The keys that sign access tokens. Set when a node is built with the table.
    signing: Arc<OnceLock<Arc<SigningKeys>>>,
    /// The `aud` claim of API keys. Set when a node is built with the table.
    pub(crate) audiences: Arc<OnceLock<Vec<String>>>,
    /// A late-bound reference to [`Tokens`]. The verifier of API keys needs it, but is created before `Tokens` exists.
    pub(crate) tokens_handle: Arc<TokensHandle>,
}

#[cfg(feature = "sql")]
impl Table {
    /// Opens the table at `postgres://..` or `sqlite://..` with its own key ring from `authmesh keyring generate`. Do
    /// not use the cluster's key ring, because every service could then sign tokens. Services that do not sign need
    /// no ring. They use [`Table::read_only`], which can still write rows.
    ///
    /// # Errors
    /// When the ring cannot be read, or the database cannot be reached or has no table ([`Table::migrate`]).
    pub async fn open(url: &str, ring: impl AsRef<Path>) -> Result<Self, Error> {
        let store = SqlStore::new(url)?;
        let table = Self::new(store.clone()).ring_file(ring)?;
        store.check().await?;
        Ok(table)
    }

    /// Opens the table without a key ring. A service can then verify tokens, and create API keys and single-use links,
    /// which writes to the table. It cannot sign, or use one-time codes or refresh tokens.
    ///
    /// # Errors
    /// As [`Table::open`].
    pub async fn read_only(url: &str) -> Result<Self, Error> {
        let store = SqlStore::new(url)?;
        store.check().await?;
        Ok(Self::new(store))
    }

    /// Creates the table, or upgrades its schema. Run this as a deployment step, not from a serving process.
    ///
    /// # Errors
    /// When the database rejects the migration or is unavailable.
    pub async fn migrate(url: &str) -> Result<(), Error> {
        let store = SqlStore::new(url)?;
        store.migrate().await?;
        store.close().await;
        Ok(())
    }
}

impl Table {
    /// Uses any store, for instance one with your own pool: `SqlStore::from(pool)` (feature `sql`).
    #[must_use]
    pub fn new(store: impl Store + 'static) -> Self {
        let metrics = Arc::<Metrics>::default();
        let failures = Arc::<Failures>::default();
        Self {
            #[cfg(feature = "sql")]
            sql_store: (&store as &dyn std::any::Any).downcast_ref::<SqlStore>().cloned(),
            store: Arc::new(TimedStore {
                inner: Box::new(store),
                metrics: Arc::clone(&metrics),
                failures: Arc::clone(&failures),
            }),
            ring: None,
            ring_file: None,
            clock: Arc::new(TableClock::new(Arc::new(SystemClock))),
            brand: Brand::default(),
            signature: SigningAlgorithm::default(),
            accepts_imported: false,
            request_timeout: None,
            metrics,
            failures,
            meter: None,
            signing: Arc::default(),
            audiences: Arc::default(),
            tokens_handle: Arc::default(),
        }
    }

    /// The key ring of the table, see `Table::open`. Default: none, so that this process can neither sign nor refresh.
    #[must_use]
    pub fn ring(mut self, ring: KeyRing) -> Self {
        self.ring = Some(Arc::new(Ring::new(ring)));
        self.ring_file = None;
        self
    }

    /// Like [`Table::ring`], from a file. The node checks the file for changes every 5 s. `Table::open` calls this.
    ///
    /// # Errors
    /// When the ring cannot be read.
    pub fn ring_file(self, path: impl AsRef<Path>) -> Result<Self, Error> {
        let ring = keyring::load(path.as_ref()).map_err(|error| Error::Invalid(error.to_string()))?;
        let mut table = self.ring(ring.clone());
        table.ring_file = Some((path.as_ref().to_owned(), ring));
        Ok(table)
    }

    /// The prefix of all new token values: 1 to 20 lower-case letters and digits. Values with an earlier prefix stay
    /// valid. Default: `authmesh`.
    ///
    /// # Errors
    /// When the prefix has other characters or another length.
    pub fn prefix(mut self, brand: &str) -> Result<Self, Error> {
        let problem = "the token prefix must have 1 to 20 lower-case letters and digits";
        self.brand = Brand::new(brand).ok_or_else(|| Error::Invalid(problem.into()))?;
        Ok(self)
    }

    /// The algorithm of new signing keys. Default: ES256.
    #[must_use]
    pub const fn signing_algorithm(mut self, signature: SigningAlgorithm) -> Self {
        self.signature = signature;
        self
    }

    /// Accepts API keys that were imported from another system ([`Tokens::import`]). The database is then queried for
    /// every opaque token that matches no other issuer of the policy. Default: off.
    #[must_use]
    pub const fn with_imported(mut self) -> Self {
        self.accepts_imported = true;
        self
    }

    /// While the database hangs, an expired verdict of an API key is served within half of this time. For the server.
    #[doc(hidden)]
    #[must_use]
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = Some(timeout);
        self
    }

    /// Registers metrics with an OpenTelemetry meter, for the node that uses this table. Default: none.
    #[must_use]
    pub fn meter(mut self, meter: Meter) -> Self {
        self.meter = Some(meter);
        self
    }

    /// The clock. Default: the system clock.
    #[must_use]
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = Arc::new(TableClock::new(clock));
        self
    }

    /// Returns the token API for a node that was built with this table ([`WithTokens::tokens`]). Starts the
    /// table's background tasks, which stop with the node.
    ///
    /// # Errors
    /// When the node was built without the table.
    pub async fn tokens(&self, mesh: &AuthMesh) -> Result<Tokens, Error> {
        let signing = self.signing.get().ok_or_else(|| {
            Error::Invalid("build the node with this table first: AuthMesh::builder().tokens(&table, ..)".into())
        })?;
        if let Some(meter) = &self.meter {
            self.metrics
                .register(meter, &mesh.stats().node, Arc::downgrade(signing));
        }

        let tokens = Tokens::start(self.clone(), Arc::clone(signing), mesh.clone()).await?;
        self.watch_files(WatchedFiles::of(mesh), tokens.clone());
        Ok(tokens)
    }

    fn watch_files(&self, files: &WatchedFiles, tokens: Tokens) {
        if let Some((path, ring)) = &self.ring_file {
            files.watch_key_ring("tokens.key_ring_file", path, ring.clone(), move |ring| {
                tokens.set_key_ring(ring)
            });
        }
        #[cfg(feature = "sql")]
        if let Some(store) = &self.sql_store {
            store.watch_files(files);
        }
    }

    /// Counts the records that still depend on each key of the table's key ring. Reads the whole table.
    ///
    /// # Errors
    /// When the database is unavailable.
    pub async fn key_uses(&self) -> Result<KeyUses, Error> {
        let now = self.clock.earlier_of_corrected_and_database(&*self.store).await?;
        KeyUses::read(&*self.store, now).await
    }

    /// Returns the table's signing keys, and binds the table to `issuer` on the first call.
    fn signing_keys_for(&self, issuer: &str) -> Result<Arc<SigningKeys>, BuildError> {
        let signing = self.signing.get_or_init(|| {
            let store = Arc::clone(&self.store);
            let clock = Arc::clone(&self.clock);
            let ring = self.ring.clone();
            let issuer = issuer.to_owned();
            Arc::new(SigningKeys::new(store, ring, clock, issuer, self.signature))
        });
        let bound_issuer = signing.issuer();
        if bound_issuer != issuer {
            let problem = format!("the table already belongs to {bound_issuer}, and can have only one issuer");
            return Err(BuildError::new("tokens", problem));
        }
        Ok(Arc::clone(signing))
    }
}

/// API keys have their own issuer, so that revocations for the main issuer do not cover them: "sign out everywhere"
/// should not break a user's programs.
pub(crate) fn api_key_issuer(issuer: &str) -> String {
    format!("{}{API_KEYS_SUFFIX}", issuer.trim_end_matches('/'))
}

/// The audiences of a node, for [`WithTokens::tokens`]: one string or several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Audiences(Vec<String>);

impl From<&str> for Audiences {
    fn from(audience: &str) -> Self {
        Self(vec![audience.to_owned()])
    }
}

impl From<String> for Audiences {
    fn from(audience: String) -> Self {
        Self(vec![audience])
    }
}

impl From<Vec<String>> for Audiences {
    fn from(audiences: Vec<String>) -> Self {
        Self(audiences)
    }
}

/// Adds a table of token records to a node.
pub trait WithTokens {
    /// Accepts the table's API keys, and the tokens that [`Tokens::sign`] signs for one of the audiences. `issuer` is
    /// the `iss` of those tokens, and the URL under which their JWKS is published.
    #[must_use]
    fn tokens(self, table: &Table, issuer: impl Into<String>, audiences: impl Into<Audiences>) -> Self;
}

impl WithTokens for Builder {
    fn tokens(self, table: &Table, issuer: impl Into<String>, audiences: impl Into<Audiences>) -> Self {
        let table = table.clone();
        let issuer = issuer.into();
        let Audiences(audiences) = audiences.into();

        self.at_start(move |builder| {
            let signing_keys = table.signing_keys_for(&issuer)?;
            table.audiences.get_or_init(|| audiences.clone());
            let rules = Rules::for_audiences(&audiences);

            // API keys are opaque tokens, and the table takes the place of their provider.
            let prefix = table.brand.prefix(ValueKind::Key);
            // Imported keys have no known prefix, so `opaque` accepts any opaque token that no other issuer matches.
            // `opaque_form` matches tokens by their format, which finds API keys with an earlier prefix too.
            let api_key_rules = rules
                .clone()
                .opaque_prefix(prefix)
                .opaque(table.accepts_imported)
                .opaque_form(|token: &[u8]| std::str::from_utf8(token).is_ok_and(|token| api_key_id(token).is_some()));
            let mut upstream = UpstreamRules::new(api_key_rules);
            upstream.lifetime = HOUR;
            upstream.backoff_ceiling = MAX_LOOKUP_BACKOFF;
            if let Some(timeout) = table.request_timeout {
                upstream.soft_timeout = upstream.soft_timeout.min(timeout / 2);
            }

            #[cfg(feature = "sql")]
            let shares_reads = table.sql_store.is_some();
            #[cfg(not(feature = "sql"))]
            let shares_reads = false;
            let source = ApiKeys {
                queries: KeyQueries::new(Arc::clone(&table.store), shares_reads),
                clock: Arc::clone(&table.clock),
                brand: table.brand.clone(),
                accepts_imported: table.accepts_imported,
                audiences,
                tokens_handle: Arc::clone(&table.tokens_handle),
            };
            Ok(builder.issuer(issuer.clone(), signing_keys, rules).upstream(
                api_key_issuer(&issuer),
                Arc::new(source),
                upstream,
            ))
        })
    }
}
