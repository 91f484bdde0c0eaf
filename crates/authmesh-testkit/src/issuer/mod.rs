//! A mock identity provider that the test controls.

mod mint;
mod opaque;
mod source;

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::Algorithm;
use authmesh_core::jose::pair::KeyPair;
use authmesh_core::ports::{Clock, KeySource, TokenSource};
use authmesh_core::proto::time::Unix;
use authmesh_core::{Builder, KeyPolicy, Rules};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

use crate::clock::TestClock;
use crate::faults::{Fault, Faults, Faulty, Op};

pub use mint::TokenBuilder;
pub use opaque::OpaqueTokens;
pub use source::JwksEndpoint;

/// The default URL of a [`TestIssuer`].
pub const ISSUER: &str = "https://issuer.test";
/// The default audience of its tokens.
pub const AUDIENCE: &str = "api";

/// An issuer that signs any token, publishes its keys, and can simulate outages. Clones share its state.
///
/// ```
/// use authmesh_testkit::TestIssuer;
///
/// let issuer = TestIssuer::new();
/// let alice = issuer.token("alice");
/// let bob = issuer.mint().subject("bob").scope("orders:read").claim("tenant", 7).sign();
/// # assert_ne!(alice, bob);
/// ```
#[derive(Clone)]
pub struct TestIssuer(Arc<Inner>);

struct Inner {
    url: String,
    audience: String,
    clock: Arc<dyn Clock>,
    keys: Mutex<Keys>,
    key_source: Arc<Faulty<JwksEndpoint>>,
    opaque: Arc<Faulty<OpaqueTokens>>,
}

struct Keys {
    /// The key pairs with their IDs. The newest key signs.
    pairs: Vec<(String, KeyPair)>,
    /// How many keys were ever generated, to give each a new `kid`.
    generated_count: usize,
}

/// Settings of a [`TestIssuer`].
#[must_use = "call `build` to get the issuer"]
#[derive(Debug)]
pub struct IssuerBuilder {
    url: String,
    audience: String,
    algorithm: Algorithm,
    clock: Option<Arc<dyn Clock>>,
}

impl IssuerBuilder {
    /// Its URL: `iss`. Default: [`ISSUER`].
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.url = url.into();
        self
    }

    /// `aud` of its tokens. Default: [`AUDIENCE`].
    pub fn audience(mut self, audience: impl Into<String>) -> Self {
        self.audience = audience.into();
        self
    }

    /// The algorithm of its first key. Default: EdDSA, which is fast.
    pub fn algorithm(mut self, algorithm: Algorithm) -> Self {
        self.algorithm = algorithm;
        self
    }

    /// Its clock. Default: its own [`TestClock`].
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Builds the issuer, with one published key.
    #[must_use]
    pub fn build(self) -> TestIssuer {
        let clock = self.clock.unwrap_or_else(|| Arc::new(TestClock::new()));
        let opaque = OpaqueTokens::new(&self.url, Arc::clone(&clock));
        let issuer = TestIssuer(Arc::new(Inner {
            url: self.url,
            audience: self.audience,
            clock,
            keys: Mutex::new(Keys {
                pairs: Vec::new(),
                generated_count: 0,
            }),
            key_source: Faulty::new(Arc::new(JwksEndpoint::new(""))),
            opaque: Faulty::new(Arc::new(opaque)),
        }));
        issuer.rotate_to(self.algorithm);
        issuer
    }
}

impl fmt::Debug for TestIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestIssuer")
            .field("url", &self.0.url)
            .finish_non_exhaustive()
    }
}

impl Default for TestIssuer {
    fn default() -> Self {
        Self::new()
    }
}

impl TestIssuer {
    /// An issuer with the default settings.
    #[must_use]
    pub fn new() -> Self {
        Self::builder().build()
    }

    /// An issuer with this clock.
    #[must_use]
    pub fn at(clock: Arc<dyn Clock>) -> Self {
        Self::builder().clock(clock).build()
    }

    /// An issuer with this URL and clock.
    #[must_use]
    pub fn named(url: &str, clock: Arc<dyn Clock>) -> Self {
        Self::builder().url(url).clock(clock).build()
    }

    /// A second issuer, `https://other.test`, with the same clock.
    #[must_use]
    pub fn other(&self) -> Self {
        Self::named("https://other.test", self.clock())
    }

    /// Configures an issuer.
    pub fn builder() -> IssuerBuilder {
        IssuerBuilder {
            url: ISSUER.to_owned(),
            audience: AUDIENCE.to_owned(),
            algorithm: Algorithm::EdDSA,
            clock: None,
        }
    }

    /// Its URL: `iss` of its tokens.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// `aud` of its tokens.
    #[must_use]
    pub fn audience(&self) -> &str {
        &self.0.audience
    }

