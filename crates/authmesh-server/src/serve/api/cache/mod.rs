//! The cache API: the general-purpose cache over HTTP, for services that are not written in Rust.
//!
//! Values are JSON and are stored unchanged, so Rust services can share a namespace with other services.

mod refusal;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::{InsertOutcome, count_refusal, insert_with_outcome};
use authmesh_core::jose::json::{DeserializeError, deserialize};
use authmesh_core::{AuthMesh, Cache, CacheError, CacheValue, Namespace, RedisHealth};
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use http::header::{CONTENT_TYPE, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use serde_json::value::RawValue;

use self::refusal::too_many_writes;
use super::rest::handler_types::{reject_body, reject_body_except, reject_query};
use super::rest::problem::{self, Problem};
use super::rest::responses::ChangeResult;
use super::write_limit::WriteLimit;
use crate::config::parse_duration;
use crate::serve::Limits;
use crate::serve::base::credential::{Credential, bearer};
use crate::serve::base::replies::{no_store, with_challenge};
use crate::serve::listener::service::ListenerService;
use crate::serve::observe::telemetry::requests::traced_until;

/// Equal to the limit for one value in the L2 (Redis) cache.
const MAX_VALUE_BYTES: usize = 256 << 10;
/// A kept handle only saves time. For any further namespace, each request creates its own.
const MAX_KEPT_HANDLES: usize = 1024;
const MAX_KEY_BYTES: usize = 4096;
const MAX_TAGS: usize = 16;
const DEFAULT_TTL: Duration = Duration::from_secs(300);
const MAX_TTL: Duration = Duration::from_secs(86_400);

#[derive(Debug)]
pub(crate) struct CacheApiState {
    mesh: AuthMesh,
    credential: Credential,
    limits: Limits,
    write_limit: Arc<WriteLimit>,
    namespaces: Mutex<BTreeMap<String, Cache<Box<RawValue>>>>,
}

type SharedState = State<Arc<CacheApiState>>;
type EntryPath = Result<Path<(String, String)>, PathRejection>;
type Parameters = Result<Query<Vec<(String, String)>>, QueryRejection>;

pub(crate) fn service(mesh: AuthMesh, credential: Credential, limits: Limits) -> ListenerService<CacheApiState> {
    let app = Arc::new(CacheApiState {
        write_limit: WriteLimit::new(mesh.clone(), limits.connections),
        mesh,
        credential,
        limits,
        namespaces: Mutex::default(),
    });
    ListenerService::with_fast_path(router(Arc::clone(&app)), app)
}

fn router(app: Arc<CacheApiState>) -> Router {
    let no_body = middleware::map_request(reject_body);
    let no_input = (middleware::map_request(reject_query), no_body.clone());
    Router::new()
        .route("/v1/cache/{namespace}", delete(invalidate).route_layer(no_body))
        .route(
            "/v1/cache/{namespace}/{key}",
            get(read).delete(remove).route_layer(no_input).put(write),
        )
        .route(
            "/v1/cache/{namespace}/{key}/increment",
            // Here, `by` is the amount, which belongs in the query.
            post(increment).route_layer(middleware::map_request(|request| reject_body_except(&[], request))),
        )
        .fallback(|| async {
            Problem::new(
                problem::NOT_FOUND,
                "unknown path. If the key contains a slash, encode it as %2F",
            )
        })
        .method_not_allowed_fallback(|| async {
            Problem::new(problem::METHOD_NOT_ALLOWED, "this method is not allowed for this path")
        })
        .layer(middleware::from_fn_with_state(Arc::clone(&app), guard))
        .with_state(app)
}

/// Checks the credential, traces the request, limits its time, and forbids caching. Each further layer costs CPU time.
async fn guard(State(app): SharedState, request: Request, next: Next) -> Response {
    if app.is_authorized(request.headers()) {
        let deadline = tokio::time::Instant::now() + app.limits.request_timeout;
        let timed_out = || Problem::new(problem::TIMED_OUT, "the request timed out").into_response();
        return no_store(traced_until(deadline, "cache", request, next, timed_out).await);
    }
    let detail = match bearer(request.headers()) {
        Some(_) => "the credential is not this node's cache_api.token",
        None => "the cache API requires its own credential: send `Authorization: Bearer <cache_api.token>`",
    };
    let response = Problem::new(problem::CACHE_CREDENTIAL, detail).into_response();
    no_store(with_challenge(response, "Bearer realm=\"authmesh cache\""))
}

impl CacheApiState {
    fn is_authorized(&self, headers: &HeaderMap) -> bool {
        bearer(headers).is_some_and(|credential| self.credential.matches(credential))
    }

    fn cache(&self, name: &str) -> Result<Cache<Box<RawValue>>, Problem> {
        let mut namespaces = self.namespaces.lock();
        if let Some(cache) = namespaces.get(name) {
            return Ok(cache.clone());
        }
        let cache = self
            .mesh
            .cache(Namespace::new(name).lifetime(MAX_TTL))
            .map_err(|error| Problem::new(problem::BAD_VALUE, error.to_string()))?;
        if namespaces.len() < MAX_KEPT_HANDLES {
            namespaces.insert(name.to_owned(), cache.clone());
        }
        Ok(cache)
    }

    fn entry(&self, path: EntryPath) -> Result<(Cache<Box<RawValue>>, String), Problem> {
        let Path((namespace, key)) =
            path.map_err(|_| Problem::new(problem::BAD_VALUE, "the namespace or the key is not valid UTF-8"))?;
        if key.len() > MAX_KEY_BYTES {
            return Err(Problem::new(
                problem::BAD_VALUE,
                format!("the key is longer than {MAX_KEY_BYTES} bytes"),
            ));
        }
        Ok((self.cache(&namespace)?, key))
    }

    /// Runs a write once it has a slot. Call this after reading the request, so that a slow client holds no slot.
    ///
    /// The write's large future is created only then, so that thousands of waiting requests stay small.
    async fn run_write<T, F>(&self, cache: &Cache<Box<RawValue>>, write: impl FnOnce() -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let Some(_slot) = self.write_limit.admit().await else {
            count_refusal(cache);
            return Err(too_many_writes());
        };
        Box::pin(write()).await
    }
}

#[derive(Debug, Default)]
struct QueryOptions {
    ttl: Option<Duration>,
    tags: Vec<String>,
    /// The amount to add to a counter.
    by: Option<i64>,
}

impl QueryOptions {
    /// Accepts only the parameters in `allowed_names`. Only `tag` may be repeated.
    fn read(query: Parameters, allowed_names: &[&str]) -> Result<Self, Problem> {
        let reject = |detail: String| Problem::new(problem::QUERY, detail);
        let Query(pairs) = query.map_err(|_| reject("the query is malformed".to_owned()))?;
        let mut options = Self::default();
        for (name, value) in pairs {
            let is_within_limit = match name.as_str() {
                name if !allowed_names.contains(&name) => {
                    return Err(reject(format!(
                        "the query may contain only {}",
                        allowed_names.join(", ")
                    )));
                }
                "tag" if value.is_empty() => return Err(reject("`tag` is empty".to_owned())),
                "tag" => {
                    options.tags.push(value);
                    options.tags.len() <= MAX_TAGS
                }
                "by" => {
                    let by = value
                        .parse()
                        .map_err(|_| reject("`by` must be an integer".to_owned()))?;
                    options.by.replace(by).is_none()
                }
                _ => {
                    let ttl = parse_duration(&value).map_err(|reason| reject(format!("`ttl` {reason}")))?;
                    if ttl.is_zero() || ttl > MAX_TTL {
                        return Err(reject("`ttl` must be greater than 0 and at most 24h".to_owned()));
                    }
                    options.ttl.replace(ttl).is_none()
                }
            };
            if !is_within_limit {
                return Err(reject(format!("the query contains `{name}` too many times")));
            }
        }
        Ok(options)
    }
}

async fn read(State(app): SharedState, path: EntryPath) -> Result<Response, Problem> {
    let (cache, key) = app.entry(path)?;
    if let Some(value) = cache.get(&key).await {
        return Ok(([(CONTENT_TYPE, "application/json")], value.get().to_owned()).into_response());
    }
    // The key may name a counter instead. If Redis is unavailable, report a miss, as for values.
    match cache.counter(&key).await {
        Ok(Some(count)) => Ok(Json(count).into_response()),
        _ => Err(Problem::new(problem::NOT_FOUND, "the cache has no value for this key")),
    }
}

async fn write(
    State(app): SharedState,
    path: EntryPath,
    query: Parameters,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (cache, key) = app.entry(path)?;
    let options = QueryOptions::read(query, &["ttl", "tag"])?;
    let body = axum::body::to_bytes(body, MAX_VALUE_BYTES).await.map_err(|_| {
        Problem::new(
            problem::BODY_TOO_LARGE,
            "the value is incomplete or larger than 256 KiB",
        )
    })?;
    let value: Box<RawValue> = deserialize(&body).map_err(|error| match error {
        DeserializeError::ReservedName => Problem::new(problem::BODY, error.to_string()),
        DeserializeError::Invalid(_) => Problem::new(
            problem::BODY,
            "the value is not valid JSON. To store a string, enclose it in double quotes",
        ),
    })?;
    let entry = CacheValue::new(value).lifetime(options.ttl.unwrap_or(DEFAULT_TTL));
    let entry = options.tags.into_iter().fold(entry, CacheValue::tag);
    let is_only_if_absent = is_only_if_absent(&headers)?;

    app.run_write(&cache, || async {
        if !is_only_if_absent {
            respond_to_insert(insert_with_outcome(&cache, key.as_bytes(), entry).await?)
        } else if cache.insert_if_absent(key, entry).await? {
            Ok(StatusCode::NO_CONTENT.into_response())
        } else {
            Ok(StatusCode::PRECONDITION_FAILED.into_response())
        }
    })
    .await
}

fn is_only_if_absent(headers: &HeaderMap) -> Result<bool, Problem> {
    match headers.get(IF_NONE_MATCH).map(HeaderValue::as_bytes) {
        None => Ok(false),
        Some(b"*") => Ok(true),
        Some(_) => Err(Problem::new(
            problem::BAD_VALUE,
            "If-None-Match supports only the value *",
        )),
    }
}

fn respond_to_insert(outcome: InsertOutcome) -> Result<Response, Problem> {
    match outcome {
        InsertOutcome::Stored | InsertOutcome::Superseded => Ok(StatusCode::NO_CONTENT.into_response()),
        InsertOutcome::Local => Ok((StatusCode::NO_CONTENT, [("x-authmesh-stored", "local")]).into_response()),
        InsertOutcome::Failed => Err(Problem::new(
            problem::STORE_UNAVAILABLE,
            "Redis failed or was slow, so other nodes may lack the new value: try again",
        )),
    }
}

async fn remove(State(app): SharedState, path: EntryPath) -> Result<impl IntoResponse, Problem> {
    let (cache, key) = app.entry(path)?;
    app.run_write(&cache, || async {
        let is_committed = cache.remove(&key).await?;
        // The key may also name a counter, which `reset` deletes. If Redis is unavailable, the response says that the
        // change is not committed, so the caller retries.
        let is_reset = cache.reset(&key).await.is_ok() || app.mesh.health().redis == RedisHealth::NotUsed;
        Ok(Json(json!(ChangeResult::new(is_committed && is_reset))))
    })
    .await
}

/// Invalidates the entries with any of the tags, or else the whole namespace.
async fn invalidate(
    State(app): SharedState,
    path: Result<Path<String>, PathRejection>,
    query: Parameters,
) -> Result<impl IntoResponse, Problem> {
    let Path(namespace): Path<String> =
        path.map_err(|_| Problem::new(problem::BAD_VALUE, "the namespace is not valid UTF-8"))?;
    let tags = QueryOptions::read(query, &["tag"])?.tags;
    let cache = app.cache(&namespace)?;

    app.run_write(&cache, || async {
        if tags.is_empty() {
            return Ok(Json(json!(ChangeResult::new(cache.clear().await?))));
        }
        let mut is_committed = true;
        for tag in tags {
            is_committed &= cache.invalidate_tag(&tag).await?;
        }
        Ok(Json(json!(ChangeResult::new(is_committed))))
    })
    .await
}

/// Needs no slot: like a read, it is one call to Redis that no other node has to apply.
async fn increment(State(app): SharedState, path: EntryPath, query: Parameters) -> Result<impl IntoResponse, Problem> {
    let (cache, key) = app.entry(path)?;
    let options = QueryOptions::read(query, &["by", "ttl"])?;
    let ttl = options.ttl.unwrap_or(DEFAULT_TTL);
    let value = cache.increment(key, options.by.unwrap_or(1), ttl).await?;
    Ok(Json(json!({ "value": value })))
}

impl From<CacheError<()>> for Problem {
    fn from(error: CacheError<()>) -> Self {
        match error {
            // The node did not accept the invalidation, for example because it is busy.
            CacheError::Statement(error) => error.into(),
            CacheError::Store(_) => Self::new(problem::STORE_UNAVAILABLE, "Redis is unavailable: try again"),
            CacheError::Undecided => Self::new(
                problem::STORE_UNAVAILABLE,
                "this node cannot tell whether the key's value was invalidated: delete the key, or wait until it expires",
            ),
            _ => Self::new(problem::INTERNAL, "the value could not be stored"),
        }
    }
}
