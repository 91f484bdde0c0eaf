//! Tests the contract of [`KeySource`], which fetches a JWKS from an identity provider.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, FetchedBody, FetchedJwks, KeyFetch, KeySource, UpstreamError, UpstreamFault};

/// An upstream that publishes a JWKS, with the source under test.
pub trait KeyServer: Send + Sync {
    /// The source under test.
    fn source(&self) -> Arc<dyn KeySource>;

    /// Replaces the document, and ends an outage.
    fn publish(&self, document: &[u8]);

    /// Makes all requests fail until the next publication.
    fn take_down(&self);

    /// Number of requests for the document, including failed ones.
    fn requests(&self) -> u64;

    /// Whether the last request asked to bypass caches. Only relevant with [`SourceAbilities::no_cache`].
    fn bypassed_caches(&self) -> bool {
        false
    }
}

/// Creates upstreams for the suite.
pub trait KeyServerFactory: Sync {
    /// Creates an upstream that publishes `document`.
    fn upstream(&self, document: &[u8]) -> BoxFuture<'_, Box<dyn KeyServer>>;

    /// The features of the source under test.
    fn abilities(&self) -> SourceAbilities;
}

/// The optional features of a source.
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceAbilities {
    /// Whether the upstream sends entity tags, and the source uses them in conditional requests. Default: no.
    pub entity_tags: bool,
    /// Whether the source can ask to bypass caches. Default: no.
    pub no_cache: bool,
    /// The `max-age` of the documents. Default: none.
    pub max_age: Option<Duration>,
    /// Whether the upstream sends the current time. Default: no.
    pub date: bool,
}

const FIRST_JWKS: &[u8] =
    br#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"one","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
const SECOND_JWKS: &[u8] = br#"{"keys":[ ]}  "#;

/// Runs all checks of the port.
pub async fn suite(factory: &dyn KeyServerFactory) {
    macro_rules! checks {
        ($($check:ident),* $(,)?) => {
            $(
                eprintln!("key_source: {}", stringify!($check));
                let upstream = factory.upstream(FIRST_JWKS).await;
                let ended = tokio::time::timeout(CHECK_TIMEOUT, $check(&*upstream, factory.abilities())).await;
                assert!(ended.is_ok(), "did not end within {CHECK_TIMEOUT:?}");
            )*
        };
    }
    checks!(
        documents_are_returned_unchanged,
        fetches_return_the_current_document,
        each_fetch_sends_one_request,
        outages_are_temporary_errors,
        concurrent_fetches_succeed,
        cancelled_fetches_have_no_effect,
        entity_tags_identify_unchanged_documents,
        requests_can_bypass_caches,
        fetches_return_the_lifetime_and_the_time,
        debug_output_contains_no_document,
    );
}

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

async fn fetch(upstream: &dyn KeyServer) -> Result<FetchedJwks, UpstreamError> {
    upstream.source().fetch(KeyFetch::default()).await
}

async fn fetch_document(upstream: &dyn KeyServer) -> Vec<u8> {
    match fetch(upstream).await.expect("the upstream is up").body {
        FetchedBody::Document(document) => document,
        FetchedBody::NotModified => panic!("the request was not conditional"),
    }
}

async fn documents_are_returned_unchanged(upstream: &dyn KeyServer, _: SourceAbilities) {
    assert_eq!(fetch_document(upstream).await, FIRST_JWKS);
    assert_eq!(
        fetch_document(upstream).await,
        FIRST_JWKS,
        "the source must not cache documents"
    );
}

async fn fetches_return_the_current_document(upstream: &dyn KeyServer, _: SourceAbilities) {
    fetch_document(upstream).await;
    upstream.publish(SECOND_JWKS);
    assert_eq!(fetch_document(upstream).await, SECOND_JWKS);
}

async fn each_fetch_sends_one_request(upstream: &dyn KeyServer, _: SourceAbilities) {
    for expected in 1..=3 {
        fetch_document(upstream).await;
        assert_eq!(upstream.requests(), expected);
    }
    upstream.take_down();
    for expected in 4..=5 {
        assert!(fetch(upstream).await.is_err());
        assert_eq!(upstream.requests(), expected);
    }
}