    /// Its clock.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.0.clock)
    }

    /// The current time of its clock.
    #[must_use]
    pub fn now(&self) -> Unix {
        self.0.clock.exactly().wall
    }

    /// Verification rules that accept its tokens: the defaults, with its audience.
    #[must_use]
    pub fn rules(&self) -> Rules {
        Rules::for_audiences([&*self.0.audience])
    }

    /// Adds the issuer to a node's builder, with [`TestIssuer::rules`] and [`TestIssuer::eager_keys`].
    pub fn add_to(&self, builder: Builder) -> Builder {
        builder.issuer_with(self.url(), self.source(), Self::eager_keys(), self.rules())
    }

    /// JWKS settings without a minimum interval between fetches, so that tests need not wait.
    #[must_use]
    pub fn eager_keys() -> KeyPolicy {
        KeyPolicy {
            min_interval: Duration::ZERO,
            ..KeyPolicy::default()
        }
    }

    /// A valid token for a subject, which expires in 10 minutes.
    #[must_use]
    pub fn token(&self, subject: &str) -> String {
        self.mint().subject(subject).sign()
    }

    /// A valid token for `alice`, with these claims set; `null` removes one.
    #[must_use]
    pub fn token_with(&self, claims: Value) -> String {
        self.mint().claims(claims).sign()
    }

    /// Builds a token. Default: for `alice`.
    pub fn mint(&self) -> TokenBuilder<'_> {
        TokenBuilder::new(self)
    }

    /// The default claims of a token, with `overrides` applied; `null` removes a claim.
    #[must_use]
    pub fn claims(&self, overrides: Value) -> Value {
        let now = self.now();
        let mut claims =
            json!({"iss": self.0.url, "aud": self.0.audience, "sub": "alice", "iat": now, "exp": now + 600});
        merge_json(&mut claims, overrides);
        claims
    }

    /// Signs exactly these claims. `header` overrides `alg`, `typ` and `kid`. For tokens that no real issuer would
    /// sign.
    #[must_use]
    pub fn sign(&self, header: Value, claims: impl Borrow<Value>) -> String {
        let keys = self.keys();
        let (kid, pair) = keys.pairs.last().expect("an issuer always has a key");
        let mut full_header = json!({"alg": pair.algorithm().name(), "typ": "JWT", "kid": kid});
        merge_json(&mut full_header, header);
        pair.jws(&full_header, claims.borrow().to_string().as_bytes())
            .expect("a signature")
    }

    /// Its JWKS endpoint, from which a node fetches keys. See [`Builder::issuer`].
    #[must_use]
    pub fn source(&self) -> Arc<dyn KeySource> {
        Arc::clone(&self.0.key_source) as _
    }

    /// Its introspection endpoint, for opaque tokens. See [`Builder::upstream`] and [`TokenBuilder::opaque`].
    #[must_use]
    pub fn introspection(&self) -> Arc<dyn TokenSource> {
        Arc::clone(&self.0.opaque) as _
    }

    /// The JWKS that it publishes, with its HTTP metadata.
    #[must_use]
    pub fn jwks_endpoint(&self) -> &JwksEndpoint {
        self.0.key_source.inner()
    }

    /// Its opaque tokens.
    #[must_use]
    pub fn opaque_tokens(&self) -> &OpaqueTokens {
        self.0.opaque.inner()
    }

    /// Injects faults into JWKS fetches: [`Op::Fetch`].
    #[must_use]
    pub fn faults(&self) -> &Faults {
        self.0.key_source.faults()
    }

    /// Injects faults into introspection requests: [`Op::AskToken`].
    #[must_use]
    pub fn introspection_faults(&self) -> &Faults {
        self.0.opaque.faults()
    }

    /// An outage: all key fetches and introspection requests fail as unreachable, until [`TestIssuer::recover`].
    pub fn fail(&self) {
        self.faults().all().fail();
        self.introspection_faults().all().fail();
    }

    /// A hanging outage: all requests hang until [`TestIssuer::recover`]. Returns the fault for key fetches, which
    /// reports how many are waiting.
    pub fn hang(&self) -> Fault {
        self.introspection_faults().all().hang();
        self.faults().all().hang()
    }

    /// Ends all faults.
    pub fn recover(&self) {
        self.faults().clear();
        self.introspection_faults().clear();
    }

    /// The number of key fetches so far, successful or not.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.faults().calls(Op::Fetch)
    }

    /// Waits until the JWKS has been requested this many times in total.
    pub async fn wait_for_requests(&self, times: u64) {
        self.faults().wait_for_calls(Op::Fetch, times).await;
    }

    /// Creates a new signing key, and publishes it with the old ones.
    pub fn rotate(&self) {
        self.new_key();
        self.publish();
    }

    /// As [`TestIssuer::rotate`], with another algorithm.
    pub fn rotate_to(&self, algorithm: Algorithm) {
        self.add_key(algorithm);
        self.publish();
    }

    /// Creates a new signing key without publishing it.
    pub fn new_key(&self) {
        let algorithm = self.keys().pairs.last().map(|(_, pair)| pair.algorithm());
        self.add_key(algorithm.unwrap_or(Algorithm::EdDSA));
    }

    /// Publishes the current keys.
    pub fn publish(&self) {
        self.jwks_endpoint().set(self.document());
    }

    /// Publishes only the newest key, so that tokens with older ones become invalid.
    pub fn retire_old_keys(&self) {
        {
            let mut keys = self.keys();
            let old_count = keys.pairs.len() - 1;
            keys.pairs.drain(..old_count);
        }
        self.publish();
    }

    /// The JWK set of all its keys, published or not.
    #[must_use]
    pub fn document(&self) -> Vec<u8> {
        let keys: Vec<Value> = self.keys().pairs.iter().map(|(kid, pair)| pair.jwk(kid)).collect();
        json!({ "keys": keys }).to_string().into_bytes()
    }

    fn add_key(&self, algorithm: Algorithm) {
        let mut keys = self.keys();
        keys.generated_count += 1;
        let pair = KeyPair::generate(algorithm).expect("a key");
        let kid = format!("k{}", keys.generated_count);
        keys.pairs.push((kid, pair));
    }

    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.0.keys.lock()
    }
}

/// Sets the members of an object; `null` removes one.
fn merge_json(target: &mut Value, overrides: Value) {
    let (Some(target), Value::Object(overrides)) = (target.as_object_mut(), overrides) else {
        panic!("claims and headers are JSON objects");
    };
    for (name, value) in overrides {
        if value.is_null() {
            target.remove(&name);
        } else {
            target.insert(name, value);
        }
    }
}