async fn outages_are_temporary_errors(upstream: &dyn KeyServer, _: SourceAbilities) {
    upstream.take_down();
    let error = fetch(upstream).await.expect_err("the upstream is down");
    assert_ne!(
        error.fault,
        UpstreamFault::Configuration,
        "an outage is not a configuration error: {error}"
    );
    assert!(!error.what.is_empty());
    assert_eq!(error.to_string(), error.what);
    upstream.publish(SECOND_JWKS);
    assert_eq!(fetch_document(upstream).await, SECOND_JWKS);
}

async fn concurrent_fetches_succeed(upstream: &dyn KeyServer, _: SourceAbilities) {
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..16 {
        let source = upstream.source();
        tasks.spawn(async move { source.fetch(KeyFetch::default()).await });
    }
    for fetched in tasks.join_all().await {
        assert_eq!(
            fetched.expect("the upstream is up").body,
            FetchedBody::Document(FIRST_JWKS.to_vec())
        );
    }
}

async fn cancelled_fetches_have_no_effect(upstream: &dyn KeyServer, _: SourceAbilities) {
    let source = upstream.source();
    for _ in 0..3 {
        let mut abandoned = source.fetch(KeyFetch::default());
        // Poll the future once, then drop it.
        tokio::select! {
            biased;
            _ = &mut abandoned => {}
            () = std::future::ready(()) => {}
        }
    }
    assert_eq!(fetch_document(upstream).await, FIRST_JWKS);
}

async fn entity_tags_identify_unchanged_documents(upstream: &dyn KeyServer, abilities: SourceAbilities) {
    let first = fetch(upstream).await.expect("the upstream is up");
    assert_eq!(first.etag.is_some(), abilities.entity_tags);
    if !abilities.entity_tags {
        return;
    }
    let fetch_with = async |etag: &Option<String>| {
        let request = KeyFetch {
            no_cache: false,
            etag: etag.clone(),
        };
        upstream.source().fetch(request).await.expect("the upstream is up")
    };
    let again = fetch_with(&first.etag).await;
    assert_eq!(again.body, FetchedBody::NotModified);
    assert_eq!(again.etag, first.etag, "the tag remains the same");
    assert_eq!(
        fetch_with(&None).await.body,
        FetchedBody::Document(FIRST_JWKS.to_vec()),
        "requests without a tag return the document"
    );
    upstream.publish(SECOND_JWKS);
    let changed = fetch_with(&first.etag).await;
    assert_eq!(changed.body, FetchedBody::Document(SECOND_JWKS.to_vec()));
    assert_ne!(changed.etag, first.etag);
}

async fn requests_can_bypass_caches(upstream: &dyn KeyServer, abilities: SourceAbilities) {
    for no_cache in [false, true, false] {
        let request = KeyFetch { no_cache, etag: None };
        upstream.source().fetch(request).await.expect("the upstream is up");
        assert_eq!(upstream.bypassed_caches(), no_cache && abilities.no_cache);
    }
}

async fn fetches_return_the_lifetime_and_the_time(upstream: &dyn KeyServer, abilities: SourceAbilities) {
    let fetched = fetch(upstream).await.expect("the upstream is up");
    assert_eq!(fetched.max_age, abilities.max_age);
    assert_eq!(fetched.date.is_some(), abilities.date);
    if let Some(date) = fetched.date {
        assert!(
            (1_500_000_000..10_000_000_000).contains(&date),
            "seconds since the Unix epoch: {date}"
        );
    }
}

async fn debug_output_contains_no_document(upstream: &dyn KeyServer, _: SourceAbilities) {
    let fetched = fetch(upstream).await.expect("the upstream is up");
    let text = format!("{fetched:?} {:?}", upstream.source());
    assert!(!text.contains("11qYAYKx"), "{text}");
    assert!(!text.contains("kty"), "{text}");
}
